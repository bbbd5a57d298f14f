"""Predict whether operators' pods still fit a project's quotas when they restart after an edit.

A pod whose owner is of an undeclared kind is charged by itself, so its replacement needs room like any new pod. Say
that three such pods have the default of 100M in a quota of 300M. Raising the default to 150M changes no charge, but
their replacements need 450M.
"""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from operator import eq, le

from netqos.cluster.ledgers.ledger import add_up
from netqos.cluster.model.claims import Claim
from netqos.cluster.model.kinds import Defaults
from netqos.cluster.model.owners import operator_of
from netqos.cluster.model.resources import Ref
from netqos.cluster.quota.charges import Charge, charge_of, share
from netqos.cluster.quota.owner_tree import OwnerTree
from netqos.cluster.quota.project_quotas import ProjectQuotas
from netqos.cluster.state.context import Context
from netqos.cluster.state.view import View
from netqos.model.levels import PerDirection

OperatorsPods = Counter[tuple[Ref, Claim]]
"""The number of pods by owner and claim."""

_LimitTest = Callable[[int, int], bool]
"""Takes a pod's limit and the default, and returns whether the webhook is assumed to have added the limit."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Overrun:
    """A key of a quota that is too low for the restarts. `pods` counts the affected pods by owner."""

    quota: str
    key: str
    needed_bps: int
    allowed_bps: int
    pods: Counter[Ref]
    is_conditional: bool
    """Whether it assumes that the limits below the default came from an earlier default."""


def operators_pods(view: View, namespaces: Sequence[str]) -> OperatorsPods:
    """Count the operators' pods in these namespaces, without computing any charge."""
    return Counter(
        (owner, pod.claim)
        for namespace in namespaces
        for pod in view.pods_by_namespace.get(namespace)
        if view.top_owner(pod) is None and (owner := operator_of(pod))
    )


def stranded(pods: OperatorsPods, *, old: ProjectQuotas, new: ProjectQuotas) -> Counter[Ref]:
    """Count the pods by owner to which only the old defaults give a required limit or group."""
    return _by_owner(
        pods,
        lambda claim: (
            new.check_claim(_as_submitted(claim, old.defaults).with_defaults(new.defaults), None)
            and not new.check_claim(claim.with_defaults(old.defaults), None)
        ),
    )


def overruns(
    context: Context,
    namespaces: Sequence[str],
    pods: OperatorsPods,
    *,
    old: ProjectQuotas | None,
    new: ProjectQuotas,
) -> Iterator[Overrun]:
    """Yield the overruns that an edit causes or worsens. Only the project's own `namespaces` are counted."""
    if not pods:
        return
    old_defaults = old.defaults if old else Defaults()
    were_bound = {quota.name: quota for quota in old.bound} if old else {}
    present: Charge = Counter()
    rest: Charge = Counter()
    for namespace in namespaces:
        present.update(OwnerTree(context.view, namespace, old_defaults, time.time()).total())
        tree = OwnerTree(context.view, namespace, new.defaults, time.time())
        rest.update(add_up(tree.charge(top) for top in tree.tops() if not operator_of(top)))
    likely = _Restarts(pods, old=old_defaults, new=new.defaults, is_default=eq)
    possible = _Restarts(pods, old=old_defaults, new=new.defaults, is_default=le)
    possible_before = _Restarts(pods, old=old_defaults, new=old_defaults, is_default=le)

    for quota in new.bound:
        ledger = quota.ledger.watched()
        was = were_bound.get(quota.name)
        before = share(present, was.group) if was else Counter()
        others = (
            ledger.elsewhere(context.options.cluster_name)
            if quota.is_per_project
            else ledger.counted() - before
        )
        for key, allowed_bps in sorted(quota.spec.hard.items()):
            entry = (quota.group, key)
            fixed_bps = others[key] + rest[entry]
            if fixed_bps + likely.bps(entry) > allowed_bps:
                restarts, is_worse = likely, rest[entry] + likely.bps(entry) > before[key]
            else:
                is_lowered = was is None or allowed_bps < was.spec.hard.get(key, math.inf)
                restarts, is_worse = possible, is_lowered or possible.bps(entry) > possible_before.bps(entry)
            if is_worse and (needed_bps := fixed_bps + restarts.bps(entry)) > allowed_bps:
                yield Overrun(
                    quota=quota.name,
                    key=key,
                    needed_bps=needed_bps,
                    allowed_bps=allowed_bps,
                    pods=restarts.owners(entry),
                    is_conditional=restarts is possible,
                )


class _Restarts:
    """The charges of the pods' replacements under the `new` defaults. An entry is a group and a quota's key."""

    def __init__(self, pods: OperatorsPods, *, old: Defaults, new: Defaults, is_default: _LimitTest) -> None:
        self._pods = pods
        self._charges = {
            claim: charge_of(_as_submitted(claim, old, is_default).with_defaults(new), new)
            for claim in {claim for _, claim in pods}
        }

    def bps(self, entry: tuple[str, str]) -> int:
        return sum(self._charges[claim][entry] * number for (_, claim), number in self._pods.items())

    def owners(self, entry: tuple[str, str]) -> Counter[Ref]:
        return _by_owner(self._pods, lambda claim: self._charges[claim][entry])


def _by_owner(pods: OperatorsPods, is_affected: Callable[[Claim], object]) -> Counter[Ref]:
    return add_up(Counter({owner: number}) for (owner, claim), number in pods.items() if is_affected(claim))


def _as_submitted(claim: Claim, defaults: Defaults, is_default: _LimitTest = eq) -> Claim:
    """Unset each value that matches its default. A pod does not record which values the webhook added."""
    limit_bps = claim.limit_bps
    is_own_tx = not (defaults.egress and limit_bps.tx and is_default(limit_bps.tx, defaults.egress))
    is_own_rx = not (defaults.ingress and limit_bps.rx and is_default(limit_bps.rx, defaults.ingress))
    return replace(
        claim,
        sets_level=claim.sets_level and claim.level is not defaults.level,
        sets_limit=PerDirection(tx=claim.sets_limit.tx and is_own_tx, rx=claim.sets_limit.rx and is_own_rx),
        limit_bps=PerDirection(tx=limit_bps.tx if is_own_tx else 0, rx=limit_bps.rx if is_own_rx else 0),
        group="" if claim.group == defaults.group else claim.group,
    )
