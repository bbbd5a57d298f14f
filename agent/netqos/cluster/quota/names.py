"""Keep each cluster name in the ledgers of projects and quotas to one cluster.

The first cluster to write under a name stores the UID of its kube-system in `status.observed.NAME.clusterUID`, under
the same optimistic lock as its usage. Any other cluster with that name may only add itself to `rejected` beside it.
"""

from __future__ import annotations

from netqos.cluster.ledgers.ledger import HOLDER, Ledger
from netqos.cluster.model.documents import mapping, sequence, text
from netqos.cluster.model.review import unchecked
from netqos.cluster.state.context import Context

REUSED = "ClusterNameReused"
"""The reason of the Event and of the condition."""

_REJECTED = "rejected"


def check_name(context: Context, ledger: Ledger) -> str | None:
    """Return a refusal if this cluster's name belongs to another cluster.

    A new ledger follows the existing ones. Otherwise a latecomer could win it, and lock the first cluster out.
    """
    name = context.options.cluster_name
    uid = _own_uid(context)
    view = context.view
    statuses = (record.status for store in (view.projects, view.quotas) for record in store.values())
    elsewhere = (text(status, "observed", name, HOLDER) for status in statuses)
    holder = ledger.holder(name) or next(filter(None, elsewhere), uid)
    if holder == uid:
        return None
    return (
        f'the cluster name "{name}" belongs to another cluster (kube-system UID {holder}; this cluster has {uid}), '
        f"so growth under quotas is refused here; ask an administrator to {_remedy(name)}"
    )


def take_name(context: Context, ledger: Ledger) -> str | None:
    """Mark the name in a ledger as this cluster's, or return a request's refusal and change nothing."""
    problem = _take_name(context, ledger)
    return problem and unchecked(problem)


def _take_name(context: Context, ledger: Ledger) -> str | None:
    name = context.options.cluster_name
    uid = _own_uid(context)
    refusal = check_name(context, ledger)
    if refusal is None and uid:
        ledger.observed[name] = {**mapping(ledger.observed, name), HOLDER: uid}
    return refusal


def try_claim_cluster_name(context: Context, ledger: Ledger) -> bool:
    """Take the name, or report in the ledger and an Event that it is taken. Return whether this cluster has it."""
    refusal = _take_name(context, ledger)
    if refusal:
        context.report(REUSED, refusal)
    own_name = context.options.cluster_name
    uid = _own_uid(context)
    for name in {*ledger.observed, own_name}:  # also a former name of this cluster
        entry = dict(mapping(ledger.observed, name))
        others = [rejected_uid for rejected_uid in _rejected(ledger, name) if rejected_uid != uid]
        entry.pop(_REJECTED, None)
        if rejected := sorted([*others, uid] if refusal and name == own_name else others):
            entry[_REJECTED] = rejected
        if entry:
            ledger.observed[name] = entry
        else:
            ledger.observed.pop(name, None)
    return refusal is None


def describe_reuse(ledger: Ledger) -> str:
    """Describe the rejected clusters. All leaders write this text, so it depends on the ledger alone."""
    return "; ".join(
        f'the cluster with kube-system UID {uid} reuses the name "{name}", so its usage is not counted and its '
        f"growth is refused ({_remedy(name)})"
        for name in sorted(ledger.observed)
        for uid in _rejected(ledger, name)
    )


def _rejected(ledger: Ledger, name: str) -> list[str]:
    return [str(uid) for uid in sequence(ledger.observed, name, _REJECTED)]


def _own_uid(context: Context) -> str:
    system = context.view.namespaces.get("kube-system")
    return system.uid if system else ""


def _remedy(name: str) -> str:
    return (
        "give it another --cluster-name or, if it replaces the first cluster, "
        f"remove status.observed.{name} from every NetworkProject and NetworkQuota"
    )
