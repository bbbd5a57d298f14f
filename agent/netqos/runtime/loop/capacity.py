"""Watches what the path behind each unit carries, and keeps the limits that `netqos.engine.capacity.estimator` proves.

The loops' threads leave a tick here; twice a second a task makes windows of them, has them judged, and puts the limits
into their cell, which the reconciler then brings about like any other change of a total. What receivers report as lost
is counted only while it could decide something.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence

from netqos.backend import LeafCounters
from netqos.engine.capacity import estimator
from netqos.engine.capacity.limits import Limits, floor_bps, path_policy
from netqos.engine.capacity.signals import WINDOW_S, PathPolicy, Tick, Window, window_of
from netqos.engine.capacity.state import Applied, PathState, Step
from netqos.engine.control.reasons import Ground
from netqos.engine.control.state import bands_at
from netqos.engine.node.hints import TotalPlace, follows
from netqos.host.clock import Clock
from netqos.host.network.loss_counter import LossCounter
from netqos.model.composed import Composition
from netqos.model.desired import DesiredState
from netqos.model.health import Finding
from netqos.model.ids import PodUid
from netqos.model.traffic import Unit, UnitSample
from netqos.runtime.loop.losses import LossBook
from netqos.settings.values import Settings
from netqos.sources.base import Cell, until_beat_s
from netqos.status.view import PathView, path_findings
from netqos.telemetry.logs import get_logger

MOST_TICKS = 1024
"""Ticks kept of all units for one window; the loop makes some 25 of each in it."""

KEPT_STEPS = 32

Counters = Callable[[], Awaitable[Mapping[PodUid, tuple[LeafCounters, ...]]]]


class PathWatch:
    """Of all units of all backends."""

    def __init__(
        self,
        *,
        limits: Cell[Limits],
        settings: Cell[Settings],
        clock: Clock,
        counter: Callable[[], LossCounter | None],
    ) -> None:
        """`limits` starts with what was remembered. `counter` is asked once, when losses could first decide something.

        It gives None where nothing can be counted.
        """
        self._limits = limits
        self._settings = settings
        self._clock = clock
        self._decided: deque[Ground] = deque(maxlen=MOST_TICKS)
        self._ticks: dict[Unit, list[Tick]] = {}
        self._states = {unit: PathState(limit_bps=one.total_bps) for unit, one in limits.value.items()}
        self._policies: dict[Unit, PathPolicy] = {}
        self._whole: Composition | None = None
        self._made_from: tuple[DesiredState, Settings, frozenset[Unit]] | None = None
        self._steps: dict[Unit, tuple[Step, ...]] = {}
        self._book = LossBook(counter)
        self._log = get_logger("netqos.path")

    def tick(self, decided: Sequence[Ground]) -> None:
        """What a loop decided; called in its thread, which leaves all work with it to the next look."""
        self._decided.extend(decided)

    async def follow(self, whole: Callable[[], Composition | None], counters: Counters) -> None:
        """Look twice a second while anything is carried. `whole` is what is composed without limits."""
        while True:
            started_s = self._clock.monotonic()
            composed = whole()
            if composed is None or (composed is self._whole and self._passes_over_idleness()):
                await asyncio.sleep(until_beat_s(started_s))
                continue
            await self.look(composed, counters)
            await asyncio.sleep(max(0.05, started_s + WINDOW_S - self._clock.monotonic()))

    async def look(self, composed: Composition, counters: Counters) -> None:
        """Judge one window of each unit."""
        whole, self._whole = composed.desired, composed
        losses = await self._book.read(whole, counters)
        now_s, settings = self._clock.monotonic(), self._settings.value
        self._take_ticks()
        self._judge_by(whole, settings)
        for unit, policy in self._policies.items():
            window = window_of(self._ticks.get(unit, ()), now_s, losses.get(unit.direction))
            if window is not None:
                self._judge(unit, window, policy)
        self._states = {unit: state for unit, state in self._states.items() if unit in self._policies}
        self._limits.set(self._applied())
        self._book.arm([one.name for one in whole.uplinks] if self._wants_losses() else [])

    def proven(self) -> Limits:
        """What to remember over a restart: the limits that were proven, not what is being tried."""
        return {
            unit: Applied(one.limit_bps) for unit, one in self._states.items() if one.limit_bps is not None
        }

    def views(self) -> Mapping[Unit, PathView]:
        """What is known of each unit's path."""
        settings = self._settings.value
        return {
            unit: PathView(
                total_bps=policy.total_bps,
                floor_bps=policy.floor_bps,
                follows=follows(unit, settings),
                limit_bps=self._states.get(unit, PathState()).limit_bps,
                shortfall=self._states.get(unit, PathState()).shortfall,
                steps=self._steps.get(unit, ()),
            )
            for unit, policy in self._policies.items()
        }

    def findings(self) -> tuple[Finding, ...]:
        """What is to be told of the paths."""
        if all(one.limit_bps is None and one.shortfall is None for one in self._states.values()):
            return ()
        found = [
            one
            for unit, view in self.views().items()
            if (place := self._place(unit)) is not None
            for one in path_findings(unit, view, place)
        ]
        return (*found, *self._book.findings(needed=bool(found)))

    def _place(self, unit: Unit) -> TotalPlace | None:
        """Where the unit's total stands, None before the first look."""
        if self._whole is None:
            return None
        desired, settings = self._whole.desired, self._settings.value
        total_bps = self._policies[unit].total_bps
        bands = bands_at(desired.directions[unit.direction], total_bps)
        return TotalPlace(
            unit=unit,
            total_bps=total_bps,
            source=self._whole.total_sources[unit.direction],
            uplinks=tuple(one.name for one in desired.uplinks),
            auto_floor_bps=total_bps if bands is None else floor_bps(total_bps, bands, is_auto=True),
            settings=settings,
        )

    def _judge_by(self, whole: DesiredState, settings: Settings) -> None:
        """Work the policies out anew where anything that they are made from differs."""
        units = frozenset((*self._ticks, *self._states))
        made_from = whole, settings, units
        if self._made_from is not None and all(
            new is old or new == old for new, old in zip(made_from, self._made_from, strict=True)
        ):
            return
        self._made_from = made_from
        policies = {unit: path_policy(whole, unit, settings) for unit in units}
        self._policies = {unit: policy for unit, policy in policies.items() if policy is not None}

    def _passes_over_idleness(self) -> bool:
        """Drop what idle units did while nothing is kept or doubted of any path; whether that was all."""
        if any(state.windows or state.is_in_doubt for state in self._states.values()):
            return False
        while self._decided and self._is_idle(self._decided[0]):
            self._decided.popleft()
        return not self._decided

    def _is_idle(self, ground: Ground) -> bool:
        policy = self._policies.get(ground.decision.unit)
        used_bps = sum(ground.decision.rates_bps) + ground.state.room.kept_bps
        return policy is not None and used_bps < estimator.IDLE * policy.total_bps

    def _take_ticks(self) -> None:
        """Sort what was decided since the last look. Where levels do not lend, a sum at a standstill says nothing."""
        self._ticks = {unit: [] for unit in self._ticks}
        for _ in range(len(self._decided)):
            ground = self._decided.popleft()
            if ground.state.base is not None and ground.policy.lends:
                self._ticks.setdefault(ground.decision.unit, []).append(_tick(ground, ground.state.base))

    def _judge(self, unit: Unit, window: Window, policy: PathPolicy) -> None:
        state = self._states.get(unit) or PathState()
        self._states[unit], made = estimator.step(state, window, policy)
        if made is not None:
            self._steps[unit] = (*self._steps.get(unit, ()), made)[-KEPT_STEPS:]
            self._log.info(
                "total-moved",
                device=unit.device,
                direction=unit.direction.value,
                before_bps=made.before_bps,
                after_bps=made.after_bps,
                configured_bps=policy.total_bps,
                why=made.reason.value,
            )

    def _applied(self) -> Limits:
        applied = {
            unit: self._states[unit].applied(policy.total_bps)
            for unit, policy in self._policies.items()
            if unit in self._states
        }
        return {unit: one for unit, one in applied.items() if one != Applied(self._policies[unit].total_bps)}

    def _wants_losses(self) -> bool:
        return any(
            estimator.wants_losses(self._states[unit], policy)
            for unit, policy in self._policies.items()
            if unit in self._states
        )


def _tick(ground: Ground, sample: UnitSample) -> Tick:
    decision = ground.decision
    return Tick(
        elapsed_s=decision.elapsed_s,
        rates_bps=decision.rates_bps,
        waits=sample.backlogged or any(sample.level_backlogged or ()),
        beside_bps=0 if decision.room_bps is None else max(0, ground.policy.total_bps - decision.room_bps),
    )
