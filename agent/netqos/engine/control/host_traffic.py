"""Reserve ingress capacity for the host's unshaped traffic.

Part of the host's ingress has no class (`netqos.model.host_ingress`): it uses the link but never reaches the shaping
point. It is measured as the uplinks' bytes minus the bytes offered to the unit, and the allocation then runs on the
remaining capacity, the room. Rates are bits per second.

Host traffic belongs to L0, so it comes out of L0's guarantee; L1 and L2 keep theirs. The reserve grows at once, in
whole steps so that noise does not move it, and shrinks after a short hold-down time. That time doubles whenever
released capacity is soon needed again.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from netqos.engine.control.allocate import L0_FLOOR_BPS
from netqos.model.desired import Band
from netqos.model.levels import PerLevel
from netqos.model.traffic import DEVICE_WINDOW_S, UnitSample

MAX_WINDOW_S = 5.0
"""After a longer gap (suspend, a stopped process) the average rate does not describe current traffic."""

STEPS = 64
"""The reserve is a multiple of total / STEPS, which puts it within 0.8% of the total from the measurement."""

RELEASE_MARGIN = 0.75
"""Measurements must be this fraction of a step below the reserve before it shrinks.

Rounding alone can leave half a step too much. The other quarter absorbs noise.
"""

HOLD_S = 0.1
"""The initial hold-down time: one measurement window. Pods get released capacity within two windows (200 ms)."""

MAX_HOLD_S = 3.2
"""The longest hold-down time, reached by host traffic that pauses repeatedly."""

HOLD_RESET_S = 10.0
"""If the reserve grows again later than this after a release, the release was not premature."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RoomState:
    """The measurement of host traffic.

    `base` is the sample to count from and `kept_bps` the reserve. Traffic has been below the reserve since
    `lower_since_s`, peaking at `highest_bps`; the reserve shrinks once that has lasted `hold_s`. `given_at_s` is the
    time of the last release, or None if the reserve has grown since.
    """

    base: UnitSample | None = None
    kept_bps: int = 0
    lower_since_s: float = 0.0
    highest_bps: int = 0
    hold_s: float = HOLD_S
    given_at_s: float | None = None


def measure(state: RoomState, sample: UnitSample, *, total_bps: int) -> RoomState:
    """Update the reserve from one sample. After a counter reset or a long gap, the sample only restarts counting."""
    if sample.device_bytes is None:
        return state
    elapsed_s = _elapsed_s(state.base, sample)
    if elapsed_s is None:
        return _restart_window(state, sample)
    if elapsed_s < DEVICE_WINDOW_S:
        return state
    assert state.base is not None
    host_bytes = max(0, _host_bytes(sample) - _host_bytes(state.base))
    measured_bps = min(total_bps, round(host_bytes * 8 / elapsed_s))
    return _update_reserve(state, sample, measured_bps, total_bps)


def room_bps(kept_bps: int, bands: PerLevel[Band], *, total_bps: int) -> int:
    """Return the capacity left for pods: at least the guarantees of L1 and L2 plus L0's floor."""
    least_l0_bps = min(bands.l0.guarantee_bps, L0_FLOOR_BPS)
    return max(total_bps - kept_bps, bands.l1.guarantee_bps + bands.l2.guarantee_bps + least_l0_bps)


def fit_bands(bands: PerLevel[Band], room: int) -> PerLevel[Band]:
    """Fit the bands into `room`: L0's guarantee shrinks to what L1 and L2 leave, and ceilings are capped."""
    remainder_bps = room - bands.l1.guarantee_bps - bands.l2.guarantee_bps
    capped = bands.map(lambda band: replace(band, ceiling_bps=min(band.ceiling_bps, room)))
    return replace(capped, l0=replace(capped.l0, guarantee_bps=min(remainder_bps, bands.l0.guarantee_bps)))


def _elapsed_s(base: UnitSample | None, sample: UnitSample) -> float | None:
    """Return the seconds between two samples, or None if a counter went backwards or the gap is implausible."""
    if base is None or base.unit != sample.unit:
        return None
    elapsed_s = sample.taken_at_s - base.taken_at_s
    counters = ((base.device_bytes, sample.device_bytes), (base.offered_bytes, sample.offered_bytes))
    is_monotonic = all(before is not None and now is not None and before <= now for before, now in counters)
    return elapsed_s if is_monotonic and 0 <= elapsed_s <= MAX_WINDOW_S else None


def _host_bytes(sample: UnitSample) -> int:
    assert sample.device_bytes is not None
    assert sample.offered_bytes is not None
    return sample.device_bytes - sample.offered_bytes


def _update_reserve(state: RoomState, sample: UnitSample, measured_bps: int, total_bps: int) -> RoomState:
    """Grow the reserve at once; shrink it after a whole hold-down time of clearly lower traffic."""
    now_s = sample.taken_at_s
    step_bps = max(1, total_bps // STEPS)
    if measured_bps >= state.kept_bps - RELEASE_MARGIN * step_bps:
        state = _restart_window(state, sample)
        kept_bps = _rounded(measured_bps, step_bps)
        return _grow_reserve(state, kept_bps, now_s) if kept_bps > state.kept_bps else state
    highest_bps = max(state.highest_bps, measured_bps)
    if now_s - state.lower_since_s < state.hold_s:
        return replace(state, base=sample, highest_bps=highest_bps)
    kept_bps = _rounded(highest_bps, step_bps)
    return replace(_restart_window(state, sample), kept_bps=kept_bps, given_at_s=now_s)


def _restart_window(state: RoomState, sample: UnitSample) -> RoomState:
    return RoomState(
        base=sample,
        kept_bps=state.kept_bps,
        lower_since_s=sample.taken_at_s,
        hold_s=state.hold_s,
        given_at_s=state.given_at_s,
    )


def _grow_reserve(state: RoomState, kept_bps: int, now_s: float) -> RoomState:
    """Grow the reserve. The first growth after a release shows whether that release was premature."""
    hold_s = state.hold_s
    if state.given_at_s is not None:
        was_premature = now_s - state.given_at_s <= HOLD_RESET_S
        hold_s = min(2 * hold_s, MAX_HOLD_S) if was_premature else HOLD_S
    return replace(state, kept_bps=kept_bps, hold_s=hold_s, given_at_s=None)


def _rounded(bps: int, step_bps: int) -> int:
    return (bps + step_bps // 2) // step_bps * step_bps
