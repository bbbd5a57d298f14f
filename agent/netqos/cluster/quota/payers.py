"""List the workloads and bare pods that are charged to a quota, for messages to its users."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator
from dataclasses import dataclass

from netqos.cluster.ledgers.ledger import Amounts
from netqos.cluster.model.kinds import Project
from netqos.cluster.model.owners import operator_of
from netqos.cluster.model.resources import Ref
from netqos.cluster.quota.charges import ALL, share
from netqos.cluster.quota.owner_tree import OwnerTree
from netqos.cluster.state.view import View


@dataclass(frozen=True, slots=True, kw_only=True)
class Payer:
    """A top owner, and its charge in bits per second by resource."""

    ref: Ref
    project: str
    amounts: Amounts
    operator: Ref | None
    """The owner of an undeclared kind that would replace this pod."""


def payers_of(view: View, quota: str, exempt: Collection[str]) -> Iterator[Payer]:
    """Yield the top owners with a charge in the projects that name a quota, outside the exempt namespaces."""
    for namespace in view.namespaces.values():
        project = None if namespace.name in exempt else view.project_of(namespace.name)
        if project is not None:
            yield from payers_in(view, namespace.name, project, quota)


def payers_in(view: View, namespace: str, project: Project, quota: str) -> Iterator[Payer]:
    """Yield the top owners that one namespace adds to a quota as a member of `project`, which need not be stored."""
    if project.spec is None:
        return
    grants = project.spec.grants
    if quota not in {*grants.quotas, *grants.groups}:
        return
    tree = OwnerTree(view, namespace, project.spec.defaults, time.time())
    for top in tree.tops():
        if amounts := share(tree.charge(top), ALL if quota in grants.quotas else quota):
            yield Payer(ref=top.ref, project=project.name, amounts=amounts, operator=operator_of(top))
