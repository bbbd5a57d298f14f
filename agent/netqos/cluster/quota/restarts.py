"""Predict whether operators' pods still fit a project's quotas when they restart after an edit of the project.

A pod whose owner is of an undeclared kind is charged by itself, so its replacement needs room like any new pod. Say
that three such pods have the default of 100M in a quota of 300M. Raising the default to 150M changes no charge, but
their replacements need 450M.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from netqos.cluster.ledgers.ledger import add_up
from netqos.cluster.model.claims import Claim
from netqos.cluster.model.kinds import Defaults
from netqos.cluster.model.owners import operator_of
from netqos.cluster.model.records import Pod
from netqos.cluster.model.resources import Ref
from netqos.cluster.quota.charges import Charge, charge_of, share
from netqos.cluster.quota.owner_tree import OwnerTree
from netqos.cluster.quota.project_quotas import ProjectQuotas
from netqos.cluster.state.context import Context
from netqos.model.levels import PerDirection


@dataclass(frozen=True, slots=True, kw_only=True)
class Overrun:
    """A key of a quota that is too low for the restarts. `pods` counts the affected pods by owner."""

    quota: str
    key: str
    needed_bps: int
    allowed_bps: int
    pods: Counter[Ref]


def overruns(
    context: Context, namespaces: Iterable[str], *, old: ProjectQuotas | None, new: ProjectQuotas
) -> Iterator[Overrun]:
    """Yield the overruns that an edit causes or worsens. Only the project's own `namespaces` are counted."""
    old_defaults = old.defaults if old else Defaults()
    were_bound = {quota.name: quota.group for quota in old.bound} if old else {}
    present: Charge = Counter()
    restarted: Charge = Counter()
    alike: Counter[tuple[Ref, Claim]] = Counter()
    for namespace in namespaces:
        present.update(OwnerTree(context.view, namespace, old_defaults, time.time()).total())
        tree = OwnerTree(context.view, namespace, new.defaults, time.time())
        for top in tree.tops():
            if isinstance(top, Pod) and (owner := operator_of(top)):
                alike[owner, top.claim] += 1
            else:
                restarted.update(tree.charge(top))
    charges = {
        claim: charge_of(_as_submitted(claim, old_defaults).with_defaults(new.defaults), new.defaults)
        for claim in {claim for _, claim in alike}
    }
    restarted += add_up(charges[claim] for _, claim in alike.elements())

    for quota in new.bound:
        ledger = quota.ledger.watched()
        before = share(present, were_bound[quota.name]) if quota.name in were_bound else Counter()
        after = share(restarted, quota.group)
        others = (
            ledger.elsewhere(context.options.cluster_name)
            if quota.is_per_project
            else ledger.counted() - before
        )
        for key, allowed_bps in sorted(quota.spec.hard.items()):
            needed_bps = others[key] + after[key]
            if needed_bps > allowed_bps and after[key] > before[key]:
                pods = Counter(owner for owner, claim in alike.elements() if charges[claim][quota.group, key])
                yield Overrun(
                    quota=quota.name, key=key, needed_bps=needed_bps, allowed_bps=allowed_bps, pods=pods
                )


def _as_submitted(claim: Claim, defaults: Defaults) -> Claim:
    """Mark each value that equals its default as unset. A pod does not record which values the webhook added."""
    return replace(
        claim,
        sets_level=claim.sets_level and claim.level is not defaults.level,
        sets_limit=PerDirection(
            tx=claim.sets_limit.tx and claim.limit_bps.tx != defaults.egress,
            rx=claim.sets_limit.rx and claim.limit_bps.rx != defaults.ingress,
        ),
        group="" if claim.group == defaults.group else claim.group,
    )
