"""The leader's loop: follow each area's load, keep the taints and the domains' condition, and evict."""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Mapping, Sequence

from netqos.cluster.api.client import ApiError
from netqos.cluster.congestion.areas import Area, AreaFinder, utilisation
from netqos.cluster.congestion.evictor import Evictor
from netqos.cluster.congestion.victims import TAINT, Situation, is_own_taint, is_tainted
from netqos.cluster.congestion.watermarks import Congestion, advance, explain
from netqos.cluster.ledgers.writer import PATIENCE_S, LedgerError
from netqos.cluster.model.documents import Json, sequence, text
from netqos.cluster.model.kinds import Domain
from netqos.cluster.model.records import Node
from netqos.cluster.model.resources import NODES, Ref
from netqos.cluster.placement.domains import domain_ledger
from netqos.cluster.quota.ledger_resync import condition
from netqos.cluster.state.context import Context
from netqos.cluster.state.skipping import skipping
from netqos.telemetry.logs import get_logger

CONDITION = "Congested"
PERIOD_S = 2.0

_LOG = get_logger("netqos.cluster.congestion")
_MAX_TAINTS = 50
"""Taints changed in one round, which bounds the writes when many reports expire together."""


async def run(context: Context) -> None:
    """Watch over the watermarks until cancelled."""
    monitor = Monitor(context)
    while True:
        try:
            await monitor.step(time.time())
        except (ApiError, LedgerError) as problem:  # a restart of the loop would also restart every `for`
            _LOG.warning("congestion-step-failed", error=str(problem))
        await asyncio.sleep(PERIOD_S)


def _condition_of(domain: Domain) -> Json:
    return next(
        (
            condition
            for condition in sequence(domain.status, "conditions")
            if text(condition, "type") == CONDITION
        ),
        {},
    )


class Monitor:
    """The state of all areas. A new leader takes over the congested ones from the taints and conditions."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._finder = AreaFinder(context.view)
        self._evictor = Evictor(context)
        self._states: dict[Ref, Congestion] | None = None

    async def step(self, now_s: float) -> None:
        """Observe every area once, and act on it. Nothing changes while a watch is down."""
        view = self._context.view
        if not all(
            store.is_fresh for store in (view.nodes, view.pods, view.loads, view.policies, view.domains)
        ):
            return
        areas = self._finder.find()
        known = self._inherit(areas) if self._states is None else self._states
        states = self._states = {area.ref: Congestion() for area in areas}
        for area in areas:
            with skipping(self._context, area.ref, "congestion"):
                load = utilisation(view, area, now_s)
                states[area.ref] = advance(known.get(area.ref, Congestion()), area.watermark, load, now_s)
        by_node: dict[str, list[Area]] = defaultdict(list)
        for area in areas:
            for name in area.nodes:
                by_node[name].append(area)
        congested = {name for area in areas if states[area.ref].is_congested for name in area.nodes}
        self._context.metrics.congested_nodes.set(len(congested))
        outdated = [node for node in view.nodes.values() if is_tainted(node) != (node.name in congested)]
        await asyncio.gather(
            *(self._switch_taint(node, by_node.get(node.name, ()), states) for node in outdated[:_MAX_TAINTS])
        )
        await self._evictor.refresh(now_s)
        exempt = self._context.options.exempt_namespaces
        situation = Situation(
            view=view, now_s=now_s, areas=by_node, congested=congested, exempt_namespaces=exempt
        )
        for area in areas:
            if area.watermark.evict and states[area.ref].is_sustained(area.watermark, now_s):
                await self._relieve(situation, area, states[area.ref])
                await asyncio.sleep(0)  # a search visits every node, and reviews must not wait for many
        by_ref = {area.ref: area for area in areas}
        for domain in list(view.domains.values()):
            await self._set_condition(domain, by_ref.get(domain.ref), states.get(domain.ref, Congestion()))

    async def _relieve(self, situation: Situation, area: Area, state: Congestion) -> None:
        with skipping(self._context, area.ref, "congestion"):
            try:
                await self._evictor.relieve(situation, area, state)
            except ApiError as problem:
                _LOG.warning("congestion-step-failed", error=str(problem))

    def _inherit(self, areas: Sequence[Area]) -> dict[Ref, Congestion]:
        view = self._context.view
        refs = {
            domain.ref for domain in view.domains.values() if _condition_of(domain).get("status") == "True"
        }
        explained = {name for area in areas if area.ref in refs for name in area.nodes}
        refs |= {node.ref for node in view.nodes.values() if is_tainted(node) and node.name not in explained}
        return dict.fromkeys(refs, Congestion(is_congested=True))

    async def _switch_taint(
        self, node: Node, areas: Sequence[Area], states: Mapping[Ref, Congestion]
    ) -> None:
        """Add or remove the taint. After a conflict, the next round works on the newer Node."""
        own = [index for index, taint in enumerate(node.taints) if is_own_taint(taint)]
        taint = {"key": TAINT.key, "effect": TAINT.effect}
        change: Json
        if own:
            change = {"op": "remove", "path": f"/spec/taints/{own[0]}"}
        elif node.taints:
            change = {"op": "add", "path": "/spec/taints/-", "value": taint}
        else:
            change = {"op": "add", "path": "/spec/taints", "value": [taint]}
        lock = {"op": "replace", "path": "/metadata/resourceVersion", "value": node.version}
        try:
            await self._context.home.json_patch(NODES.path(node.name), [lock, change])
        except ApiError as problem:
            if problem.code not in {404, 409}:
                _LOG.warning("taint-failed", node=node.name, error=str(problem))
            return
        causes = [explain(area, states[area.ref]) for area in areas if own or states[area.ref].is_congested]
        why = "; ".join(causes) or "no watermark applies to the node"
        if own:
            self._context.events.emit(node.ref, "CongestionEnded", f"removed the taint {TAINT.key}: {why}")
        else:
            self._context.events.emit(
                node.ref, "Congested", f"added the taint {TAINT.key}: {why}", is_warning=True
            )

    async def _set_condition(self, domain: Domain, area: Area | None, state: Congestion) -> None:
        """Write the condition when its reason changes. Its message keeps the figures of that moment."""
        old = _condition_of(domain)
        if area is None:
            reason = "NoWatermark"
            message = "the domain has no valid watermark"
        elif state.is_congested:
            reason = "AboveWatermark"
            message = explain(area, state)
        else:
            reason = "LoadUnknown" if state.utilisation is None else "WithinWatermark"
            message = explain(area, state)
        if old.get("reason", "NoWatermark") == reason:
            return
        new = condition(domain, CONDITION, reason, message, is_true=state.is_congested)
        ref = domain_ledger(self._context, domain.name)
        deadline_s = time.monotonic() + PATIENCE_S
        await self._context.ledgers.edit(
            ref, lambda ledger: ledger.set_condition(new, time.time()), deadline_s
        )
        if state.is_congested:
            self._context.events.emit(domain.ref, "Congested", message, is_warning=True)
        elif old.get("status") == "True":
            self._context.events.emit(domain.ref, "CongestionEnded", message)
