"""The leader's loop that recomputes the usage, conditions and metrics of projects and quotas."""

from __future__ import annotations

import functools
import math
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

from netqos.cluster.api.store import Store, Trigger
from netqos.cluster.ledgers.ledger import Amounts, Ledger, add_up, excess
from netqos.cluster.ledgers.writer import LedgerRef
from netqos.cluster.model.records import Node
from netqos.cluster.model.resources import DAEMON_SETS, HPAS, NAMESPACES, PODS, PROJECTS, QUOTAS, Resource
from netqos.cluster.quota.charges import ALL, Charge, share
from netqos.cluster.quota.ledger_resync import PERIOD_S, RETRY_S, LedgerResync, set_conditions
from netqos.cluster.quota.names import settle_name
from netqos.cluster.quota.owner_tree import OwnerTree
from netqos.cluster.quota.project_quotas import (
    ProjectQuotas,
    members,
    project_ledger,
    quota_ledger,
    quotas_of,
)
from netqos.cluster.quota.reports import CHECK_S, note_mode, note_time
from netqos.cluster.quota.unread_kinds import HeldUsage, charge_of_children, note_never_listed
from netqos.cluster.state.context import Context
from netqos.cluster.state.skipping import skipping


class Census:
    """Each project's usage in the current view. Only the namespaces that changed are counted again."""

    def __init__(self, context: Context, stack: ExitStack) -> None:
        """Follow the view until `stack` closes."""
        self._context = context
        view = context.view
        self._usage: dict[str, Charge] = {}
        self._children: dict[str, Charge] = {}
        self._members: dict[str, list[str]] | None = None
        self.is_cleared = True
        self._ends_s: dict[str, float] = {}
        for store in (
            view.workload_index.by_uid,
            view.pods,
            view.autoscalers,
            view.limit_ranges,
            view.revisions,
        ):
            stack.callback(store.subscribe(self._member_changed))
        stack.callback(view.nodes.subscribe(self._node_changed))
        stack.callback(view.namespaces.subscribe(self._namespace_changed))
        stack.callback(view.projects.subscribe(self._project_changed))
        stack.callback(view.placements.subscribe(lambda _old, _new: self.clear()))

    def of(self, project: str) -> Charge:
        """Return the usage of a project in this cluster."""
        view = self._context.view
        record = view.projects.get(project)
        defaults = record.spec.defaults if record and record.spec else None
        for namespace in self._namespaces(project):
            if namespace not in self._usage:
                self._usage[namespace] = Counter()
                with skipping(self._context, NAMESPACES.ref(namespace), "quotas"):
                    tree = OwnerTree(view, namespace, defaults, time.time())
                    self._usage[namespace] = tree.total()
                    self._children[namespace] = charge_of_children(view, tree)
                    self._ends_s[namespace] = tree.next_change_s()
        return add_up(self._usage[namespace] for namespace in self._namespaces(project))

    def of_never_listed(self, project: str) -> Charge:
        """Return the part of a project's usage whose owners are of never-listed kinds. Call `of` first."""
        return add_up(self._children.get(namespace, Counter()) for namespace in self._namespaces(project))

    def count_all(self) -> None:
        """Count every namespace that is not counted yet."""
        for project in self._context.view.projects.values():
            self.of(project.name)
        self.is_cleared = False

    def expire(self, now_s: float) -> None:
        """Count those namespaces again in which a pod's `deletionTimestamp` has passed."""
        for namespace in [name for name, end_s in self._ends_s.items() if end_s <= now_s]:
            del self._ends_s[namespace]
            self._usage.pop(namespace, None)

    def next_change_s(self) -> float:
        """Return the time at which `expire` will next have work."""
        return min(self._ends_s.values(), default=math.inf)

    def clear(self) -> None:
        """Count everything again at the next use."""
        self.is_cleared = True
        self._usage.clear()
        self._children.clear()
        self._ends_s.clear()
        self._members = None

    def _namespaces(self, project: str) -> list[str]:
        if self._members is None:
            self._members = members(self._context)
        return self._members.get(project, [])

    def _member_changed(self, old: Any, new: Any) -> None:
        self._usage.pop((new or old).namespace, None)

    def _node_changed(self, old: Node | None, new: Node | None) -> None:
        if old is None or new is None or (old.labels, old.taints) != (new.labels, new.taints):
            for daemon_set in self._context.view.workloads[DAEMON_SETS].values():
                self._usage.pop(daemon_set.namespace, None)

    def _namespace_changed(self, old: Any, new: Any) -> None:
        self._members = None
        self._usage.pop((new or old).name, None)

    def _project_changed(self, old: Any, new: Any) -> None:
        if old is None or new is None or old.spec != new.spec:
            self.clear()


class QuotaResync:
    """Recomputes the ledgers of all projects and quotas."""

    def __init__(self, context: Context, stack: ExitStack) -> None:
        self._context = context
        view = context.view
        counted = {*view.workloads, PODS, HPAS, PROJECTS}
        stores = {resource: store for resource, store in view.stores().items() if resource in counted}
        self.stores: list[Store[Any]] = [
            *(store for resource, store in stores.items() if not resource.is_declared),
            view.quotas,
            view.namespaces,
            view.nodes,
            view.limit_ranges,
            view.revisions,
        ]
        """The stores without which nothing can be counted. Those of declared kinds are not among them."""
        self._never_listed: list[Resource] = []
        self._held = HeldUsage()
        self.census = Census(context, stack)
        self._resync = LedgerResync(context, stores, (PROJECTS, QUOTAS), stack)
        self._quotas: dict[str, ProjectQuotas] | None = None
        stack.callback(view.projects.subscribe(self._spec_changed))
        stack.callback(view.quotas.subscribe(self._spec_changed))

    async def run_once(self) -> float:
        """Write the ledgers that differ from the view. Return the seconds until the next resync at the latest."""
        context, view = self._context, self._context.view
        self.census.expire(time.time())
        if (never_listed := [view.served(kind) for kind in view.kinds_never_listed()]) != self._never_listed:
            self._never_listed, self._held = never_listed, HeldUsage()
            self.census.clear()
        if self.census.is_cleared:
            start_s = time.monotonic()
            self.census.count_all()
            context.metrics.resync_seconds.set(time.monotonic() - start_s)
        edits: dict[LedgerRef, Callable[[Ledger], None]] = {}
        for project in view.projects.values():
            edits[project_ledger(context, project.name)] = functools.partial(self._edit_project, project.name)
        for quota in view.quotas.values():
            edits[quota_ledger(context, quota.name)] = functools.partial(self._edit_quota, quota.name)
        self._publish()
        next_s = min(await self._resync.store(edits), max(0.0, self.census.next_change_s() - time.time()))
        return min(next_s, RETRY_S) if self._never_listed else next_s

    def _usage(self, ref: LedgerRef, ledger: Ledger, payers: list[tuple[str, str]]) -> Amounts:
        """Return this cluster's usage in a ledger that counts these projects, each for one application group."""
        counted = add_up(share(self.census.of(project), group) for project, group in payers)
        if not self._never_listed:
            return counted
        children = add_up(share(self.census.of_never_listed(project), group) for project, group in payers)
        stored = self._resync.stored_usage(ledger)
        usage = self._held.complete(ref, stored=stored, counted=counted, children=children)
        if ref.resource == QUOTAS:
            # A project that is bound during the outage has the kinds' usage only in its own ledger.
            usage |= add_up(self._project_usage(project) for project, group in payers if group == ALL)
        return usage

    def _project_usage(self, project: str) -> Amounts:
        ref = project_ledger(self._context, project)
        return self._usage(ref, ref.watched(), [(project, ALL)])

    def _edit_project(self, name: str, ledger: Ledger) -> None:
        project = self._context.view.projects.get(name)
        if project is None:
            return
        if settle_name(self._context, ledger):
            note_never_listed(self._context, ledger)
            self._resync.recount(
                ledger, self._usage(project_ledger(self._context, name), ledger, [(name, ALL)])
            )
        quotas = self._all_quotas().get(name)
        excesses = [
            f'NetworkQuota "{binding.name}" {overrun}'
            for binding in (quotas.bound if quotas else ())
            if binding.ledger.resource == PROJECTS
            for overrun in excess(binding.spec.hard, ledger.counted())
        ]
        unusable = (
            [f'NetworkQuota "{quota}" {why}' for quota, (_, why) in quotas.unusable.items()] if quotas else []
        )
        set_conditions(ledger, project, excesses, "; ".join(unusable))

    def _edit_quota(self, name: str, ledger: Ledger) -> None:
        quota = self._context.view.quotas.get(name)
        if quota is None:
            return
        has_name = settle_name(self._context, ledger)
        excesses: list[str] = []
        if quota.spec is not None:
            bindings = [
                (project, binding)
                for project, quotas in sorted(self._all_quotas().items())
                for binding in quotas.bound
                if binding.name == name
            ]
            is_shared = quota.spec.scope == "Shared"
            if has_name and is_shared:
                payers = [(project, binding.group) for project, binding in bindings]
                self._resync.recount(ledger, self._usage(quota_ledger(self._context, name), ledger, payers))
            elif has_name:
                # With scope Project the ledgers are in the projects, and the quota shows the fullest one.
                shown: Amounts = Counter()
                for project, _ in bindings:
                    shown |= self._project_usage(project)
                self._resync.recount(ledger, shown)
            if is_shared:
                excesses = excess(quota.spec.hard, ledger.counted())
            else:
                for _, binding in bindings:
                    used = binding.ledger.watched().counted()
                    excesses += [f"{binding.ledger} {overrun}" for overrun in excess(quota.spec.hard, used)]
        set_conditions(ledger, quota, excesses)
        if has_name and quota.spec is not None:
            self._note_report(ledger)

    def _note_report(self, ledger: Ledger) -> None:
        context, cluster = self._context, self._context.options.cluster_name
        note_mode(ledger, cluster, context.view.placement.mode)
        # A cluster by itself writes nothing while it is idle.
        is_member = context.hub is not context.home or len(ledger.used) > 1
        if is_member and all(store.is_fresh for store in self.stores):
            note_time(ledger, cluster, time.time())

    def _publish(self) -> None:
        metrics = self._context.metrics
        clear_metrics(self._context)
        refs = {
            (binding.name, project if binding.ledger.resource == PROJECTS else ""): binding
            for project, quotas in self._all_quotas().items()
            for binding in quotas.bound
        }
        for (quota, project), binding in refs.items():
            used = binding.ledger.watched().total()
            for resource, hard in binding.spec.hard.items():
                metrics.quota_used.labels(quota, project, resource).set(used[resource])
                metrics.quota_hard.labels(quota, project, resource).set(hard)

    def _all_quotas(self) -> dict[str, ProjectQuotas]:
        if self._quotas is None:
            resolved = (quotas_of(self._context, project) for project in self._context.view.projects.values())
            self._quotas = {quotas.project: quotas for quotas in resolved if quotas is not None}
        return self._quotas

    def _spec_changed(self, old: Any, new: Any) -> None:
        if old is None or new is None or (old.spec, old.error) != (new.spec, new.error):
            self._quotas = None


def clear_metrics(context: Context) -> None:
    """Remove the series of all quotas, so that a deleted quota or a former leader reports none."""
    context.metrics.quota_used.clear()
    context.metrics.quota_hard.clear()


async def run(context: Context) -> None:
    """Resync after changes, at most once a second, and from scratch every five minutes."""
    with ExitStack() as stack:
        stack.callback(clear_metrics, context)
        resync = QuotaResync(context, stack)
        trigger = stack.enter_context(
            Trigger(*resync.stores, context.view.workload_index.by_uid, context.view.placements)
        )
        cleared_s = time.monotonic()
        while True:
            if time.monotonic() - cleared_s >= PERIOD_S:
                resync.census.clear()
                cleared_s = time.monotonic()
            is_ready = all(store.is_synced for store in resync.stores)
            await trigger.wait(max_s=min(await resync.run_once(), CHECK_S) if is_ready else 1.0, min_s=1.0)
