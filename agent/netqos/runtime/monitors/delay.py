"""Send the probes of `netqos.engine.delay`, in both modes. Their results change no rate."""

from __future__ import annotations

import asyncio
import math
import random
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Final

from netqos.engine.delay import record
from netqos.engine.delay.peers import Peers
from netqos.engine.delay.record import DelayRecord
from netqos.engine.delay.round_trips import Handshake
from netqos.host.checkpoints import PersistedValue
from netqos.host.network.handshake import time_handshakes
from netqos.model.counter_rate import MAX_PERIOD_S
from netqos.model.desired import DesiredState
from netqos.model.levels import Direction, PerDirection
from netqos.model.link_delay import LinkDelay, ObservedDelay, Peer
from netqos.runtime.monitors.base import Monitor, Sources
from netqos.runtime.monitors.delay_candidates import Candidates
from netqos.runtime.monitors.sustained import INTERVAL_S, SustainedMonitor, UplinkBytes

BUSY_PAUSE_S: Final = (0.5, 0.6)
IDLE_PAUSE_S: Final = (25.0, 35.0)
"""The time between two probes varies within these bounds, so that it cannot follow the rhythm of a job."""

_HOLD_S: Final = 5.0
"""The quick pace outlasts the traffic by this long. Otherwise it would probe just the pauses of a job that has many."""

_SAVE_INTERVAL_S: Final = 300.0


class DelayMonitor(Monitor):
    """Keeps `delays` up to date. A probe is judged once the uplinks' counters show whether the link was busy then."""

    def __init__(
        self,
        uplinks: SustainedMonitor,
        candidates: Candidates,
        checkpoint: PersistedValue[Mapping[Direction, ObservedDelay]],
        on_delay: Callable[[Direction, float], None],
    ) -> None:
        """`checkpoint` keeps the figures from observing. `on_delay` gets each delay of a busy direction, in seconds."""
        self._uplinks = uplinks
        self._candidates = candidates
        self._checkpoint = checkpoint
        self._on_delay = on_delay
        self._saved = checkpoint.load()
        self._observed = dict(self._saved)
        self._saved_s = -math.inf
        self._is_observing: bool | None = None
        self._records = {direction: DelayRecord() for direction in Direction}
        super().__init__()

    @property
    def delays(self) -> dict[Direction, LinkDelay]:
        """Each direction's figures."""
        peers = self._peers.counting
        problem = "" if peers else self._peers.why_none_counts() or self._candidates.problem
        observed = {} if self._is_observing else self._observed
        return {
            direction: replace(
                own.summary,
                not_measured=problem,
                peers=peers,
                observed_p95_s=observed[direction].p95_s if direction in observed else None,
            )
            for direction, own in self._records.items()
        }

    def is_slow(self, direction: Direction) -> bool:
        """Check whether a direction is slow right now."""
        return self._records[direction].summary.is_slow

    def reset(self) -> None:
        """Forget the peers and the last minutes."""
        self._peers = Peers()
        self._candidates.reset()
        self._unjudged: list[dict[Peer, Handshake]] = []
        self._had_counters_moved = False
        self._added: UplinkBytes | None = None
        self._added_s = 0.0
        self._setups: dict[Direction, object] = {}
        self._busy_until_s = -math.inf
        self._periodic_due_s = -math.inf
        self._probed_s = -math.inf
        for own in self._records.values():
            own.restart(0)

    async def close(self) -> None:
        """Save the figures from observing."""
        self._candidates.close()
        if self._observed != self._saved:
            self._checkpoint.save(self._observed)

    async def check(self, sources: Sources) -> float:
        """Add the uplinks' latest interval, and send a probe if one is due."""
        reconciler = sources.reconciler
        now_s = sources.clock.monotonic()
        self._candidates.supply(self._peers, reconciler.inputs, now_s)
        if reconciler.mode.is_observing or reconciler.mode.is_enforcing:
            await self._follow_mode(now_s, is_observing=reconciler.mode.is_observing)
        latest = self._uplinks.latest
        if latest is None or reconciler.composition is None:
            self._unjudged.clear()
            self._had_counters_moved = False
            self._added = None
            for own in self._records.values():
                own.add_quiet(now_s)
            return INTERVAL_S
        if latest is not self._added:
            self._add(latest, reconciler.composition.desired, now_s)
        is_busy = now_s < self._busy_until_s
        has_probed = await self._probe(sources, is_busy=is_busy)
        if not (is_busy and has_probed):
            return INTERVAL_S
        pause_s = random.uniform(*BUSY_PAUSE_S)  # noqa: S311 no secret
        return max(0.001, self._probed_s + pause_s - sources.clock.monotonic())

    async def _probe(self, sources: Sources, *, is_busy: bool) -> bool:
        now_s = sources.clock.monotonic()
        if now_s - self._probed_s < BUSY_PAUSE_S[0]:
            return False
        is_periodic = now_s >= self._periodic_due_s
        if is_periodic:
            self._periodic_due_s = now_s + random.uniform(*IDLE_PAUSE_S)  # noqa: S311 no secret
        due = self._peers.start_probe(is_busy=is_busy, is_periodic=is_periodic)
        if due:
            self._probed_s = now_s
            self._unjudged.append(await time_handshakes(due))
        return bool(due)

    async def _follow_mode(self, now_s: float, *, is_observing: bool) -> None:
        if is_observing and self._is_observing is False:
            self._observed = {}
        is_switch = is_observing != self._is_observing
        if is_switch:
            self._is_observing = is_observing
            self._setups = {}
            for own in self._records.values():
                own.restart(now_s)
        if (is_switch or now_s - self._saved_s >= _SAVE_INTERVAL_S) and self._observed != self._saved:
            self._saved = dict(self._observed)
            self._saved_s = now_s
            await asyncio.to_thread(self._checkpoint.save, self._saved)

    def _add(self, latest: UplinkBytes, desired: DesiredState, now_s: float) -> None:
        seconds = latest.seconds if self._added is None else now_s - self._added_s
        self._added = latest
        self._added_s = now_s
        rates_bps = PerDirection(
            tx=8 * sum(latest.moved[Direction.TX].values()) / latest.seconds,
            rx=8 * sum(latest.moved[Direction.RX].values()) / latest.seconds,
        )
        busy = [way for way in Direction if record.is_busy(way, rates_bps, desired.directions[way].total_bps)]
        if busy:
            self._busy_until_s = now_s + _HOLD_S
        probes = self._judge(now_s, have_counters_moved=bool(rates_bps.tx or rates_bps.rx))
        for direction, own in self._records.items():
            setup = (desired.directions[direction].uncut_total_bps,)
            if self._setups.get(direction) != setup:
                self._setups[direction] = setup
                own.restart(now_s)
            if direction in busy and self._peers.counting:
                own.add_busy(probes, now_s, seconds=seconds, bps=rates_bps[direction])
                self._publish(direction, probes)
            else:
                own.add_quiet(now_s)

    def _judge(self, now_s: float, *, have_counters_moved: bool) -> list[record.Probe]:
        """Evaluate the probes that were sent, once it is clear whether the link was idle.

        Counters that lack even a probe's own bytes may be slow to update. Their update can come just before a reading,
        which then shows only a sliver of the traffic. So the link counts as idle only one interval after they moved.
        """
        if not self._unjudged:
            return []
        is_idle = now_s >= self._busy_until_s
        if is_idle and not self._had_counters_moved and now_s - self._probed_s < MAX_PERIOD_S:
            self._had_counters_moved = have_counters_moved
            return []
        self._had_counters_moved = False
        answers = [self._peers.add(handshakes, now_s, is_idle=is_idle) for handshakes in self._unjudged]
        self._unjudged.clear()
        return [record.combine(by_peer, now_s) for by_peer in answers if by_peer]

    def _publish(self, direction: Direction, probes: list[record.Probe]) -> None:
        for probe in probes:
            if probe.delay_s is not None:
                self._on_delay(direction, probe.delay_s)
        if self._is_observing:
            kept = record.keep_observed(self._observed.get(direction), self._records[direction].summary)
            if kept is not None:
                self._observed[direction] = kept
