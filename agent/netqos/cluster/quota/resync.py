"""The leader's loop that recomputes the usage, conditions and metrics of projects and quotas."""

from __future__ import annotations

import functools
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

from netqos.cluster.api.store import Store, Trigger
from netqos.cluster.ledgers.ledger import Amounts, Ledger, add_up, excess
from netqos.cluster.ledgers.writer import LedgerRef
from netqos.cluster.model.records import Node
from netqos.cluster.model.resources import HPAS, PODS, PROJECTS, QUOTAS
from netqos.cluster.model.workloads import Workload
from netqos.cluster.quota.accounts import ProjectQuotas, members, project_ledger, quota_ledger, quotas_of
from netqos.cluster.quota.charges import ALL, Charge, namespace_usage, share
from netqos.cluster.quota.ledger_resync import PERIOD_S, LedgerResync, set_conditions
from netqos.cluster.quota.names import settle_name
from netqos.cluster.state.context import Context


class Census:
    """Each project's usage in the current view. Only the namespaces that changed are counted again."""

    def __init__(self, context: Context, stack: ExitStack) -> None:
        """Follow the view until `stack` closes."""
        self._context = context
        view = context.view
        self._usage: dict[str, Charge] = {}
        self._members: dict[str, list[str]] | None = None
        self.is_cleared = True
        self._workloads: dict[str, dict[str, Workload]] = defaultdict(dict)
        for workload in view.all_workloads():
            self._workloads[workload.namespace][workload.uid] = workload
        for store in view.workloads.values():
            stack.callback(store.subscribe(self._workload_changed))
        stack.callback(view.pods.subscribe(self._member_changed))
        stack.callback(view.autoscalers.subscribe(self._member_changed))
        stack.callback(view.nodes.subscribe(self._node_changed))
        stack.callback(view.namespaces.subscribe(self._namespace_changed))
        stack.callback(view.projects.subscribe(self._project_changed))

    def of(self, project: str) -> Charge:
        """Return the usage of a project in this cluster."""
        view = self._context.view
        record = view.projects.get(project)
        defaults = record.spec.defaults if record and record.spec else None
        for namespace in self._namespaces(project):
            if namespace not in self._usage:
                workloads = self._workloads.get(namespace, {}).values()
                self._usage[namespace] = namespace_usage(view, namespace, workloads, defaults)
        return add_up(self._usage[namespace] for namespace in self._namespaces(project))

    def count_all(self) -> None:
        """Count every namespace that is not counted yet."""
        for project in self._context.view.projects.values():
            self.of(project.name)
        self.is_cleared = False

    def clear(self) -> None:
        """Count everything again at the next use."""
        self.is_cleared = True
        self._usage.clear()
        self._members = None

    def _namespaces(self, project: str) -> list[str]:
        if self._members is None:
            self._members = members(self._context)
        return self._members.get(project, [])

    def _member_changed(self, old: Any, new: Any) -> None:
        self._usage.pop((new or old).namespace, None)

    def _workload_changed(self, old: Workload | None, new: Workload | None) -> None:
        if old is not None:
            self._workloads[old.namespace].pop(old.uid, None)
        if new is not None:
            self._workloads[new.namespace][new.uid] = new
        self._member_changed(old, new)

    def _node_changed(self, old: Node | None, new: Node | None) -> None:
        if old is None or new is None or (old.labels, old.taints) != (new.labels, new.taints):
            for namespace, workloads in self._workloads.items():
                if namespace in self._usage and any(each.kind == "DaemonSet" for each in workloads.values()):
                    del self._usage[namespace]

    def _namespace_changed(self, old: Any, new: Any) -> None:
        self._members = None
        self._usage.pop((new or old).name, None)
        if new is None and not self._workloads.get(old.name):
            self._workloads.pop(old.name, None)

    def _project_changed(self, old: Any, new: Any) -> None:
        if old is None or new is None or old.spec != new.spec:
            self.clear()


class QuotaResync:
    """Recomputes the ledgers of all projects and quotas."""

    def __init__(self, context: Context, stack: ExitStack) -> None:
        self._context = context
        view = context.view
        counted = {*view.workloads, PODS, HPAS, PROJECTS}
        stores = {
            f"{resource.plural}.{resource.group}".rstrip("."): store
            for resource, store in view.stores().items()
            if resource in counted
        }
        self.stores: list[Store[Any]] = [*stores.values(), view.quotas, view.namespaces, view.nodes]
        self.census = Census(context, stack)
        self._resync = LedgerResync(context, stores, (PROJECTS, QUOTAS), stack)
        self._terms: dict[str, ProjectQuotas] | None = None
        stack.callback(view.projects.subscribe(self._spec_changed))
        stack.callback(view.quotas.subscribe(self._spec_changed))

    async def run_once(self) -> float:
        """Write the ledgers that differ from the view. Return the seconds until the next resync at the latest."""
        context, view = self._context, self._context.view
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
        return await self._resync.store(edits)

    def _edit_project(self, name: str, ledger: Ledger) -> None:
        project = self._context.view.projects.get(name)
        if project is None:
            return
        if settle_name(self._context, ledger):
            self._resync.recount(ledger, share(self.census.of(name), ALL))
        terms = self._all_terms().get(name)
        excesses = [
            f'NetworkQuota "{account.name}" {each}'
            for account in (terms.accounts if terms else ())
            if account.ledger.resource == PROJECTS
            for each in excess(account.spec.hard, ledger.counted())
        ]
        unusable = (
            [f'NetworkQuota "{quota}" {why}' for quota, (_, why) in terms.unusable.items()] if terms else []
        )
        set_conditions(ledger, project, excesses, "; ".join(unusable))

    def _edit_quota(self, name: str, ledger: Ledger) -> None:
        quota = self._context.view.quotas.get(name)
        if quota is None:
            return
        has_name = settle_name(self._context, ledger)
        excesses: list[str] = []
        if quota.spec is not None:
            bound = [
                (project, account)
                for project, terms in sorted(self._all_terms().items())
                for account in terms.accounts
                if account.name == name
            ]
            shares = [share(self.census.of(project), account.group) for project, account in bound]
            is_shared = quota.spec.scope == "Shared"
            if has_name:
                # With scope Project the ledgers are in the projects, and the quota shows the fullest one.
                shown: Amounts = (
                    add_up(shares) if is_shared else functools.reduce(Counter.__or__, shares, Counter())
                )
                self._resync.recount(ledger, shown)
            if is_shared:
                excesses = excess(quota.spec.hard, ledger.counted())
            else:
                for _, account in bound:
                    used = account.ledger.watched().counted()
                    excesses += [f"{account.ledger} {each}" for each in excess(quota.spec.hard, used)]
        set_conditions(ledger, quota, excesses)

    def _publish(self) -> None:
        metrics = self._context.metrics
        clear_metrics(self._context)
        refs = {
            (account.name, project if account.ledger.resource == PROJECTS else ""): account
            for project, terms in self._all_terms().items()
            for account in terms.accounts
        }
        for (quota, project), account in refs.items():
            used = account.ledger.watched().total()
            for resource, hard in account.spec.hard.items():
                metrics.quota_used.labels(quota, project, resource).set(used[resource])
                metrics.quota_hard.labels(quota, project, resource).set(hard)

    def _all_terms(self) -> dict[str, ProjectQuotas]:
        if self._terms is None:
            found = (quotas_of(self._context, project) for project in self._context.view.projects.values())
            self._terms = {terms.project: terms for terms in found if terms is not None}
        return self._terms

    def _spec_changed(self, old: Any, new: Any) -> None:
        if old is None or new is None or (old.spec, old.error) != (new.spec, new.error):
            self._terms = None


def clear_metrics(context: Context) -> None:
    """Remove the series of all quotas, so that a deleted quota or a former leader reports none."""
    context.metrics.quota_used.clear()
    context.metrics.quota_hard.clear()


async def run(context: Context) -> None:
    """Resync after changes, at most once a second, and from scratch every five minutes."""
    with ExitStack() as stack:
        stack.callback(clear_metrics, context)
        resync = QuotaResync(context, stack)
        trigger = stack.enter_context(Trigger(*resync.stores))
        cleared_s = time.monotonic()
        while True:
            if time.monotonic() - cleared_s >= PERIOD_S:
                resync.census.clear()
                cleared_s = time.monotonic()
            is_ready = all(store.is_synced for store in resync.stores)
            await trigger.wait(max_s=await resync.run_once() if is_ready else 1.0, min_s=1.0)
