"""Find the quotas that bind a project, and the ledger in which each of them counts."""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping
from dataclasses import dataclass

from netqos.cluster.ledgers.ledger import Amounts
from netqos.cluster.ledgers.writer import LedgerRef
from netqos.cluster.model.claims import Claim
from netqos.cluster.model.keys import GROUP_ANNOTATION
from netqos.cluster.model.kinds import Defaults, Project, QuotaSpec
from netqos.cluster.model.resources import PROJECTS, QUOTAS
from netqos.cluster.model.review import unchecked
from netqos.cluster.quota.charges import ALL, Charge, group_of, share
from netqos.cluster.quota.owner_tree import OwnerTree
from netqos.cluster.state.context import Context
from netqos.model.levels import Direction


@dataclass(frozen=True, slots=True, kw_only=True)
class BoundQuota:
    """A quota as it binds one project."""

    name: str
    spec: QuotaSpec
    group: str
    """The application group that is charged, or `ALL`."""
    ledger: LedgerRef

    @property
    def is_per_project(self) -> bool:
        """Whether the quota has scope Project, and so is charged in the project's ledger instead of its own."""
        return self.ledger.resource == PROJECTS

    @property
    def title(self) -> str:
        """The quota's name in a refusal."""
        place = f" in {self.ledger}" if self.is_per_project else ""
        return f'NetworkQuota "{self.name}"{place}'


@dataclass(frozen=True, slots=True, kw_only=True)
class ProjectQuotas:
    """The quotas of one project: first those in its own ledger, then the shared ones by name."""

    project: str
    defaults: Defaults
    groups: tuple[str, ...]
    bound: tuple[BoundQuota, ...]
    unusable: Mapping[str, tuple[str, str]]
    """The application group and the problem of each quota that is missing or invalid."""

    def bound_for(self, groups: Collection[str]) -> list[BoundQuota]:
        """Return the quotas that pods of these application groups are charged to."""
        return [quota for quota in self.bound if quota.group == ALL or quota.group in groups]

    def check_usable(self, growth: Charge) -> str | None:
        """Refuse growth that a missing or invalid quota would have to judge."""
        for name, (group, problem) in self.unusable.items():
            if share(growth, group):
                return unchecked(
                    f'NetworkProject "{self.project}" is bound to NetworkQuota "{name}", which {problem}, '
                    "so nothing may grow; ask an administrator to correct the quota or the project"
                )
        return None

    def check_claim(self, claim: Claim, old: Claim | None) -> str | None:
        """Refuse a claim that names no granted group or escapes a limit, unless the old claim did the same."""
        group = group_of(claim, self.defaults)
        is_new_group = old is None or group != group_of(old, self.defaults)
        if self.groups and group not in self.groups and is_new_group:
            given = f'"{group}"' if group else "not set"
            return (
                f'NetworkProject "{self.project}" requires an application group, but the pod annotation '
                f"{GROUP_ANNOTATION} is {given}; set it to one of {', '.join(self.groups)}"
            )
        for name, word in sorted(self._unclaimed(claim) - (self._unclaimed(old) if old else set())):
            cause = ""
            if (name, word) in self.limits_needed_by_selector(claim):
                cause = f', and the selector "{claim.batch_selector}" of policy.batchPods puts it in l2'
            return (
                f'NetworkQuota "{name}" limits {word}, but the pod has no {word} limit{cause}; set the pod annotation '
                f"koordinator.sh/{word}-bandwidth to a rate such as 50M (0 and percentages do not count)"
            )
        return None

    def limits_needed_by_selector(self, claim: Claim) -> set[tuple[str, str]]:
        """Return each quota and direction in which a claim lacks a limit only because it matches `policy.batchPods`."""
        if claim.unmatched_level is None:
            return set()
        return self._unclaimed(claim) - self._unclaimed(claim.without_match().with_defaults(self.defaults))

    def _unclaimed(self, claim: Claim) -> set[tuple[str, str]]:
        return {
            (quota.name, direction.pod_word)
            for quota in self.bound_for({group_of(claim, self.defaults)})
            for direction in missing_limits(claim, quota.spec.hard)
        }


def missing_limits(claim: Claim, hard: Collection[str]) -> set[Direction]:
    """Return the directions in which these keys of a quota require a limit that the claim lacks."""
    return {
        direction
        for direction in Direction
        for prefix in ("", *(f"{level.name.lower()}." for level in claim.levels(direction)))
        if not claim.limit_bps[direction] and f"{prefix}{direction.pod_word}" in hard
    }


def project_ledger(context: Context, name: str) -> LedgerRef:
    """Return the place of a project's ledger."""
    return LedgerRef(resource=PROJECTS, name=name, client=context.hub, store=context.view.projects)


def quota_ledger(context: Context, name: str) -> LedgerRef:
    """Return the place of a shared quota's ledger."""
    return LedgerRef(resource=QUOTAS, name=name, client=context.hub, store=context.view.quotas)


def quotas_of(context: Context, project: Project | None) -> ProjectQuotas | None:
    """Return a project's quotas; None for a missing or invalid project."""
    if project is None or project.spec is None:
        return None
    grants = project.spec.grants
    bound: list[BoundQuota] = []
    unusable: dict[str, tuple[str, str]] = {}
    for name in sorted({*grants.quotas, *grants.groups}):
        group = ALL if name in grants.quotas else name
        quota = context.view.quotas.get(name)
        if quota is None or quota.spec is None:
            unusable[name] = (group, f"is invalid ({quota.error})" if quota else "does not exist")
        elif quota.spec.scope == "Shared":
            bound.append(
                BoundQuota(name=name, spec=quota.spec, group=group, ledger=quota_ledger(context, name))
            )
        elif group == ALL:
            ref = project_ledger(context, project.name)
            bound.append(BoundQuota(name=name, spec=quota.spec, group=group, ledger=ref))
        else:
            unusable[name] = (group, "has scope Project, while an application group needs scope Shared")
    return ProjectQuotas(
        project=project.name,
        defaults=project.spec.defaults,
        groups=grants.groups,
        bound=tuple(sorted(bound, key=lambda quota: not quota.is_per_project)),
        unusable=unusable,
    )


def members(context: Context) -> dict[str, list[str]]:
    """Return the namespaces of each project. Exempt namespaces belong to none."""
    namespaces = defaultdict(list)
    for namespace in context.view.namespaces.values():
        project = context.view.project_name(namespace.name)
        if project is not None and namespace.name not in context.options.exempt_namespaces:
            namespaces[project].append(namespace.name)
    return dict(namespaces)


def _payers(context: Context, ref: LedgerRef) -> list[tuple[str, Defaults, str]]:
    """Return the namespaces that a ledger counts, each with its defaults and the application group."""
    payers = []
    for name, namespaces in members(context).items():
        quotas = quotas_of(context, context.view.projects.get(name))
        for group in {quota.group for quota in quotas.bound if quota.ledger == ref} if quotas else ():
            assert quotas is not None
            payers += [(namespace, quotas.defaults, group) for namespace in namespaces]
    return payers


def count_ledger(context: Context, ref: LedgerRef) -> Amounts:
    """Count this cluster's usage for one ledger."""
    used: Amounts = Counter()
    for namespace, defaults, group in _payers(context, ref):
        used.update(share(OwnerTree(context.view, namespace, defaults, time.time()).total(), group))
    return used
