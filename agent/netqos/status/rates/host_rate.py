"""Measure the host's unshaped ingress for display. The loop's reserve is too coarse: its step is 156M on a 10G link."""

from __future__ import annotations

from collections import deque
from itertools import pairwise

from netqos.model.traffic import UnitSample

_STEP_S = 1.0
_MAX_SAMPLES = 600
_STALE_S = 5.0


class HostRate:
    """Keeps one ingress sample a second. The loop's thread adds, and any thread may read."""

    def __init__(self) -> None:
        self._readings: deque[tuple[float, int, int]] = deque(maxlen=_MAX_SAMPLES)

    def add(self, sample: UnitSample | None) -> None:
        """Note the bytes that the uplinks received, and those of them that reached the shaping point."""
        if sample is None or sample.device_bytes is None or sample.offered_bytes is None:
            return
        if not self._readings or sample.taken_at_s - self._readings[-1][0] >= _STEP_S:
            self._readings.append((sample.taken_at_s, sample.device_bytes, sample.offered_bytes))

    def mean_bps(self, now_s: float, window_s: float = _STEP_S) -> int | None:
        """Return the mean of the latest `window_s`, or None without recent samples."""
        readings = tuple(self._readings)
        if not readings or now_s - readings[-1][0] > _STALE_S:
            return None
        start_s = readings[-1][0] - window_s
        seconds = 0.0
        unshaped_bytes = 0
        for (before_s, received_before, shaped_before), (at_s, received, shaped) in pairwise(readings):
            # A counter that went back belongs to a recreated device or class.
            if at_s > start_s and received >= received_before and shaped >= shaped_before:
                seconds += at_s - before_s
                unshaped_bytes += (received - received_before) - (shaped - shaped_before)
        return max(0, round(8 * unshaped_bytes / seconds)) if seconds else None
