"""Judge objects that a trusted controller creates for a workload that is already charged."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Callable, Iterator

from netqos.cluster.ledgers.ledger import Amounts, check
from netqos.cluster.model.records import Pod
from netqos.cluster.model.workloads import Workload
from netqos.cluster.quota.accounts import BoundQuota, ProjectQuotas, payers
from netqos.cluster.quota.charges import live_usage, parent_of, planned_usage, share, top_of, usage_of
from netqos.cluster.quota.names import check_name
from netqos.cluster.state.context import Context

_OWNER_LAG_S = 2.0
"""How long to wait for the watch to deliver an owner that its controller has already seen."""

_POD_LAG_S = 0.5
"""The same for a deleted pod or a changed owner. Shorter, because the controller retries a refused pod."""

_POLL_S = 0.02
_ADMITTED_S = 15.0
"""How long an admitted pod that never appears counts as live."""


class Children:
    """Decides which children are free, and keeps free pods within their quotas. Writes nothing."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._view = view = context.view
        self._by_owner = [
            store.index(lambda workload: workload.owner.uid if workload.owner else None)
            for store in view.workloads.values()
        ]
        self._admitted: dict[str, tuple[Pod, float]] = {}
        view.pods.subscribe(self._forget)

    async def is_free(self, child: Pod | Workload, username: str) -> bool:
        """Tell whether a child is covered by its owner's charge. An owner reference alone proves nothing."""
        if child.owner is None or not self._context.options.is_trusted(username):
            return False
        group, owner = child.owner.api_version.rpartition("/")[0], child.owner
        if any(
            kind.resource.group == group and kind.resource.kind in {owner.kind, ""}
            for kind in self._view.kinds
        ):
            await _wait(lambda: self._view.workload(owner.uid) is not None, _OWNER_LAG_S)
        return parent_of(self._view, child) is not None

    async def admit(self, pod: Pod, terms: ProjectQuotas, *, is_dry_run: bool) -> str | None:
        """Pass a free pod that is within its owner's charge, or for which live pods leave room."""
        refusal = self._judge(pod, terms)
        if refusal:
            await asyncio.sleep(_POD_LAG_S)
            refusal = self._judge(pod, terms)
        if refusal is None and not is_dry_run:
            self._admitted[pod.uid] = (pod, time.monotonic() + _ADMITTED_S)
        return refusal

    def _judge(self, pod: Pod, terms: ProjectQuotas) -> str | None:
        now_s = time.monotonic()
        self._admitted = {uid: entry for uid, entry in self._admitted.items() if entry[1] > now_s}
        usage = usage_of(pod.claim, terms.defaults)
        if not usage or self._is_within_owner(pod, terms):
            return None
        cluster = self._context.options.cluster_name
        for account in terms.accounts:
            asked = share(usage, account.group)
            if asked.keys() & account.spec.hard.keys():
                ledger = account.ledger.watched()
                used = self._live(account) + ledger.elsewhere(cluster)
                refusal = check_name(self._context, ledger) or check(
                    {account.title: account.spec.hard}, asked=asked, used=used
                )
                if refusal:
                    return f"the pod exceeds its owner's charge, and {refusal}"
        return terms.check_usable(usage)

    def _is_within_owner(self, pod: Pod, terms: ProjectQuotas) -> bool:
        parent = parent_of(self._view, pod)
        if parent is None:
            return False
        top = top_of(self._view, parent)
        family = set(self._family(top))
        pods = [pod, *(each for uid in family for each in self._view.pods_by_owner.get(uid))]
        pods += [each for each, _ in self._admitted.values() if each.owner and each.owner.uid in family]
        pods = [each for each in pods if each.namespace == pod.namespace]
        return live_usage(pods, terms.defaults) <= planned_usage(self._view, top, terms.defaults)

    def _family(self, workload: Workload) -> Iterator[str]:
        """Yield the UIDs of a top owner and of the workloads below it."""
        yield workload.uid
        for index in self._by_owner:
            for child in index.get(workload.uid):
                if top_of(self._view, child) is not child:
                    yield from self._family(child)

    def _live(self, account: BoundQuota) -> Amounts:
        used: Amounts = Counter()
        for namespace, defaults, group in payers(self._context, account.ledger):
            admitted = (pod for pod, _ in self._admitted.values() if pod.namespace == namespace)
            pods = [*self._view.pods_by_namespace.get(namespace), *admitted]
            used.update(share(live_usage(pods, defaults), group))
        return used

    def _forget(self, _old: Pod | None, new: Pod | None) -> None:
        if new is not None:
            self._admitted.pop(new.uid, None)


async def _wait(is_done: Callable[[], bool], timeout_s: float) -> None:
    end_s = time.monotonic() + timeout_s
    while not is_done() and time.monotonic() < end_s:  # noqa: ASYNC110 rare and short, and several stores change
        await asyncio.sleep(_POLL_S)
