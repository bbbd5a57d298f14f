"""Keep the window programs on the pods of L2, and let them lower windows while a service would gain."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable, Mapping
from typing import Final

from netqos.backend import EnteringPods
from netqos.engine import windows
from netqos.engine.windows import Coverage
from netqos.host.evidence.origins import origins
from netqos.host.windows.hazards import find_hazard
from netqos.host.windows.programs import InnerHook, PodState, WindowPrograms
from netqos.linux.reader import READ_ERRORS
from netqos.model.desired import DesiredState
from netqos.model.ids import PodUid
from netqos.model.levels import Direction, Level
from netqos.model.traffic import counter_increase
from netqos.model.windows import Group, State, Treatment, WindowReport
from netqos.runtime.monitors.attaching import watch_and_log
from netqos.runtime.monitors.base import Monitor, Sources
from netqos.runtime.monitors.headroom import HeadroomMonitor
from netqos.runtime.monitors.usage import UsageMonitor

INTERVAL_S: Final = 0.5

SETTLING_S: Final = 5.0
"""Devices are looked up in each check for this long after the pods or uplinks change, because they may appear later."""

UPKEEP_S: Final = 30.0
"""How often old entries expire, and the devices are looked up in any case."""

_UNSEEN: Final = "its ingress passes no host-side device, or another program takes it first"

_QUEUE_OBSTACLES: Final = {
    None: "the backend does not queue ingress yet",
    False: "the backend does not queue ingress, as in the ebpf backend's mode `police`",
    True: "",
}
"""The obstacle to windows, by whether the backend queues ingress."""


class WindowMonitor(Monitor):
    """Runs `WindowPrograms`. Unless the agent enforces levels on ingress, nothing of them stays in the kernel."""

    def __init__(
        self, monotonic: Callable[[], float], usage: UsageMonitor, headroom: HeadroomMonitor
    ) -> None:
        """Read from `headroom` whether a service is active, and report the throttled pods to `usage`."""
        super().__init__()
        self._programs = WindowPrograms(monotonic)
        self._usage = usage
        self._headroom = headroom
        self._has_started = False
        self._is_ingress_queued: bool | None = None

    def reset(self) -> None:
        """Look up the devices again."""
        self.report = WindowReport()
        self._inputs: object = None
        self._devices: Mapping[int, PodUid] = {}
        self._states: Mapping[int, PodState] = {}
        self._coverage = Coverage()
        self._settled_s = -math.inf
        self._upkeep_s = -math.inf

    async def check(self, sources: Sources) -> float:
        """Follow the pods, and renew or end the programs' lease."""
        if not self._has_started:
            await self._programs.remove_leftovers()
            self._has_started = True
        desired = self._desired_or_obstacle(sources)
        if isinstance(desired, WindowReport):
            self.reset()
            self.report = desired
            await self._programs.unload()
        else:
            pods = windows.batch_pods(desired)
            is_leased = self._lease(desired, pods)  # first, because attaching can take long, or fail
            await self._follow(sources, desired, pods)
            self._read_pods(desired)
            self.report = self._report(is_leased=is_leased, now_s=sources.clock.monotonic())
        return INTERVAL_S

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

    def _desired_or_obstacle(self, sources: Sources) -> DesiredState | WindowReport:
        """Return the desired state if the programs should run, or else the report that says why not."""
        # A loop has no samples while its backend writes, which must not cost the connections their entries.
        if samples := [
            context.state.base for context in sources.decisions(Direction.RX) if context.state.base
        ]:
            self._is_ingress_queued = any(sample.arrived_bytes is not None for sample in samples)
        composition = sources.reconciler.enforced_composition
        loop = sources.reconciler.inputs.settings.value.loop
        if not loop.lowers_windows:
            key = "ingressHeadroom is 0" if loop.receive_windows else "receiveWindows is false"
            return WindowReport(state=State.OFF, reason=f"loop.{key}")
        if composition is None or composition.desired.directions.rx.levels is None:
            return WindowReport(state=State.OFF, reason=_why_no_levels(sources))
        obstacle = find_hazard() or _QUEUE_OBSTACLES[self._is_ingress_queued]
        has_batch_pods = any(pod.level is Level.L2 for pod in composition.desired.pods)
        if obstacle:
            return WindowReport(
                state=State.UNAVAILABLE, reason=obstacle, problems=(obstacle,) * has_batch_pods
            )
        return (
            composition.desired
            if has_batch_pods
            else WindowReport(state=State.STANDBY, reason="no pod is in L2")
        )

    def _lease(self, desired: DesiredState, pods: frozenset[PodUid]) -> bool:
        """Let the programs lower windows if a service may be active, and return whether they do."""
        ingress = desired.directions.rx
        if not (self._headroom.bystanders.may_be_present and ingress.total_bps and ingress.levels):
            self._programs.release()
            return False
        uses = self._usage.history.latest.uses.rx
        level_bps = windows.left_for(pods, uses, total_bps=ingress.total_bps, band=ingress.levels.l2)
        self._programs.lower(total_bps=ingress.total_bps, level_bps={Group.L2: level_bps})
        return True

    async def _follow(self, sources: Sources, desired: DesiredState, pods: frozenset[PodUid]) -> None:
        programs = self._programs
        now_s = sources.clock.monotonic()
        addresses = {pod.uid: pod.addresses for pod in desired.pods if pod.uid in pods}
        backends = [runner.backend for runner in sources.reconciler.backend_set.runners.values()]
        inner_devices = {
            index: device
            for backend in backends
            if isinstance(backend, EnteringPods)
            for index, device in backend.inner_devices().items()
        }
        inputs = ([uplink.index for uplink in desired.uplinks], addresses, inner_devices)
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
        self._devices = {index: uid for uid in pods for index in reading.devices.get(uid, ())}
        programs.set_groups(dict.fromkeys(self._devices, Group.L2))
        await programs.set_inner_hooks(
            {
                index: InnerHook(inner_devices[index], addresses[uid])
                for index, uid in self._devices.items()
                if index in inner_devices
            }
        )
        await watch_and_log(programs, self._devices.keys(), origins(reading))

    def _read_pods(self, desired: DesiredState) -> None:
        """Read the programs' counters, and pass on which pods are held back."""
        before = self._states
        self._states = {
            index: self._programs.read(index) for index in self._programs.attached & self._devices.keys()
        }
        for index, state in self._states.items():
            if counter_increase(before[index].held_rounds if index in before else 0, state.held_rounds):
                self._usage.held_by_windows.add(self._devices[index])
        interval = self._usage.history.latest
        if interval.end_s > self._coverage.at_s:
            self._coverage = windows.step(
                self._coverage,
                interval,
                [pod for pod in desired.pods if pod.level is Level.L2],
                counters={
                    (self._devices[index], index): state.treated_bytes
                    for index, state in self._states.items()
                },
            )

    def _report(self, *, is_leased: bool, now_s: float) -> WindowReport:
        pods = self._coverage.downloads
        programs = self._programs
        problems = sorted(set(programs.problems.values()))
        if problems and not programs.attached:
            return WindowReport(
                state=State.UNAVAILABLE, reason=problems[0], problems=tuple(problems), pods=pods
            )
        gap = f"some pods in L2 keep their own windows: {problems[0]}" if problems else ""
        has_unseen = any(Treatment.UNSEEN in downloads for downloads in pods.values())
        if has_unseen and not problems and now_s >= self._settled_s:
            problems.append(_UNSEEN)
        return WindowReport(
            state=State.ACTIVE if is_leased else State.STANDBY,
            reason=gap if is_leased else "no service is active",
            problems=tuple(problems),
            can_adopt=programs.can_adopt,
            pods=pods,
        )


def _why_no_levels(sources: Sources) -> str:
    if sources.reconciler.mode.is_observing:
        return "the agent only observes"
    composition = sources.reconciler.enforced_composition
    if composition is None:
        return "the agent is starting"
    return "ingress has no total" if composition.desired.enabled else "network QoS is switched off"
