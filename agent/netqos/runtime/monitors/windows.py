"""Keep the window programs on the pods of L2, and let them lower windows while a service would gain."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable, Mapping
from typing import Final

from netqos.engine import windows
from netqos.host.evidence.origins import origins
from netqos.host.windows.programs import WindowPrograms
from netqos.linux.reader import READ_ERRORS
from netqos.model.desired import DesiredState
from netqos.model.ids import PodUid
from netqos.model.levels import Direction
from netqos.model.traffic import counter_increase
from netqos.runtime.monitors.base import Monitor, Sources
from netqos.runtime.monitors.headroom import HeadroomMonitor
from netqos.runtime.monitors.usage import UsageMonitor

INTERVAL_S: Final = 0.5

SETTLING_S: Final = 5.0
"""Devices are looked up in each check for this long after the pods or uplinks change, because they may appear later."""

UPKEEP_S: Final = 30.0
"""How often old entries expire, and the devices are looked up in any case."""

_DOWNLOADING_BPS: Final = 1_000_000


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
        self._is_ingress_queued = False

    def reset(self) -> None:
        """Look up the devices again."""
        self._inputs: object = None
        self._devices: Mapping[int, PodUid] = {}
        self._held_rounds: dict[int, int] = {}
        self.problems: tuple[str, ...] = ()
        """Why the windows of one or more pods cannot be lowered."""
        self._settled_s = -math.inf
        self._upkeep_s = -math.inf

    async def check(self, sources: Sources) -> float:
        """Follow the pods, and renew or end the programs' lease."""
        with contextlib.suppress(*READ_ERRORS):
            if not self._has_started:
                await self._programs.remove_leftovers()
                self._has_started = True
            desired = self._desired_with_windows(sources)
            pods = windows.batch_pods(desired) if desired else frozenset()
            if desired and pods and self._is_ingress_queued:
                self._lease(desired, pods)  # first, because attaching and detaching can take long, or fail
                await self._follow(sources, desired, pods)
                self._read_pods(pods, sources.clock.monotonic())
            else:
                self.reset()
                if pods and sources.decisions(Direction.RX):
                    self.problems = ("the backend does not queue ingress",)
                await self._programs.unload()
        return INTERVAL_S

    async def close(self) -> None:
        """Remove the programs, and close the socket."""
        with contextlib.suppress(*READ_ERRORS):
            await self._programs.unload()
        self._programs.close()

    def _desired_with_windows(self, sources: Sources) -> DesiredState | None:
        """Return the desired state, if windows are switched on, and note whether the backend could take headroom."""
        # A loop has no samples while its backend writes, which must not cost the connections their entries.
        if samples := [
            context.state.base for context in sources.decisions(Direction.RX) if context.state.base
        ]:
            self._is_ingress_queued = any(sample.arrived_bytes is not None for sample in samples)
        composition = sources.reconciler.enforced_composition
        is_on = sources.reconciler.inputs.settings.value.loop.lowers_windows
        return composition.desired if composition and is_on else None

    async def _follow(self, sources: Sources, desired: DesiredState, pods: frozenset[PodUid]) -> None:
        programs = self._programs
        now_s = sources.clock.monotonic()
        uplinks = [uplink.index for uplink in desired.uplinks]
        inputs = (uplinks, {pod.uid: pod.addresses for pod in desired.pods if pod.uid in pods})
        if inputs != self._inputs:
            self._inputs = inputs
            self._settled_s = now_s + SETTLING_S
        has_tried_all = self._devices.keys() <= programs.attached | programs.problems.keys()
        if now_s >= self._upkeep_s:
            self._upkeep_s = now_s + UPKEEP_S
            programs.expire(now_s)
            await programs.detach_lost()
        elif now_s >= self._settled_s and has_tried_all:
            return
        reading = await sources.counters.devices()
        if reading is None:
            return
        self._devices = {index: uid for uid in pods for index in reading.devices.get(uid, ())}
        await programs.watch(self._devices.keys(), origins(reading))

    def _lease(self, desired: DesiredState, pods: frozenset[PodUid]) -> None:
        ingress = desired.directions.rx
        if not (self._headroom.bystanders.may_be_present and ingress.total_bps and ingress.levels):
            self._programs.release()
            return
        uses = self._usage.history.latest.uses.rx
        level_bps = windows.left_for(pods, uses, total_bps=ingress.total_bps, band=ingress.levels.l2)
        self._programs.lower(total_bps=ingress.total_bps, level_bps=level_bps)

    def _read_pods(self, pods: frozenset[PodUid], now_s: float) -> None:
        """Pass on which pods are held back, and update `problems`."""
        problems = set(self._programs.problems.values())
        uses = self._usage.history.latest.uses.rx
        unreached = {uid for uid in pods & uses.keys() if uses[uid].rate_bps >= _DOWNLOADING_BPS}
        before = self._held_rounds
        self._held_rounds = {}
        for index in self._programs.attached & self._devices.keys():
            state = self._programs.read(index)
            self._held_rounds[index] = state.held_rounds
            if counter_increase(before.get(index, 0), state.held_rounds):
                self._usage.held_by_windows.add(self._devices[index])
            if state.is_reached:
                unreached.discard(self._devices[index])
        if unreached and not problems and now_s >= self._settled_s:
            problems.add("its ingress passes no host-side device, or another program takes it first")
        self.problems = tuple(sorted(problems))
