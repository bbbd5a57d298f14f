"""Turn the counters of one pod and direction into the windows of `netqos.engine.evidence`. No I/O."""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import Final, NamedTuple

from netqos.engine.evidence import WINDOW_BYTES, Check, Window, step
from netqos.host.evidence.counting import Counts
from netqos.model.levels import Direction

_FRAME_BYTES: Final = 1514
_MIN_PASSED: Final = 0.1
"""A CNI's limiter can drop most of a burst, but is taken to pass this fraction of the traffic within its rate."""


class Cause(enum.Enum):
    """The path that most of a bypass takes."""

    UPLINK = enum.auto()
    OTHER_NIC = enum.auto()
    SKIPPED = enum.auto()


class Totals(NamedTuple):
    """The counters of a pod's devices and of its classes, or their increase."""

    device_bytes: int = 0
    device_packets: int = 0
    class_bytes: int = 0
    drops: int = 0
    backlog_bytes: int = 0


STILL: Final = Totals()
_UNCHECKED: Final = Check()


@dataclass(slots=True, kw_only=True)
class Track:
    """One pod and direction. `moved` is the last interval; `pod_bytes` is the traffic with the node's other pods.

    `classes` identifies the classes that `totals` were read from. If the last interval `is_void`, they were replaced in
    it. `lost_bytes` and `lost_drops` make up for what the classes' counters have lost in all such intervals, on the
    assumption that the classes saw all traffic.
    """

    direction: Direction
    devices: tuple[int, ...]
    is_limited: bool
    totals: Totals
    classes: object = None
    moved: Totals = STILL
    is_void: bool = False
    lost_bytes: int = 0
    lost_drops: int = 0
    check: Check = _UNCHECKED
    cause: Cause = Cause.UPLINK
    pod_bytes: int = 0
    pod_packets: int = 0

    def advance(self, totals: Totals, classes: object = None) -> None:
        """Take a reading. An interval in which a class was recreated, and so began at zero, does not count.

        The counters alone do not always show that: a new class soon overtakes one that lived for only a second.
        """
        moved = STILL if totals == self.totals else Totals(*map(int.__sub__, totals, self.totals))
        self.is_void = classes != self.classes or min(moved[:-1]) < 0
        if self.is_void:
            self.lost_bytes += max(0, moved.device_bytes) - moved.class_bytes
            self.lost_drops -= moved.drops
        self.totals = totals
        self.classes = classes
        self.moved = STILL if self.is_void else moved

    def is_missed_by(self, counts: Counts) -> bool:
        """Check for traffic that the program did not see: it was removed, or another one now runs first."""
        return self.moved.device_bytes >= WINDOW_BYTES and not any(counts)

    def judge(
        self,
        counts: Counts | None,
        now_s: float,
        *,
        skipped_bytes: int,
        can_count: bool,
        cni_limit_bytes: float,
    ) -> None:
        """Add the last interval to the check.

        `skipped_bytes` is remote traffic that the programs cannot recognise. `cni_limit_bytes` is the egress that a
        CNI's limiter allowed in the interval, or 0 without one.
        """
        moved = self.moved
        is_egress = self.direction is Direction.TX
        if self.is_void or (moved is STILL and not skipped_bytes):
            return
        # Classes count drops in packets. Large packets are dropped first, so a mean that ACKs lower would be too small.
        packet_bytes = max(_FRAME_BYTES, moved.device_bytes // max(1, moved.device_packets))
        if counts is not None:
            packets = max(1, counts.uplink_packets + counts.other_nic_packets)
            packet_bytes = max(packet_bytes, (counts.uplink_bytes + counts.other_nic_bytes) // packets)
            self.pod_bytes += counts.pod_bytes
            self.pod_packets += counts.pod_packets
        offered_bytes = max(0, moved.class_bytes + moved.backlog_bytes + moved.drops * packet_bytes)
        remote = None
        if counts is not None or skipped_bytes:
            remote_bytes = self._remote_bytes(counts, skipped_bytes)
            # A CNI's egress limiter drops packets between the device and the classes.
            is_thinned = is_egress and 0 < _MIN_PASSED * min(remote_bytes, cni_limit_bytes) <= offered_bytes
            remote = Window(offered_bytes if is_thinned else remote_bytes, offered_bytes)
            if counts is None and not is_egress:
                # Only the skipped bytes are counted so far. The shaped ones are other packets, and cannot explain them.
                remote = Window(skipped_bytes + moved.class_bytes, moved.class_bytes)
                self.cause = Cause.SKIPPED
        # A device counts egress before the classes queue or drop it, and ingress afterwards.
        device = Window(moved.device_bytes, offered_bytes if is_egress else moved.class_bytes)
        self.check = step(self.check, device, remote, now_s, can_count=can_count)

    def _remote_bytes(self, counts: Counts | None, skipped_bytes: int) -> int:
        """Sum the traffic that should have been shaped, and note its main path. Levels apply only on uplinks."""
        paths = {Cause.SKIPPED: skipped_bytes}
        if counts is not None:
            paths[Cause.UPLINK] = counts.uplink_bytes
            paths[Cause.OTHER_NIC] = counts.other_nic_bytes if self.is_limited else 0
        remote_bytes = sum(paths.values())
        if remote_bytes > self.moved.class_bytes:
            paths[Cause.UPLINK] = paths.get(Cause.UPLINK, 0) - self.moved.class_bytes
            self.cause = max(paths, key=paths.__getitem__)
        return remote_bytes
