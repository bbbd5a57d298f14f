"""The leader's loop that applies NodeSLOs. It never forces: a value set by another manager stays, as a conflict."""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from http import HTTPStatus

import structlog

from netqos.cluster.api.client import ApiError
from netqos.cluster.api.informer import Informer
from netqos.cluster.api.store import Store, Trigger
from netqos.cluster.model.documents import Json, mapping, text
from netqos.cluster.model.kinds import Policy
from netqos.cluster.model.records import Node
from netqos.cluster.model.resources import CONFIG_MAPS, NODE_SLOS, POLICIES
from netqos.cluster.policies.foreign import foreign_conflict
from netqos.cluster.policies.plan import (
    NO_CONTENT,
    Content,
    NodeSlo,
    applied_document,
    content_of,
    is_current,
    is_frozen,
    parse_nodeslo,
    policy_error,
)
from netqos.cluster.policies.status import Obstacle, Tally, status_of, summarize
from netqos.cluster.state.context import Context

KOORDINATOR_CONFIG = "slo-controller-config"

_CONCURRENT_WRITES = 8
_RETRY_S = 15.0
_DISABLED = Obstacle(
    reason="Disabled", message="no NodeSLO is written, because the controller has --nodeslos off"
)
_KOORD_MANAGER = Obstacle(
    reason="KoordinatorManaged",
    message="no NodeSLO is written, because koord-manager writes them; move spec.nodeSLO to a ConfigMap "
    f"{KOORDINATOR_CONFIG} in its namespace, or set --nodeslos on if Koordinator is gone. overcommit and watermark "
    "still apply",
)
_NO_CRD = Obstacle(
    reason="CRDMissing",
    message="no NodeSLO is written, because the CRD is not installed; run kubectl create -k daemonset/crd",
)

_log = structlog.get_logger()


@dataclass(frozen=True, slots=True, kw_only=True)
class _Attempt:
    """A write that need not be repeated for the same inputs: node UID, digest and the NodeSLO's version."""

    inputs: tuple[str, str, str]
    obstacle: Obstacle


async def run(context: Context) -> None:
    """Keep the NodeSLOs and the policies' status current until cancelled."""

    def trusted_namespace(document: Json) -> str | None:
        # Any tenant can create a ConfigMap of this name, so only the system namespaces count.
        namespace = text(document, "metadata", "namespace")
        return namespace if namespace in context.options.exempt_namespaces else None

    selectors = {"fieldSelector": f"metadata.name={KOORDINATOR_CONFIG}"}
    koordinator = Informer(context.home, CONFIG_MAPS, trusted_namespace, selectors=selectors)
    slos = Informer(context.home, NODE_SLOS, parse_nodeslo)
    writer = _Writer(context, slos.store, koordinator.store)
    stores = (context.view.policies, context.view.nodes, slos.store, koordinator.store)
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(koordinator.run(), name="koordinator-config")
        tasks.create_task(slos.run(), name="nodeslos")
        with Trigger(*stores) as trigger:
            while True:
                is_synced = all(store.is_synced for store in stores)
                if is_synced:
                    await writer.reconcile()
                await trigger.wait(max_s=_RETRY_S if is_synced else 1, min_s=1)


class _Writer:
    def __init__(self, context: Context, slos: Store[NodeSlo], koordinator: Store[str]) -> None:
        self._context = context
        self._slos = slos
        self._koordinator = koordinator
        self._attempts: dict[str, _Attempt] = {}
        self._slots = asyncio.Semaphore(_CONCURRENT_WRITES)

    async def reconcile(self) -> None:
        policies = list(self._context.view.policies.values())
        errors = {policy.name: error for policy in policies if (error := policy_error(policy))}
        contents = {policy.name: content_of(policy) for policy in policies}
        barrier = self._barrier()
        tallies: defaultdict[str, Tally] = defaultdict(Tally)
        writes = []
        for node in self._context.view.nodes.values():
            winner = self._count(node, policies, tallies)
            observed = self._slos.get(node.name)
            if barrier or is_frozen(winner, observed, errors):
                continue
            content = contents[winner.name] if winner else NO_CONTENT
            tally = tallies[winner.name if winner else ""]
            if is_current(node, observed, content):
                _count_stored(node, content, observed.spec if observed else {}, tally)
            else:
                writes.append((node, content, tally))
        self._attempts = {
            node.name: self._attempts[node.name] for node, *_ in writes if node.name in self._attempts
        }
        await asyncio.gather(*(self._write(*write) for write in writes))
        for policy in policies:
            tally = tallies[policy.name]
            needs_slo = contents[policy.name] is not NO_CONTENT
            obstacle = (
                _invalid(policy, errors) or (barrier if needs_slo else None) or summarize(tally.failures)
            )
            await self._report(policy, tally, obstacle)

    def _count(self, node: Node, policies: list[Policy], tallies: Mapping[str, Tally]) -> Policy | None:
        """Count a node for every policy that matches it, and return the one that wins."""
        for policy in policies:
            tallies[policy.name].matched += policy.spec is not None and policy.spec.node_selector.matches(
                node.labels
            )
        winner = self._context.view.policy_of(node)
        if winner is not None:
            tallies[winner.name].selected += 1
            if winner.spec is not None and winner.spec.watermark is not None:
                tallies[winner.name].unwatched += not self._has_load(node)
        return winner

    def _has_load(self, node: Node) -> bool:
        report = self._context.view.loads.get(node.name)
        if report is None or not report.is_current(time.time()):
            return False
        return any(
            direction_load.rates_bps and direction_load.total_bps
            for direction_load in (report.load.directions.tx, report.load.directions.rx)
        )

    def _barrier(self) -> Obstacle | None:
        """Return the reason to write no NodeSLO at all, if there is one."""
        mode = self._context.options.nodeslos
        if mode == "off":
            return _DISABLED
        if mode == "auto" and (namespace := min(self._koordinator.values(), default="")):
            return Obstacle(
                reason="KoordinatorManaged",
                message=f"no NodeSLO is written, because Koordinator manages them; move spec.nodeSLO to its ConfigMap "
                f"{namespace}/{KOORDINATOR_CONFIG}. overcommit and watermark still apply",
            )
        if mode == "auto" and any(slo.is_koordinators for slo in self._slos.values()):
            return _KOORD_MANAGER
        return _NO_CRD if self._slos.is_absent else None

    async def _write(self, node: Node, content: Content, tally: Tally) -> None:
        observed = self._slos.get(node.name)
        inputs = (node.uid, content.digest, observed.version if observed else "")
        attempt = self._attempts.get(node.name)
        is_repeat = attempt is not None and attempt.inputs == inputs
        result = attempt.obstacle if attempt and is_repeat else await self._apply(node, content)
        if isinstance(result, Obstacle):
            tally.failures[node.name] = result
            # A success is not remembered: the object may be deleted before the watch has shown it.
            if result.reason == "Conflict":
                self._attempts[node.name] = _Attempt(inputs=inputs, obstacle=result)
        else:
            _count_stored(node, content, mapping(result, "spec"), tally)

    async def _apply(self, node: Node, content: Content) -> Json | Obstacle:
        """Return the NodeSLO as stored, or why it was not written."""
        try:
            async with self._slots:
                document = applied_document(node, self._slos.get(node.name), content)
                return await self._context.home.apply(NODE_SLOS.path(node.name), document)
        except ApiError as problem:
            _log.warning("nodeslo-not-written", node=node.name, policy=content.policy, error=problem.message)
            if problem.code == HTTPStatus.CONFLICT:
                hint = "give the policy the same value, or delete the NodeSLO so that it is written again"
                return Obstacle(reason="Conflict", message=f"{problem.message}; {hint}")
            return Obstacle(reason="WriteFailed", message=problem.message)

    async def _report(self, policy: Policy, tally: Tally, obstacle: Obstacle | None) -> None:
        status = status_of(policy, tally, obstacle, time.time())
        if status == policy.status:
            return
        if obstacle is not None:
            self._context.events.emit(policy.ref, obstacle.reason, obstacle.message, is_warning=True)
        try:
            await self._context.home.patch(
                POLICIES.path(policy.name, subresource="status"), {"status": status}
            )
        except ApiError as problem:
            if problem.code != HTTPStatus.NOT_FOUND:
                _log.warning("status-not-written", policy=policy.name, error=problem.message)


def _count_stored(node: Node, content: Content, stored_spec: Json, tally: Tally) -> None:
    """Count a node whose NodeSLO holds the content: as applied, unless foreign fields contradict the content."""
    if content is NO_CONTENT:
        return
    if message := foreign_conflict(content.spec, stored_spec):
        tally.failures[node.name] = Obstacle(reason="Conflict", message=message)
    else:
        tally.applied += 1


def _invalid(policy: Policy, errors: Mapping[str, str]) -> Obstacle | None:
    error = errors.get(policy.name)
    return Obstacle(reason="Invalid", message=f"{error}; its nodes keep their NodeSLOs") if error else None
