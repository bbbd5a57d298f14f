"""Match the measured use with the cluster's workloads, and compute the effect on their quotas. No I/O."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace

from netqos.cli.client import Json
from netqos.cli.kubectl.commands.recommend import bursts
from netqos.cli.kubectl.commands.recommend.suggestion import Suggestion, suggest
from netqos.cli.kubectl.commands.recommend.usage import Owner, Use, combined
from netqos.cluster.model.claims import Claim
from netqos.cluster.model.kinds import ProjectSpec
from netqos.cluster.model.owners import Record
from netqos.cluster.model.records import Pod
from netqos.cluster.quota.charges import ALL, Charge, share
from netqos.cluster.quota.owner_tree import OwnerTree
from netqos.cluster.state.view import View
from netqos.model.levels import Direction, Level, PerDirection
from netqos.settings.values import Settings

Usage = Mapping[Owner, Mapping[Direction, Use]]

_SCHEDULED_JOB = re.compile(r"(.+)-[0-9]{8,}")
"""A CronJob names each Job after itself and the scheduled minute since 1970."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Advice:
    """The result for one workload. `records` is the workload, or its pods if netqos does not know its kind."""

    owner: Owner
    records: list[Record]
    uses: Mapping[Direction, Use]
    limits_bps: Mapping[Direction, int | None]
    suggestions: Mapping[Direction, Suggestion]

    @property
    def mode(self) -> str | None:
        """The mode of the running pods' nodes: `mixed` if they differ, and None if no pod runs."""
        modes = {mode.value for use in self.uses.values() for mode in use.modes}
        return "mixed" if len(modes) > 1 else next(iter(modes), None)

    @property
    def changes(self) -> dict[Direction, int]:
        """The suggested limits that differ from today's."""
        return {
            key: suggestion.bps
            for key, suggestion in self.suggestions.items()
            if suggestion.bps and suggestion.is_change
        }


def advise(view: View, usage: Usage, settings: Settings, *, window_s: int, now_s: float) -> Iterator[Advice]:
    """Yield the advice for each workload that exists and has had a pod within the window."""
    by_namespace = defaultdict(list)
    for owner in usage:
        by_namespace[owner.namespace].append(owner)
    for namespace, measured in sorted(by_namespace.items()):
        tree = _tree(view, namespace, now_s)
        records, tops = _index(tree)
        no_bursts = bursts.obstacle(settings, namespace)
        sources = defaultdict(list)
        for owner in measured:
            if top := tops.get(owner) or tops.get(_cron_job(owner)):
                sources[top].append(usage[owner])
        for top in sorted(sources):
            uses = {
                direction: combined(source[direction] for source in sources[top]) for direction in Direction
            }
            claims = [claim for record in records[top] for claim in _claims(tree, record)]
            limits = {
                direction: max([uses[direction].limit_bps, *(claim.limit_bps[direction] for claim in claims)])
                or None
                for direction in Direction
            }
            suggestions = {
                direction: _suggestion(
                    direction, uses, limits[direction], claims, window_s=window_s, no_bursts=no_bursts
                )
                for direction in Direction
            }
            yield Advice(
                owner=top, records=records[top], uses=uses, limits_bps=limits, suggestions=suggestions
            )


def _suggestion(
    direction: Direction,
    uses: Mapping[Direction, Use],
    limit_bps: int | None,
    claims: Collection[Claim],
    *,
    window_s: int,
    no_bursts: str,
) -> Suggestion:
    """Suggest one direction's limit, and for a service its burst."""
    use = uses[direction]
    opposite = uses[Direction.RX if direction is Direction.TX else Direction.TX]
    is_service = not _is_batch(claims, use)
    suggestion = suggest(use, limit_bps, window_s, keeps_bursts=is_service, opposite=opposite)
    if not is_service:
        return suggestion
    return bursts.with_burst(
        suggestion,
        use,
        current_bytes=min((claim.burst_bytes[direction] for claim in claims), default=0),
        ruled_out=no_bursts,
        is_cni_limit=any(claim.is_cni_limit[direction] for claim in claims),
    )


def _is_batch(claims: Collection[Claim], use: Use) -> bool:
    """Return whether the templates, their rules and the running pods all have level L2."""
    levels = {claim.level for claim in claims} | {level for claim in claims for _, level in claim.rule_levels}
    return use.levels | {level.name for level in levels} == {Level.L2.name}


def freed(view: View, advice: Collection[Advice], exempt: Collection[str], now_s: float) -> list[Json]:
    """Return the bandwidth that the changes free in each quota and project. Growth is negative."""
    totals: dict[tuple[str, str], Counter[str]] = defaultdict(Counter)
    for workload_advice in advice:
        namespace = workload_advice.owner.namespace
        project = _project(view, namespace)
        if project is None or namespace in exempt:
            continue
        tree = _tree(view, namespace, now_s)
        before: Charge = Counter()
        after: Charge = Counter()
        for record in workload_advice.records:
            before += tree.own_charge(record)
            after += tree.own_charge(_changed(record, workload_advice.changes))
        for name in {*project.grants.quotas, *project.grants.groups}:
            if (quota := view.quotas.get(name)) and quota.spec:
                group = ALL if name in project.grants.quotas else name
                holder = "(shared)" if quota.spec.scope == "Shared" else view.project_name(namespace) or ""
                old = share(before, group)
                new = share(after, group)
                totals[name, holder].update({key: old[key] - new[key] for key in quota.spec.hard})
    return [
        {"name": name, "project": holder, "freed_bps": dict(sorted(amounts.items()))}
        for (name, holder), amounts in sorted(totals.items())
    ]


def _project(view: View, namespace: str) -> ProjectSpec | None:
    project = view.project_of(namespace)
    return project.spec if project else None


def _tree(view: View, namespace: str, now_s: float) -> OwnerTree:
    project = _project(view, namespace)
    return OwnerTree(view, namespace, project.defaults if project else None, now_s)


def _index(tree: OwnerTree) -> tuple[dict[Owner, list[Record]], dict[Owner, Owner]]:
    """Return the records of each top owner, and the top owner of every name that a metric can carry."""
    records = defaultdict(list)
    tops = {}
    for record in tree.tops():
        top = _name(record)
        records[top].append(record)
        tops[top] = top
        tops |= {_name(workload): top for workload in tree.workloads_under(record)}
    return records, tops


def _name(record: Record) -> Owner:
    if not isinstance(record, Pod):
        return Owner(record.namespace, record.kind, record.name)
    if record.owner is None or record.owner.kind == "Node":
        return Owner(record.namespace, "Pod", record.name)
    return Owner(record.namespace, record.owner.kind, record.owner.name)


def _cron_job(owner: Owner) -> Owner:
    """Return the CronJob that would have created a Job that no longer exists."""
    scheduled = _SCHEDULED_JOB.fullmatch(owner.name) if owner.kind == "Job" else None
    return Owner(owner.namespace, "CronJob", scheduled[1]) if scheduled else owner


def _claims(tree: OwnerTree, record: Record) -> list[Claim]:
    return [record.claim] if isinstance(record, Pod) else [tree.claim_of(part) for part in record.parts]


def _changed(record: Record, limits_bps: Mapping[Direction, int]) -> Record:
    """Return the record as it would be with these limits."""

    def limited(claim: Claim) -> Claim:
        tx, rx = (limits_bps.get(direction, claim.limit_bps[direction]) for direction in Direction)
        sets_tx, sets_rx = (direction in limits_bps or claim.sets_limit[direction] for direction in Direction)
        return replace(
            claim, limit_bps=PerDirection(tx=tx, rx=rx), sets_limit=PerDirection(tx=sets_tx, rx=sets_rx)
        )

    if isinstance(record, Pod):
        return replace(record, claim=limited(record.claim))
    return replace(record, parts=tuple(replace(part, claim=limited(part.claim)) for part in record.parts))
