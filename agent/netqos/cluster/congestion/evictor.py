"""Evict pods through the Eviction API, within the limits on how often that may happen. No pod is ever deleted."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from netqos.cluster.api.client import ApiError, Query
from netqos.cluster.congestion.areas import Area
from netqos.cluster.congestion.history import History, Move
from netqos.cluster.congestion.victims import Candidate, Situation, is_tainted, plan_relief
from netqos.cluster.congestion.watermarks import Congestion, explain
from netqos.cluster.model.documents import sequence, text
from netqos.cluster.model.records import Pod
from netqos.cluster.model.resources import PODS, Ref
from netqos.cluster.state.context import Context
from netqos.model.quantities import format_bandwidth, rounded

_RETRY_S = 30.0
_STARTUP_S = 60.0
"""The time that a replacement gets to start, before a report is trusted to include its traffic."""
_MAX_NAMED = 5


def _refusal(problem: ApiError) -> str:
    if problem.code in {404, 409}:
        return "has been replaced"
    if any(
        text(cause, "reason") == "DisruptionBudget" for cause in sequence(problem.status, "details", "causes")
    ):
        return "is protected by its disruption budget"
    return f"cannot be evicted: {problem.message.rstrip('.')}"


class Evictor:
    """The evictions of one term of leadership."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._history = History(context)
        self._next_s: dict[Ref, float] = {}

    async def refresh(self, now_s: float) -> None:
        """Bring the history and the pauses up to date. Call this before `relieve`."""
        self._next_s = {ref: at_s for ref, at_s in self._next_s.items() if at_s > now_s}
        await self._history.refresh(now_s)

    async def relieve(self, situation: Situation, area: Area, state: Congestion) -> None:
        """Evict at most one pod from an area that has stayed above its watermark."""
        now_s = situation.now_s
        if state.utilisation is None or not self._may_evict(area, now_s):
            return
        self._next_s[area.ref] = now_s + min(area.watermark.for_s, _RETRY_S)
        inflows = [
            move.inflow
            for move in self._history.moves.values()
            if not self._is_measured(move.inflow.node, move.gone_s + _STARTUP_S)
        ]
        refusals: dict[str, str] = {}
        situation = replace(
            situation, inflows=inflows, paused_owners=self._history.evicted_s, refusals=refusals
        )
        while (relief := plan_relief(situation, area, state.utilisation)).victims:
            first, *later = relief.victims
            # Evicting the first is of no use if a disruption budget keeps one of the others.
            refused = {victim.pod.uid: why for victim in later if (why := await self._try_out(victim.pod))}
            if not refused and (why := await self._evict(first, area, state, now_s)):
                refused = {first.pod.uid: why}
            if not refused:
                for other in situation.areas[first.pod.node]:
                    self._next_s[other.ref] = now_s + other.watermark.for_s
                return
            refusals |= refused
        why = "; ".join(sorted(relief.obstacles[:_MAX_NAMED]))
        self._context.events.emit(area.ref, "NoEviction", f"no pod is evicted: {why}", is_warning=True)

    def _may_evict(self, area: Area, now_s: float) -> bool:
        """Wait for the area's pause, the rate limit, the taint, and reports measured after the last eviction."""
        nodes = (self._context.view.nodes.get(name) for name in area.nodes)
        return (
            area.ref not in self._next_s
            and sum(now_s - at_s < 60 for at_s in self._history.evicted_s.values())
            < self._context.options.max_evictions
            and all(node is None or is_tainted(node) for node in nodes)
            and all(
                self._is_measured(move.source, move.gone_s)
                for move in self._history.moves.values()
                if move.source in area.nodes
            )
        )

    def _is_measured(self, node: str, after_s: float) -> bool:
        report = self._context.view.loads.get(node)
        return report is None or report.renewed_s - report.load.window_s > after_s

    async def _evict(self, candidate: Candidate, area: Area, state: Congestion, now_s: float) -> str:
        """Request one eviction. Return why it was refused, or an empty string to try no other pod."""
        context = self._context
        pod = candidate.pod
        target = candidate.target
        assert target is not None
        why = (
            f"{explain(area, state)}; this {candidate.level.name.lower()} pod uses "
            f"{format_bandwidth(rounded(candidate.rate_bps))}, and Node {target.node} has room for it"
        )
        if not context.options.is_enforcing:
            context.events.emit(pod.ref, "WouldEvict", f"not evicted, because of --mode warn: {why}")
            return ""
        # With the dry run, a pod that its budget protects costs no writes to the Lease.
        if refusal := await self._try_out(pod):
            return refusal
        move = Move(owner_uid=candidate.owner_uid, source=pod.node, inflow=target)
        if not await self._history.record(pod.uid, move, now_s):
            return ""
        # A request that is under way when the Lease is lost still gets its Events.
        return await asyncio.shield(self._request_and_report(pod, area, why))

    async def _request_and_report(self, pod: Pod, area: Area, why: str) -> str:
        context = self._context
        try:
            await self._request(pod)
        except ApiError as problem:
            if problem.code not in {0, 504}:
                self._history.withdraw(pod.uid)
                return _refusal(problem)
            # Without an answer the pod may be gone, so the attempt counts against every limit.
            context.events.emit(pod.ref, "EvictionUnconfirmed", f"{problem.message}: {why}", is_warning=True)
        else:
            context.metrics.evictions.labels("evicted").inc()
            context.events.emit(pod.ref, "Evicted", why, is_warning=True)
            context.events.emit(area.ref, "PodEvicted", f"evicted {pod.ref}: {why}")
        return ""

    async def _try_out(self, pod: Pod) -> str:
        """Return why an eviction would be refused, or an empty string."""
        try:
            await self._request(pod, query={"dryRun": "All"})
        except ApiError as problem:
            if problem.code in {0, 504}:
                raise
            return _refusal(problem)
        return ""

    async def _request(self, pod: Pod, *, query: Query = None) -> None:
        eviction = {
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": pod.name, "namespace": pod.namespace},
            "deleteOptions": {"preconditions": {"uid": pod.uid}},
        }
        try:
            await self._context.home.create(
                PODS.path(pod.name, pod.namespace, "eviction"), eviction, query=query
            )
        except ApiError as problem:
            self._context.metrics.evictions.labels("blocked" if problem.code == 429 else "failed").inc()
            raise
