"""Keep the window programs on the receivers, and let them lower windows while another receiver would gain."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Final

from netqos.backend import Backend, EnteringPods, Splitting
from netqos.engine.windows import coverage
from netqos.engine.windows.coverage import Coverage
from netqos.engine.windows.host_owners import host_owners
from netqos.engine.windows.level_rates import Ingress, group_rates
from netqos.engine.windows.receivers import Receiver, choose, groups, is_lowering
from netqos.host.evidence.origins import origins
from netqos.host.windows.hazards import find_hazard
from netqos.host.windows.programs import InnerHook, Membership, PodState
from netqos.host.windows.uplinks import NodeWindowPrograms, link_headers
from netqos.linux.reader import READ_ERRORS
from netqos.model.desired import DesiredState
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.ids import PodUid
from netqos.model.inputs import WindowScope
from netqos.model.levels import Direction
from netqos.model.traffic import counter_increase
from netqos.model.weights import Sharer
from netqos.model.windows import REST_OF_HOST_UID, Group, State, Treatment, WindowReport
from netqos.runtime.monitors.attaching import watch_and_log
from netqos.runtime.monitors.base import Monitor, Sources
from netqos.runtime.monitors.headroom import HeadroomMonitor
from netqos.runtime.monitors.usage import UsageMonitor
from netqos.runtime.monitors.window_traffic import WindowTraffic

INTERVAL_S, URGENT_INTERVAL_S = 0.5, 0.25
"""The pause between two checks, normally and while a pod may be about to get the programs."""

MIN_RATE_SPAN_S: Final = 0.1
"""A check that comes sooner after the last one keeps its rates. A single burst would look like a heavy download."""

SETTLING_S: Final = 5.0
"""Devices are looked up in each check for this long after the pods or uplinks change, because they may appear later."""

UPKEEP_S: Final = 30.0
"""How often old entries expire, and the devices are looked up in any case."""

_UNSEEN: Final = (
    "its ingress passes no host-side device, another program takes it first, "
    "or the host receives it on a port that netqos spares, such as SSH's"
)

_NO_RECEIVER: Final = {
    WindowScope.ALL: "no pod is in L2 or receives heavily",
    WindowScope.L2: "no pod is in L2",
}
_NO_BYSTANDER: Final = "no download has another active receiver in the same or a higher level"
_ALL_EXCLUDED: Final = "every receiver is left alone; `netqosctl explain` says why for each that downloads"

_QUEUE_OBSTACLES: Final = {
    None: "the backend does not queue ingress yet",
    False: "the backend does not queue ingress, as in the ebpf backend's mode `police`",
    True: "",
}
"""The obstacle to windows, by whether the backend queues ingress."""


class WindowMonitor(Monitor):
    """Runs `NodeWindowPrograms`. Unless the agent enforces levels on ingress, nothing of them stays in the kernel."""

    def __init__(
        self, monotonic: Callable[[], float], usage: UsageMonitor, headroom: HeadroomMonitor
    ) -> None:
        """Read the receivers' traffic from both monitors, and report the covered and throttled pods to `usage`."""
        self._usage = usage
        super().__init__()
        self._programs = NodeWindowPrograms(monotonic)
        self._traffic = WindowTraffic(usage, headroom)
        self._has_started = False
        self._is_ingress_queued: bool | None = None

    def reset(self) -> None:
        """Look up the devices again."""
        self.report = WindowReport()
        self._inputs: object = None
        self._devices: Mapping[int, PodUid] = {}
        self._states: Mapping[int, PodState] = {}
        self._read_s = -math.inf
        self._rest_of_host_bps = 0.0
        self._coverage = Coverage()
        self._usage.covered_by_windows = frozenset()
        self._settled_s = -math.inf
        self._upkeep_s = -math.inf

    async def check(self, sources: Sources) -> float:
        """Follow the receivers, and renew their groups' leases."""
        only_l2 = sources.reconciler.inputs.settings.value.loop.receive_windows is WindowScope.L2
        if not self._has_started:
            await self._programs.remove_leftovers()
            self._has_started = True
        self._traffic.awaits_reading = False
        found = await self._receivers_or_obstacle(sources, only_l2=only_l2)
        if isinstance(found, WindowReport):
            self.reset()
            self.report = replace(found, only_l2=only_l2)
            await self._programs.unload()
            return self._pause_s
        desired, receivers = found
        now_s = sources.clock.monotonic()
        measured = {uid: receiver for uid, receiver in receivers.items() if not receiver.is_service}
        if now_s - self._read_s >= MIN_RATE_SPAN_S:
            self._rest_of_host_bps = self._read(measured, now_s)
        ingress = self._traffic.measure(sources, desired, rest_of_host_bps=self._rest_of_host_bps)
        active = self._traffic.active(desired, now_s)
        group_of = groups(receivers, active, heavy=ingress.heavy)
        # The lease comes first, because attaching can take long, or fail.
        self._lease(sources, group_of, ingress)
        keys = self._keys
        await self._follow(sources, desired, receivers, group_of)
        if self._keys != keys:
            self._lease(sources, group_of, ingress)
        is_active = is_lowering(group_of, active, heavy=ingress.heavy)
        report = self._report(receivers, is_active=is_active, now_s=sources.clock.monotonic())
        self.report = replace(report, only_l2=only_l2, receivers=frozenset(measured))
        return self._pause_s

    def fail(self, reason: str) -> None:
        """End the lease, and report why."""
        self.reset()
        problem = f"the window programs cannot be kept up to date: {reason}"
        self.report = WindowReport(state=State.UNAVAILABLE, reason=problem, problems=(problem,))
        with contextlib.suppress(*READ_ERRORS):  # the lease then runs out
            self._programs.release()

    async def close(self) -> None:
        """Remove the programs, and close the socket."""
        with contextlib.suppress(*READ_ERRORS):
            await self._programs.unload()
        self._programs.close()

    @property
    def _pause_s(self) -> float:
        return URGENT_INTERVAL_S if self._traffic.awaits_reading else INTERVAL_S

    @property
    def _keys(self) -> Mapping[int, PodUid]:
        """The receivers that the programs follow now, by their keys in `nq_pods`."""
        return {index: uid for index, uid in self._devices.items() if index in self._programs.attached}

    async def _receivers_or_obstacle(
        self, sources: Sources, *, only_l2: bool
    ) -> tuple[DesiredState, Mapping[PodUid, Receiver]] | WindowReport:
        """Return the desired state and its receivers if the programs should run, or else a report of why not."""
        # A loop has no samples while its backend writes, which must not cost the connections their entries.
        if samples := [
            context.state.base for context in sources.decisions(Direction.RX) if context.state.base
        ]:
            self._is_ingress_queued = any(sample.arrived_bytes is not None for sample in samples)
        composition = sources.reconciler.enforced_composition
        loop = sources.reconciler.inputs.settings.value.loop
        if not loop.lowers_windows:
            key = (
                "receiveWindows is false"
                if loop.receive_windows is WindowScope.NONE
                else "ingressHeadroom is 0"
            )
            return WindowReport(state=State.OFF, reason=f"loop.{key}")
        if composition is None or composition.desired.directions.rx.levels is None:
            return WindowReport(state=State.OFF, reason=_why_no_levels(sources))
        obstacle = find_hazard() or _QUEUE_OBSTACLES[self._is_ingress_queued]
        if not (obstacle or only_l2):
            await self._traffic.confirm_heavy_pods(sources, composition.desired.directions.rx.total_bps or 0)
        receivers = choose(
            composition.desired,
            self._usage.heavy.confirmed,
            only_l2=only_l2,
            has_unshaped_pulls=bool(composition.pulls_obstacle),
        )
        if obstacle:
            return WindowReport(
                state=State.UNAVAILABLE,
                reason=obstacle,
                problems=(obstacle,) * bool(receivers),
                receivers=frozenset(receivers),
            )
        if not receivers:
            return WindowReport(state=State.STANDBY, reason=_NO_RECEIVER[loop.receive_windows])
        return composition.desired, receivers

    def _read(self, receivers: Mapping[PodUid, Receiver], now_s: float) -> float:
        """Read the programs' counters, pass on who is held back, and return the rate of the rest of the host."""
        keys = self._keys
        before, seconds = self._states, now_s - self._read_s
        self._states, self._read_s = {key: self._programs.read(key) for key in keys}, now_s
        host_bytes = 0
        for key, state in self._states.items():
            old = before.get(key, PodState(0, {}))
            if counter_increase(old.held_cycles, state.held_cycles):
                self._usage.held_by_windows.add(keys[key])
            if keys[key] == REST_OF_HOST_UID:
                host_bytes += counter_increase(
                    sum(old.treated_bytes.values()), sum(state.treated_bytes.values())
                )
        interval = self._usage.history.latest
        if interval.end_s > self._coverage.at_s:
            self._coverage = coverage.step(
                self._coverage,
                interval,
                receivers,
                counters={(keys[key], key): state.treated_bytes for key, state in self._states.items()},
            )
            self._usage.covered_by_windows = self._coverage.covered
        return 8 * host_bytes / seconds

    def _lease(self, sources: Sources, group_of: Mapping[PodUid, Group], ingress: Ingress) -> None:
        """Put the receivers into their groups, and give a lease to each group that has any."""
        followed = group_of.keys() & self._keys.values()
        members = {
            group: {uid for uid in followed if group_of[uid] is group}
            for group in set(group_of.values()) - {Group.UNBOUNDED}
        }
        split_groups = {
            Group.of(level)
            for backend in _backends(sources)
            if isinstance(backend, Splitting)
            for level in backend.split_ingress_levels()
        }
        self._programs.lower(
            total_bps=ingress.total_bps, rates=group_rates(members, ingress), split_groups=split_groups
        )
        self._set_groups(group_of)

    def _set_groups(self, group_of: Mapping[PodUid, Group]) -> None:
        """Give every key its receiver's group and weight, also the keys that are about to be added."""
        memberships = {}
        for key, uid in self._devices.items():
            group = group_of.get(uid, Group.UNBOUNDED)
            memberships[key] = Membership(
                group,
                weight=self._usage.weights.rx.get(Sharer(uid, group.level), 1),
                covers_pauses=group is not Group.L2,
                has_pulls=uid in {DOWNLOADS_UID, REST_OF_HOST_UID},
            )
        self._programs.set_groups(memberships)

    async def _follow(
        self,
        sources: Sources,
        desired: DesiredState,
        receivers: Mapping[PodUid, Receiver],
        group_of: Mapping[PodUid, Group],
    ) -> None:
        programs = self._programs
        now_s = sources.clock.monotonic()
        addresses = {
            pod.uid: pod.addresses
            for pod in desired.pods
            if pod.addresses and pod.uid in receivers and not receivers[pod.uid].exclusion
        }
        inner_devices = {
            index: device
            for backend in _backends(sources)
            if isinstance(backend, EnteringPods)
            for index, device in backend.inner_devices().items()
        }
        owners = host_owners(desired, receivers)
        programs.make_room(now_s)
        inputs = ([uplink.index for uplink in desired.uplinks], addresses, inner_devices, owners)
        if inputs != self._inputs:
            self._inputs = inputs
            self._settled_s = now_s + SETTLING_S
        has_tried_all = self._devices.keys() <= programs.attached | programs.problems.keys()
        if now_s >= self._upkeep_s:
            self._upkeep_s = now_s + UPKEEP_S
            programs.expire(now_s)
            await programs.detach_misplaced()
        elif now_s >= self._settled_s and has_tried_all:
            return
        reading = await sources.counters.devices()
        if reading is None:
            return
        self._devices = {index: uid for uid in addresses for index in reading.devices.get(uid, ())}
        self._devices |= programs.set_host(owners, link_headers(reading))
        self._set_groups(group_of)
        await programs.set_inner_hooks(
            {
                index: InnerHook(inner_devices[index], addresses[uid])
                for index, uid in self._devices.items()
                if index in inner_devices
            }
        )
        await watch_and_log(programs, self._devices.keys(), origins(reading))

    def _report(self, receivers: Mapping[PodUid, Receiver], *, is_active: bool, now_s: float) -> WindowReport:
        pods = self._coverage.downloads
        programs = self._programs
        problems = sorted(set(programs.problems.values()))
        if problems and not programs.is_on_a_device:
            return WindowReport(
                state=State.UNAVAILABLE, reason=problems[0], problems=tuple(problems), pods=pods
            )
        gap = f"some receivers keep their own windows: {problems[0]}" if problems else ""
        has_unseen = any(Treatment.UNSEEN in downloads for downloads in pods.values())
        if has_unseen and not problems and now_s >= self._settled_s:
            problems.append(_UNSEEN)
        are_all_excluded = all(receiver.exclusion for receiver in receivers.values())
        standby_reason = _ALL_EXCLUDED if are_all_excluded else _NO_BYSTANDER
        return WindowReport(
            state=State.ACTIVE if is_active else State.STANDBY,
            reason=gap if is_active else standby_reason,
            problems=tuple(problems),
            can_adopt=programs.can_adopt,
            pods=pods,
        )


def _backends(sources: Sources) -> list[Backend]:
    return [runner.backend for runner in sources.reconciler.backend_set.runners.values()]


def _why_no_levels(sources: Sources) -> str:
    if sources.reconciler.mode.is_observing:
        return "the agent only observes"
    composition = sources.reconciler.enforced_composition
    if composition is None:
        return "the agent is starting"
    return "ingress has no total" if composition.desired.enabled else "network QoS is switched off"
