"""Feed `netqos.engine.escapes` from the readings that give the verdicts. No I/O."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final

from netqos.engine import escapes
from netqos.engine.escapes import EscapeState, PodClasses, PodDevice
from netqos.host.network.pod_traffic import DeviceReading
from netqos.model.composed import Composition
from netqos.model.desired import DesiredPod
from netqos.model.health import Finding
from netqos.model.ids import PodUid
from netqos.model.levels import Direction
from netqos.runtime.monitors.evidence.tracks import Track
from netqos.status.rates.reading import Reading

MIN_INTERVAL_S: Final = 8.0
"""An escape must show in every interval, and a shorter one would catch more of a sender's pauses."""

Tracks = Mapping[PodUid, Sequence[Track]]


class Escapes:
    """`findings` has a warning for each pod and direction that escapes its limit."""

    def __init__(self) -> None:
        """Start without a reading."""
        self.findings: Mapping[tuple[PodUid, Direction], Finding] = {}
        self._states = dict.fromkeys(Direction, EscapeState())

    def update(
        self, composition: Composition, devices: DeviceReading, classes: Reading, tracks: Tracks
    ) -> None:
        """Process a reading, unless the last one is too recent."""
        last = self._states[Direction.TX].last
        pods = composition.desired.pods
        if last is not None and devices.at_s - last.at_s < MIN_INTERVAL_S:
            return
        for direction, state in self._states.items():
            slow_rate = devices.slow_rates.get(direction)
            reading = escapes.Reading(
                at_s=devices.at_s,
                uplink_bytes=devices.of_uplinks(direction)[0],
                devices=_limited_devices(pods, tracks, direction),
                uplink_period_s=slow_rate.end_s - slow_rate.start_s if slow_rate else 0,
            )
            if escapes.suspects(state, reading):
                counted = classes_of(pods, classes, direction)
                reading = replace(reading, classes=_with_replaced_classes(counted, tracks, direction))
            self._states[direction] = escapes.step(state, reading)
        escapes_by_direction = {
            direction: state.escapes for direction, state in self._states.items() if state.escapes
        }
        self.findings = {
            (pod.uid, direction): escaped[pod.uid].finding(pod.subject, direction)
            for direction, escaped in escapes_by_direction.items()
            for pod in composition.pods
            if pod.uid in escaped
        }


def _limited_devices(
    pods: Sequence[DesiredPod], tracks: Tracks, direction: Direction
) -> dict[PodUid, PodDevice]:
    """Return the devices' counters without the traffic between pods, which cannot leave the node as the host's."""
    return {
        pod.uid: PodDevice(
            limit_bps,
            track.totals.device_bytes - track.pod_bytes,
            track.totals.device_packets - track.pod_packets,
        )
        for pod in pods
        if (limit_bps := pod.limits_bps[direction])
        for track in tracks.get(pod.uid, ())
        if track.direction is direction
    }


def _with_replaced_classes(
    counted: Mapping[PodUid, PodClasses], tracks: Tracks, direction: Direction
) -> dict[PodUid, PodClasses]:
    """Add what the pods' earlier classes had counted, so that a change of level does not look like an escape."""
    return dict(counted) | {
        uid: PodClasses(classes.sent_bytes + track.lost_bytes, classes.drops + track.lost_drops)
        for uid, classes in counted.items()
        for track in tracks.get(uid, ())
        if track.direction is direction
    }


def classes_of(
    pods: Sequence[DesiredPod], classes: Reading, direction: Direction
) -> dict[PodUid, PodClasses]:
    """Sum the counters of each pod that has addresses.

    The host's downloads and host-network workloads are left out, because either may be a proxy that relays for a pod.
    """
    return {
        pod.uid: PodClasses(sums.sent_bytes, sums.drops)
        for pod in pods
        if pod.addresses and (sums := classes.of(pod.uid, direction))
    }
