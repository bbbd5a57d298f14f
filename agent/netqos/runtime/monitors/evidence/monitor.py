"""Read the pods' devices and classes in turn, and keep the counting programs on the pods whose counters disagree."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final

from netqos.engine.evidence import RECURRENCE_S, WINDOW_BYTES
from netqos.host.evidence.counting import CountingPrograms
from netqos.host.evidence.origins import Origin, origins
from netqos.host.evidence.skipped import SkippedIngress
from netqos.host.network.pod_traffic import DeviceReading
from netqos.host.network.stacking import shaped_for
from netqos.linux.network.link_kinds import SUBINTERFACE_KINDS
from netqos.linux.reader import READ_ERRORS
from netqos.model.composed import Composition
from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.evidence import Evidence
from netqos.model.ids import PodUid
from netqos.model.levels import Direction
from netqos.runtime.backends.choice import Choice
from netqos.runtime.counters import Counters
from netqos.runtime.monitors.attaching import watch_and_log
from netqos.runtime.monitors.base import Monitor, Sources
from netqos.runtime.monitors.evidence import report
from netqos.runtime.monitors.evidence.escapes import Escapes
from netqos.runtime.monitors.evidence.tracks import STILL, Totals, Track
from netqos.runtime.reconciler import Reconciler
from netqos.status.rates.reading import Leaves, Reading

SHORT_INTERVAL_S: Final = 2.0
LONG_INTERVAL_S: Final = 8.0
"""A verdict takes three readings: one finds the suspect, and two follow after the short interval."""

_PODS_PER_S: Final = 15
_POLL_S: Final = 1.0
_DIRECTIONS: Final = tuple(Direction)


class EvidenceMonitor(Monitor):
    """Keeps the verdicts, the warnings about bypasses (`findings`) and `escapes` up to date."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        """Open the netlink sockets in the current network namespace."""
        super().__init__()
        self._programs = CountingPrograms(monotonic)
        self._skipped = SkippedIngress()
        self._origins: Mapping[int, Origin] = {}
        self._epoch = 0
        self._due_s: float | None = None
        self._is_pending = False
        self._hurried = 0

    def reset(self) -> None:
        """Forget the verdicts."""
        self.verdicts: Mapping[tuple[PodUid, Direction], Evidence] = {}
        self.findings = ()
        self.escapes = Escapes()
        self._tracks: dict[PodUid, list[Track]] = {}
        self._last: DeviceReading | None = None
        self._inputs: object = None
        self._used_nics: set[int] = set()
        self._skipped_at_s: dict[PodUid, float] = {}
        """When packets last skipped a pod's host-side device, if no program shapes them inside the pod."""

    async def check(self, sources: Sources) -> float:
        """Take a reading if one is due. Unless the agent enforces, nothing of the check stays in the kernel."""
        now_s = sources.clock.monotonic()
        if self._due_s is None:
            self._due_s = now_s
            await self._programs.remove_leftovers()
        elif sources.reconciler.enforced_composition is None:
            self.reset()
            await self._programs.unload()
        elif now_s >= self._due_s:
            self._due_s = now_s + LONG_INTERVAL_S  # in case the reading fails
            self._due_s = now_s + await self.read(sources.counters, sources.reconciler)
        return _POLL_S

    async def close(self) -> None:
        """Remove the counting programs, and close the sockets."""
        with contextlib.suppress(*READ_ERRORS):
            await self._programs.unload()
        self._programs.close()
        self._skipped.close()

    async def read(self, counters: Counters, reconciler: Reconciler) -> float:
        """Take one reading and update the results. Return the seconds until the next is due."""
        classes = await counters.get(0, with_devices=True)
        composition = reconciler.enforced_composition
        if classes is None or classes.devices is None or composition is None:
            return SHORT_INTERVAL_S
        # A verdict holds only for the backends and uplinks that it was reached with.
        if classes.epoch != self._epoch:
            self._epoch = classes.epoch
            self.reset()
        reading = classes.devices
        inputs = (reading.traffic, reading.devices, classes.leaves, composition)
        may_expire = self.escapes.findings or self._skipped_at_s
        if inputs != self._inputs or self._is_pending or may_expire:  # or else the node is idle
            await self._update(reconciler, composition, reading, classes)
            self._inputs = inputs
        return self._interval_s(len(reading.devices))

    async def _update(
        self, reconciler: Reconciler, composition: Composition, reading: DeviceReading, classes: Reading
    ) -> None:
        desired = composition.desired
        if self._last is None or self._last.links is not reading.links:
            self._origins = origins(reading)
        self._is_pending = self._last is None
        self._tracks = {
            pod.uid: list(
                self._advance(
                    pod, desired, reading, classes, revision=reconciler.pod_revisions.get(pod.uid, 0)
                )
            )
            for pod in desired.pods
            if pod.uid in reading.devices
        }

        skipped = await self._skipped_bytes(reconciler, reading, classes.leaves)
        self._note_skipped(skipped, reading, classes.leaves)
        await self._judge(reconciler, desired, skipped, reading.at_s)
        self._publish(composition, reading, reconciler.choice)
        self.escapes.update(composition, reading, classes, self._tracks)
        self._last = reading
        await self._watch_suspects()

    def _interval_s(self, pod_count: int) -> float:
        """Hurry while a verdict is about to change, but only twice in a row, which bounds the cost."""
        self._hurried = self._hurried + 1 if self._is_pending and self._hurried < 2 else 0
        usual_s = min(LONG_INTERVAL_S, SHORT_INTERVAL_S + pod_count // _PODS_PER_S)
        return SHORT_INTERVAL_S if self._hurried else usual_s

    def _advance(
        self,
        pod: DesiredPod,
        desired: DesiredState,
        reading: DeviceReading,
        classes: Reading,
        *,
        revision: int,
    ) -> Iterator[Track]:
        """Yield a track for each direction in which the pod should be shaped and has a class."""
        devices = reading.devices[pod.uid]
        earlier = self._tracks.get(pod.uid)
        # The leaves show when the backend has applied a change. Only the revision shows one that was undone again.
        identity = (revision, {(leaf.where, leaf.level) for leaf in classes.leaves.get(pod.uid, ())})
        for direction in _DIRECTIONS:
            own = classes.of(pod.uid, direction)
            if own is None or (desired.directions[direction].levels is None and not pod.is_held(direction)):
                continue
            totals = Totals(*reading.of_pod(pod.uid, direction), own.sent_bytes, own.drops, own.backlog_bytes)
            is_limited = pod.has_limit(direction)
            for track in earlier or ():
                if (
                    track.direction is direction
                    and track.devices == devices
                    and track.is_limited == is_limited
                ):
                    break
            else:
                is_new_pod = earlier is None and self._last is not None  # its counters began at zero
                start = STILL if is_new_pod else totals
                track = Track(
                    direction=direction,
                    devices=devices,
                    is_limited=is_limited,
                    totals=start,
                    classes=identity,
                )
            track.advance(totals, identity)
            yield track

    async def _skipped_bytes(
        self, reconciler: Reconciler, reading: DeviceReading, leaves: Leaves
    ) -> dict[PodUid, dict[Direction, int]]:
        """Estimate the remote traffic that the backend loses to `bpf_redirect_peer`, at most what the uplinks carried.

        Those packets pass no counting program, so the flows that they answer are not recognised either.
        """
        last = self._last or reading
        lost_by_pod = {}
        carried = {
            direction: max(0, reading.of_uplinks(direction)[0] - last.of_uplinks(direction)[0])
            for direction in _DIRECTIONS
        }
        runners = reconciler.backend_set.runners.values()
        keeps_egress = any(runner.capabilities and runner.capabilities.sees_redirects for runner in runners)
        unanswered = {
            uid for uid, tracks in self._tracks.items() if _is_unanswered(uid, tracks, last, reading)
        }
        for uid, skipped_bytes in (await self._skipped.take(reading, unanswered)).items():
            if uid in last.devices and not _is_shaped_inside(uid, leaves):
                sent_bytes = max(0, reading.of_pod(uid, Direction.TX)[0] - last.of_pod(uid, Direction.TX)[0])
                lost = {Direction.TX: 0 if keeps_egress else sent_bytes, Direction.RX: skipped_bytes}
                lost_by_pod[uid] = {
                    direction: min(lost[direction], carried[direction]) for direction in _DIRECTIONS
                }
        return lost_by_pod

    def _note_skipped(self, skipped: Iterable[PodUid], reading: DeviceReading, leaves: Leaves) -> None:
        """Remember these pods for `RECURRENCE_S`, so that a pause in their traffic does not end the warning."""
        skipped_at_s = self._skipped_at_s | dict.fromkeys(skipped, reading.at_s)
        self._skipped_at_s = {
            uid: at_s
            for uid, at_s in skipped_at_s.items()
            if reading.at_s - at_s < RECURRENCE_S and not _is_shaped_inside(uid, leaves)
        }

    async def _judge(
        self,
        reconciler: Reconciler,
        desired: DesiredState,
        skipped: Mapping[PodUid, Mapping[Direction, int]],
        now_s: float,
    ) -> None:
        programs = self._programs
        limiters = reconciler.inputs.node.value.held
        elapsed_s = now_s - self._last.at_s if self._last else 0.0
        lost: set[int] = set()
        for pod in desired.pods:
            tracks = self._tracks.get(pod.uid)
            skipped_bytes = skipped.get(pod.uid)
            if not tracks:
                continue
            devices = tracks[0].devices
            counts = programs.take(devices) if programs.attached >= set(devices) else None
            if counts and any(track.is_missed_by(counts[track.direction]) for track in tracks):
                lost.update(devices)
                counts = None
            cni_limit_bps = limiters.rates_bps.get(limiters.of(pod.addresses).tx, 0) if counts else 0
            for track in tracks:
                track.judge(
                    counts[track.direction] if counts else None,
                    now_s,
                    skipped_bytes=skipped_bytes[track.direction] if skipped_bytes else 0,
                    can_count=programs.problems.keys().isdisjoint(devices),
                    cni_limit_bytes=cni_limit_bps / 8 * elapsed_s,
                )
                self._is_pending |= track.moved is not STILL and track.check.latest is not track.check.verdict
        await programs.detach(lost)

    async def _watch_suspects(self) -> None:
        tracks = (track for own in self._tracks.values() for track in own)
        suspects = {index for track in tracks if track.check.doubts for index in track.devices}
        self._is_pending |= bool(suspects - self._programs.attached - self._programs.problems.keys())
        await watch_and_log(self._programs, suspects, self._origins)

    def _publish(self, composition: Composition, reading: DeviceReading, choice: Choice) -> None:
        self._note_used_nics(reading)
        nics = self._other_nics(reading)
        verdicts = {}
        for pod in composition.desired.pods:
            tracks = self._tracks.get(pod.uid)
            if tracks is None or len(tracks) < len(_DIRECTIONS):
                for direction in _DIRECTIONS:
                    verdicts[pod.uid, direction] = report.of_untracked(
                        pod, direction, nics, has_device=tracks is not None
                    )
            for track in tracks or ():
                verdicts[pod.uid, track.direction] = report.of_track(track, self._programs.problems, nics)
        self.verdicts = verdicts
        self.findings = report.findings(
            self._tracks,
            composition.pods,
            choice,
            nics,
            shared_nics=self._shared_nics(reading),
            pod_network=composition.desired.pod_network,
        )
        self.findings += report.within_node_findings(composition.desired, self._skipped_at_s, choice)

    def _note_used_nics(self, reading: DeviceReading) -> None:
        """Keep the NICs and subinterfaces that are no uplinks, and have ever carried more than a trickle."""
        before = (self._last or reading).traffic
        now = reading.traffic
        nics = {index for index, origin in self._origins.items() if origin is Origin.OTHER_NIC}
        nics |= {
            index for index, link in reading.links.items() if link.kind in SUBINTERFACE_KINDS
        } - reading.uplinks
        self._used_nics = {
            index
            for index in nics.intersection(before, now)
            if index in self._used_nics
            or any(
                new[0] - old[0] >= WINDOW_BYTES for old, new in zip(before[index], now[index], strict=True)
            )
        }

    def _other_nics(self, reading: DeviceReading) -> str:
        """Name the used NICs that do not share an uplink's wire, as `node.uplinks` should name them."""
        nics = (index for index in self._used_nics if self._origins.get(index) is Origin.OTHER_NIC)
        return ", ".join(sorted(link.name for link in shaped_for(nics, reading.links)))

    def _shared_nics(self, reading: DeviceReading) -> str:
        """List the uplinks, replacing each by its lower device if a used subinterface shares that. Else empty."""
        links = reading.links
        lowers = {index: link.lower for index, link in links.items() if link.kind in SUBINTERFACE_KINDS}
        shared = {lowers.get(index) for index in self._used_nics} & links.keys()
        proposed = {lowers[index] if lowers.get(index) in shared else index for index in reading.uplinks}
        names = sorted(links[index].name for index in proposed & links.keys())
        return "" if proposed == reading.uplinks else ", ".join(names)


def _is_shaped_inside(uid: PodUid, leaves: Leaves) -> bool:
    return any(leaf.is_inside_pod for leaf in leaves.get(uid, ()))


def _is_unanswered(uid: PodUid, tracks: list[Track], last: DeviceReading, now: DeviceReading) -> bool:
    """Check whether a pod sends, while neither its classes nor its host-side device count much of a reply."""
    if uid not in last.devices or any(
        track.moved.class_bytes for track in tracks if track.direction is Direction.RX
    ):
        return False
    sent, received = (
        now.of_pod(uid, direction)[1] - last.of_pod(uid, direction)[1] for direction in _DIRECTIONS
    )
    return sent > 2 * received
