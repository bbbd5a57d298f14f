"""Detect pods whose traffic leaves or reaches the node past their limit, whatever the path (docs/bypass.md).

A pod's own device carries all of its traffic, and its classes only the part that is shaped. The rest may be traffic
within the node, which is not limited. It counts as an escape only while the uplinks carry as much that no pod's class
has counted. Rates are bits per second.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from netqos.engine.debounce import Debounce, Streak
from netqos.model.counter_rate import MAX_PERIOD_S
from netqos.model.health import Finding, warning
from netqos.model.ids import PodUid
from netqos.model.levels import Direction
from netqos.model.quantities import format_bandwidth, rounded
from netqos.model.traffic import counter_increase

TOLERANCE = 0.2
"""How far a pod may be above its limit, as a fraction of it."""

RAISE_AFTER_S = 30.0
CLEAR_AFTER_S = 12.0
"""A reported escape outlasts a short pause, so that its alert does not start over."""

_FRAMING = 0.95
"""A class counts the headers of every segment of a GSO packet, and a virtual uplink only those of the packet."""


class PodDevice(NamedTuple):
    """A limited pod's limit, and the counters of its own device."""

    limit_bps: int
    sent_bytes: int
    sent_packets: int


class PodClasses(NamedTuple):
    """The counters of all classes of a pod. `drops` are packets."""

    sent_bytes: int
    drops: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Reading:
    """The counters of one direction at `at_s`.

    `classes` covers all pods with addresses, with or without a limit. It is None while no device is above its limit.
    `uplink_period_s` is the time between the moves of a slow uplink counter.
    """

    at_s: float
    uplink_bytes: int
    devices: Mapping[PodUid, PodDevice]
    classes: Mapping[PodUid, PodClasses] | None = None
    uplink_period_s: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Escape:
    """A pod's rate on its device, the rate that its classes count, and the uplinks' rate that no pod accounts for."""

    limit_bps: int
    rate_bps: int
    counted_bps: int
    unattributed_bps: int

    def finding(self, subject: str, direction: Direction) -> Finding:
        """Return the warning for the pod `subject`."""
        rate, counted, unattributed = (
            format_bandwidth(rounded(bps)) for bps in (self.rate_bps, self.counted_bps, self.unattributed_bps)
        )
        return warning(
            "limit-escaped",
            subject,
            f"{direction.pod_word} of {rate} exceeds the limit of {format_bandwidth(self.limit_bps)}: the pod's "
            f"classes count only {counted}, and the uplinks carry {unattributed} as host-network or unknown traffic",
            hint="look for a proxy on the node (limits.withinNode covers one, with the tc backend), a tunnel, or a "
            "redirect by eBPF, tc or a flowtable; with Open vSwitch, use the ebpf backend; heavy traffic with the node "
            "itself beside as much host traffic looks the same",
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class EscapeState:
    """The state that one reading passes to the next. `escapes` are those to report."""

    last: Reading | None = None
    streaks: Mapping[PodUid, Streak] = field(default_factory=dict)
    escapes: Mapping[PodUid, Escape] = field(default_factory=dict)


def suspects(state: EscapeState, reading: Reading) -> list[PodUid]:
    """Return the pods whose device has carried too much since the last reading, under an unchanged limit."""
    last = state.last
    if last is None or reading.at_s <= last.at_s:
        return []
    allowed_bytes_per_bps = (1 + TOLERANCE) * (reading.at_s - last.at_s) / 8
    return [
        uid
        for uid, now in reading.devices.items()
        if (before := last.devices.get(uid)) is not None
        and before.limit_bps == now.limit_bps
        and now.sent_bytes - before.sent_bytes > now.limit_bps * allowed_bytes_per_bps
    ]


def step(state: EscapeState, reading: Reading) -> EscapeState:
    """Process one reading. A changed limit ends a pod's escape at once."""
    last = state.last or reading
    measured = _measure(last, reading, suspects(state, reading))
    same_limit = {
        uid: streak
        for uid, streak in state.streaks.items()
        if uid in reading.devices and reading.devices[uid].limit_bps == last.devices[uid].limit_bps
    }
    # A slow counter shows a finished job for up to two periods, in which no class accounts for that traffic.
    lag_s = 2 * min(MAX_PERIOD_S, max(last.uplink_period_s, reading.uplink_period_s))
    streaks = Debounce(raise_s=RAISE_AFTER_S + lag_s, clear_s=CLEAR_AFTER_S).step(
        same_limit, dict.fromkeys(measured, 1), reading.at_s, span_s=reading.at_s - last.at_s
    )
    latest = dict(state.escapes)
    for uid, escape in measured.items():
        # The reported rates stay until they are clearly outdated: each new text is logged.
        if uid not in latest or abs(escape.rate_bps / latest[uid].rate_bps - 1) >= TOLERANCE:
            latest[uid] = escape
    escapes = {uid: latest[uid] for uid, streak in streaks.items() if streak.is_raised}
    return EscapeState(last=reading, streaks=streaks, escapes=escapes)


def _measure(before: Reading, now: Reading, uids: list[PodUid]) -> dict[PodUid, Escape]:
    """Return those of the pods `uids` that escaped between two readings."""
    if not uids or before.classes is None or now.classes is None:
        return {}
    bps_per_byte = 8 / (now.at_s - before.at_s)
    counted = {uid: _increase(before.classes.get(uid), counters) for uid, counters in now.classes.items()}
    unattributed_bytes = (
        now.uplink_bytes - before.uplink_bytes - sum(increase.sent_bytes for increase in counted.values())
    )
    escapes = {}
    for uid in counted.keys() & uids:
        old = before.devices[uid]
        new = now.devices[uid]
        # The device also carries what the pod's classes then drop, which is most of a flood.
        delivered = max(0.0, 1 - counted[uid].drops / max(1, new.sent_packets - old.sent_packets))
        escape = Escape(
            limit_bps=new.limit_bps,
            rate_bps=round((new.sent_bytes - old.sent_bytes) * delivered * bps_per_byte),
            counted_bps=round(counted[uid].sent_bytes * bps_per_byte),
            unattributed_bps=round(unattributed_bytes * bps_per_byte),
        )
        # With several uplinks, the classes themselves may count more than the limit.
        excess_bps = escape.rate_bps - max(escape.limit_bps, escape.counted_bps)
        if excess_bps > TOLERANCE * escape.limit_bps and escape.unattributed_bps >= _FRAMING * excess_bps:
            escapes[uid] = escape
    return escapes


def _increase(before: PodClasses | None, now: PodClasses) -> PodClasses:
    """Return what a pod's classes have counted between two readings. New classes start at zero."""
    return now if before is None else PodClasses(*map(counter_increase, before, now))
