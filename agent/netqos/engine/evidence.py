"""Decide from counters whether a pod's traffic with other machines passes its classes (docs/bypass.md).

If the classes count what the pod's device carries, the pod is verified at no further cost. If not, the pod is a
suspect: the rest may be traffic within the node, so its remote traffic must be counted apart and compared instead.

A packet to the pod is remote if it entered the node through a NIC or a tunnel. A packet from the pod is remote if the
last reply in its flow was. Traffic on a NIC that is no uplink counts only if the pod has a limit or packet rate.
Drops by a CNI's own limiter are no bypass.
"""

from __future__ import annotations

import math
from typing import Final, NamedTuple

from netqos.model.evidence import TrafficVerdict

WINDOW_BYTES: Final = 16_000
"""A window stays open until the pod has moved this much, so a slow pod gets its verdict later."""

MIN_SHARE: Final = 0.8
"""The counters are read at different moments, and count headers differently."""

CLEARING_WINDOWS: Final = 3
"""A pod stays a suspect for this many agreeing windows, so that its programs do not keep coming and going."""

RECURRENCE_S: Final = 300.0
"""A bypass that returns within this time stays reported until it has been absent for as long, so that it can alert."""


class Window(NamedTuple):
    """The bytes that a pod moved, and those that its classes account for."""

    moved_bytes: int = 0
    class_bytes: int = 0


class Check(NamedTuple):
    """The state of one pod and direction. A verdict stays while the pod is silent.

    `latest` is the last window's result. `doubts` counts the agreeing windows that a suspect still needs.
    `verified_s` and `bypassed_s` are the times at which a window last confirmed that verdict.
    """

    verdict: TrafficVerdict = TrafficVerdict.NO_TRAFFIC
    latest: TrafficVerdict = TrafficVerdict.NO_TRAFFIC
    doubts: int = 0
    device: Window = Window()
    remote: Window = Window()
    verified_s: float = -math.inf
    bypassed_s: float = -math.inf
    is_recurring: bool = False

    @property
    def reported(self) -> TrafficVerdict:
        """The verdict to show."""
        return TrafficVerdict.BYPASSED if self.is_recurring else self.verdict


def step(
    check: Check, device: Window, remote: Window | None, now_s: float, *, can_count: bool = True
) -> Check:
    """Add one interval of all traffic on the pod's device, and of its remote traffic if that was counted."""
    doubts = check.doubts
    device, agrees = _extend(check.device, device)
    if agrees is not None:
        doubts = max(0, doubts - 1) if agrees else CLEARING_WINDOWS
    if remote is not None:
        remote, is_shaped = _extend(check.remote, remote)
        result = _result(is_shaped=is_shaped, otherwise=TrafficVerdict.BYPASSED)
    else:
        result = _result(is_shaped=agrees, otherwise=None if can_count else TrafficVerdict.NOT_CHECKED)
    if can_count and check.verdict is TrafficVerdict.NOT_CHECKED:
        check = check._replace(verdict=TrafficVerdict.NO_TRAFFIC, latest=TrafficVerdict.NO_TRAFFIC)
    if result is not None:
        # A burst between two reads can spoil one window, so only a first agreement needs no second opinion.
        is_repeated = result is check.latest
        is_first_agreement = (
            agrees and check.verdict is TrafficVerdict.NO_TRAFFIC and result is TrafficVerdict.VERIFIED
        )
        if is_repeated or is_first_agreement:
            check = _confirm(check, result, now_s)
    return check._replace(
        latest=result or check.latest, doubts=doubts, device=device, remote=remote or Window()
    )


def _confirm(check: Check, verdict: TrafficVerdict, now_s: float) -> Check:
    is_bypassed = verdict is TrafficVerdict.BYPASSED
    is_onset = is_bypassed and check.verdict is not TrafficVerdict.BYPASSED
    had_recent_bypass = now_s - check.bypassed_s < RECURRENCE_S
    return check._replace(
        verdict=verdict,
        verified_s=now_s if verdict is TrafficVerdict.VERIFIED else check.verified_s,
        bypassed_s=now_s if is_bypassed else check.bypassed_s,
        is_recurring=had_recent_bypass and (is_onset or check.is_recurring),
    )


def _extend(window: Window, interval: Window) -> tuple[Window, bool | None]:
    """Return the open window and, if this interval closed one, whether the classes accounted for its traffic."""
    moved_bytes = window.moved_bytes + interval.moved_bytes
    class_bytes = window.class_bytes + interval.class_bytes
    if max(moved_bytes, class_bytes) < WINDOW_BYTES:
        return Window(moved_bytes, class_bytes), None
    return Window(), class_bytes >= MIN_SHARE * moved_bytes


def _result(*, is_shaped: bool | None, otherwise: TrafficVerdict | None) -> TrafficVerdict | None:
    if is_shaped is None:
        return None
    return TrafficVerdict.VERIFIED if is_shaped else otherwise
