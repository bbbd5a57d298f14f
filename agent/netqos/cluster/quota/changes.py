"""Work out by how much a write raises a project's charge: count the objects around it before and after."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from netqos.cluster.ledgers.ledger import add_up, excess
from netqos.cluster.model.kinds import Defaults
from netqos.cluster.model.owners import Record
from netqos.cluster.model.records import Pod
from netqos.cluster.model.workloads import Autoscaler, Workload
from netqos.cluster.quota.charges import Charge
from netqos.cluster.quota.owner_tree import OwnerTree
from netqos.cluster.quota.pending import PendingPods
from netqos.cluster.quota.project_quotas import ProjectQuotas, count_ledger, members
from netqos.cluster.quota.writes import Refusal, Write
from netqos.cluster.state.context import Context


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """The effect of a write on its project's charge."""

    growth: Charge = field(default_factory=Counter)
    base: Charge = field(default_factory=Counter)
    """The object's own charge before the write."""
    shared: Charge = field(default_factory=Counter)
    """The further growth that a tenant's write would have if it could not use an existing charge."""
    shared_with: str = ""
    """The UID of the top owner that has this existing charge."""
    note: str = ""
    """Explains the charge in a refusal."""

    def unshared(self) -> Change:
        """Return the change of a write that uses no existing charge."""
        return replace(self, growth=self.growth + self.shared, shared=Counter(), shared_with="")


def measure(context: Context, write: Write, quotas: ProjectQuotas, pending: PendingPods) -> Change:
    """Compare the charges before and after the write of a pod or workload, in the current view."""
    old = write.old
    new = write.new
    now_s = time.time()

    def tree(*written: Record, autoscalers: Sequence[Autoscaler] | None = None) -> OwnerTree:
        scaled = None if autoscalers is None else {new.uid: autoscalers}
        return OwnerTree(
            context.view, new.namespace, quotas.defaults, now_s, written=written, autoscalers=scaled
        )

    others: list[Record] = [old] if old else []
    if isinstance(new, Pod):
        current = tree()
        if old is None:
            parent = current.parent_of(new)
            missing = current.missing_pods(parent) if parent else 0
            if not write.is_by_controller and not missing:
                # No controller waits for this pod, so it must not take the place of a rollout's next pod.
                return Change(growth=current.own_charge(new))
            others += pending.beside(new, missing)
        elif new.owner is None and (left := context.view.top_owner(old)) and not write.is_by_controller:
            # The owner replaces a pod that a tenant takes away, unless it adopts the pod before its labels change.
            new = new if left.is_terminating else replace(new, labels={})
    before = tree(*others, autoscalers=write.old_autoscalers)
    after = tree(*others, new, autoscalers=write.new_autoscalers)
    old_tops, new_tops = _affected_tops(new.uid, before, after)
    growth = add_up(map(after.charge, new_tops)) - add_up(map(before.charge, old_tops))
    if isinstance(new, Workload):
        # A shrink ends the allowance for terminating pods, and must pass all the same. In return, a workload
        # can grow into the charge of its terminating pods only while that charge is within the quotas.
        planned = add_up(map(after.planned, new_tops)) - add_up(map(before.planned, old_tops))
        growth = planned if planned - growth and _is_exceeded(context, quotas) else planned & growth
    base = before.own_charge(old) if old else Counter()
    shared = Counter() if write.is_by_controller else after.own_charge(new) - base - growth
    return Change(
        growth=growth,
        base=base,
        shared=shared,
        shared_with=min((top.uid for top in old_tops), default="") if shared else "",
        note=_explain(write, after) if growth else "",
    )


def gains_charge(context: Context, write: Write, quotas: ProjectQuotas) -> bool:
    """Return whether a write gives a charge to an existing top owner that has none, such as one scaled to 0."""
    if write.old is None:
        return False
    before, after = (
        OwnerTree(
            context.view,
            record.namespace,
            quotas.defaults,
            time.time(),
            written=[record],
            autoscalers=None if autoscalers is None else {record.uid: autoscalers},
        )
        for record, autoscalers in ((write.old, write.old_autoscalers), (write.new, write.new_autoscalers))
    )
    is_top = after.top_of(write.new) is write.new
    return is_top and not before.planned(write.old) and bool(after.planned(write.new))


def measure_defaults(context: Context, old: Defaults, quotas: ProjectQuotas) -> Change:
    """Charge a project for new defaults, which change the claim of every template that relies on them."""
    # A changed grant of L2 moves batch pods between levels, but a change of grants is never refused.
    old = replace(old, grants_l2=quotas.defaults.grants_l2)
    base: Charge = Counter()
    charge: Charge = Counter()
    for namespace in members(context).get(quotas.project, ()) if old != quotas.defaults else ():
        before, after = (
            OwnerTree(context.view, namespace, defaults, time.time()) for defaults in (old, quotas.defaults)
        )
        for top in before.tops():
            if isinstance(top, Workload) and not top.is_stopped and not top.is_terminating:
                _check_next_pod(top, before, after, quotas)
        base.update(before.total())
        charge.update(after.total())
    note = "the defaults apply to every template that sets no value of its own"
    return Change(growth=charge - base, base=base, note=note)


def _check_next_pod(workload: Workload, before: OwnerTree, after: OwnerTree, quotas: ProjectQuotas) -> None:
    for part in workload.parts:
        if refusal := quotas.check_claim(after.claim_of(part), before.claim_of(part)):
            raise Refusal(
                f"{workload.kind} {workload.namespace}/{workload.name} relies on spec.defaults, and would "
                f"get no new pods: {refusal}"
            )


def _affected_tops(uid: str, before: OwnerTree, after: OwnerTree) -> tuple[list[Record], list[Record]]:
    """Return the top owners, in each tree, of an object and of everything that shares a top owner with it in either."""
    tops: tuple[dict[str, Record], dict[str, Record]] = ({}, {})
    waiting = [uid]
    seen = {uid}
    while waiting:
        uid = waiting.pop()
        for tree, tree_tops in zip((before, after), tops, strict=True):
            record = tree.find(uid)
            if record is None or (top := tree.top_of(record)).uid in tree_tops:
                continue
            tree_tops[top.uid] = top
            # An owned pod follows its owner.
            movable = {workload.uid for workload in tree.workloads_under(top)}
            movable |= {pod.uid for pod in tree.pods_under(top) if pod.owner is None}
            waiting += movable - seen
            seen |= movable
    return list(tops[0].values()), list(tops[1].values())


def _is_exceeded(context: Context, quotas: ProjectQuotas) -> bool:
    """Count from the view, because the ledger may not show the result of the previous write yet."""
    cluster = context.options.cluster_name
    return any(
        excess(
            quota.spec.hard, count_ledger(context, quota.ledger) + quota.ledger.watched().elsewhere(cluster)
        )
        for quota in quotas.bound
    )


def _explain(write: Write, after: OwnerTree) -> str:
    new = write.new
    top = after.top_of(new)
    if isinstance(top, Pod):
        return ""
    if top is not new:
        return f"it exceeds the charge of its owner, {top.kind} {top.name}"
    pods = after.most_pods(top)
    causes = {"its autoscaler's maxReplicas": write.new_autoscalers, "a rollout's surge": top.max_surge}
    why = " and ".join(cause for cause, applies in causes.items() if applies) or "all running at once"
    note = f"{top.kind} {top.name} is charged for {pods} {'pod' if pods == 1 else 'pods'}, with {why}"
    if after.planned(top) - after.own_charge(top):
        note += ", and at the higher claim of its old pods until they are gone"
    return note
