"""Decide from counters whether a pod's traffic with other machines passes its classes (docs/bypass.md).

If the classes count what the pod's device carries, the pod is verified at no further cost. If not, the pod is a
suspect: the rest may be traffic within the node, so its remote traffic must be counted apart and compared instead.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from netqos.model.evidence import TrafficVerdict

WINDOW_BYTES: Final = 16_000
"""A window stays open until the pod has moved this much, so a slow pod gets its verdict later."""

MIN_SHARE: Final = 0.8
"""The counters are read at different moments, and count headers differently."""

CLEARING_WINDOWS: Final = 3
"""A pod stays a suspect for this many agreeing windows, so that its programs do not keep coming and going."""


class Window(NamedTuple):
    """The bytes that a pod moved, and those that its classes account for."""

    moved_bytes: int = 0
    class_bytes: int = 0


class Check(NamedTuple):
    """The state of one pod and direction. A verdict stays while the pod is silent.

    `latest` is the last window's result. `doubts` counts the agreeing windows that a suspect still needs.
    """

    verdict: TrafficVerdict = TrafficVerdict.NO_TRAFFIC
    latest: TrafficVerdict = TrafficVerdict.NO_TRAFFIC
    doubts: int = 0
    device: Window = Window()
    remote: Window = Window()


def step(check: Check, device: Window, remote: Window | None, *, can_count: bool = True) -> Check:
    """Add one interval of all traffic on the pod's device, and of its remote traffic if that was counted."""
    verdict, latest, doubts = check.verdict, check.latest, check.doubts
    device, agrees = _extend(check.device, device)
    if agrees is not None:
        doubts = max(0, doubts - 1) if agrees else CLEARING_WINDOWS
    if remote is not None:
        remote, is_shaped = _extend(check.remote, remote)
        result = _result(is_shaped=is_shaped, otherwise=TrafficVerdict.BYPASSED)
    else:
        result = _result(is_shaped=agrees, otherwise=None if can_count else TrafficVerdict.NOT_CHECKED)
    if can_count and verdict is TrafficVerdict.NOT_CHECKED:
        verdict = latest = TrafficVerdict.NO_TRAFFIC
    if result is not None:
        # A burst between two reads can spoil one window, so only a first agreement needs no second opinion.
        is_first_agreement = agrees and (verdict, result) == (
            TrafficVerdict.NO_TRAFFIC,
            TrafficVerdict.VERIFIED,
        )
        verdict, latest = result if result is latest or is_first_agreement else verdict, result
    return Check(verdict, latest, doubts, device, remote or Window())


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
