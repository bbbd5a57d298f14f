"""Warn when a write puts a quota or a domain below its use, or keeps live pods from being replaced.

Such a write is allowed, and running pods stay. The warnings need no write, so a dry run has them too.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial

from netqos.cluster.admission.mutation import ANY
from netqos.cluster.admission.pods import needed_grant
from netqos.cluster.ledgers.ledger import Ledger, add_up
from netqos.cluster.model.keys import DEFAULT_PROJECT
from netqos.cluster.model.kinds import (
    Domain,
    ProjectSpec,
    Quota,
    QuotaSpec,
    parse_domain,
    parse_project,
    parse_quota,
)
from netqos.cluster.model.owners import operator_of
from netqos.cluster.model.records import Pod
from netqos.cluster.model.resources import DOMAINS, PROJECTS, QUOTAS, Ref
from netqos.cluster.model.review import UPDATE, Review
from netqos.cluster.placement.room import capacity_of, counted_bps
from netqos.cluster.quota.charges import group_of
from netqos.cluster.quota.payers import Payer, payers_in, payers_of
from netqos.cluster.quota.project_quotas import members, missing_limits, quotas_of
from netqos.cluster.quota.restarts import Overrun, operators_pods, overruns, stranded
from netqos.cluster.state.context import Context
from netqos.cluster.state.view import View
from netqos.model.levels import Direction, Level
from netqos.model.quantities import format_bandwidth
from netqos.model.texts import format_value

MAX_NAMED = 3

_PodTest = Callable[[Pod], bool]


def reduction_warnings(review: Review, context: Context) -> Iterator[str]:
    """Yield the warnings for a review of any of the controller's own kinds."""
    is_update = review.operation == UPDATE
    if review.is_for(QUOTAS):
        yield from _quota_warnings(parse_quota(review.old), parse_quota(review.new), context)
        yield from _new_key_warnings(parse_quota(review.old), parse_quota(review.new), context)
    elif review.is_for(DOMAINS):
        yield from _domain_warnings(parse_domain(review.old), parse_domain(review.new), context.view)
    elif review.is_for(PROJECTS) and (new := parse_project(review.new).spec):
        old = parse_project(review.old).spec if is_update else None
        for cause, is_stopped in (*_lacking_grants(old, new), *_new_demands(old, new, context.view)):
            yield from _stop_warning(review.name, cause, is_stopped, context)
        if old != new:
            yield from _binding_warnings(review, context)
            yield from _restart_warnings(review, context)


def _lowered(old: Mapping[str, int], new: Mapping[str, int]) -> dict[str, int]:
    """Return the bounds that are lower than before, or new."""
    return {key: most for key, most in sorted(new.items()) if key not in old or most < old[key]}


def _quota_warnings(old: Quota, new: Quota, context: Context) -> Iterator[str]:
    if new.spec is None:
        return
    lowered = _lowered(old.spec.hard if old.spec and old.spec.scope == new.spec.scope else {}, new.spec.hard)
    if not lowered:
        return
    view = context.view
    options = context.options
    # A shared quota has one ledger. With scope Project, each project has its own.
    ledgers: dict[str, Ledger] = {"": Ledger(old.status)}
    if new.spec.scope == "Project":
        bound = (
            listed_project
            for listed_project in view.projects.values()
            if listed_project.spec and new.name in listed_project.spec.grants.quotas
        )
        ledgers = {bound_project.name: Ledger(bound_project.status) for bound_project in bound}
    payers: defaultdict[str, list[Payer]] = defaultdict(list)
    for payer in payers_of(view, new.name, options.exempt_namespaces):
        payers[payer.project if new.spec.scope == "Project" else ""].append(payer)
    for project, ledger in sorted(ledgers.items()):
        for key, warning in _below_use(lowered, payers[project], ledger, context, project=project).items():
            yield warning
            yield from _not_replaced(
                f"spec.hard.{key}: {format_bandwidth(lowered[key])} leaves no room to restart",
                Counter(payer.operator for payer in payers[project] if payer.operator and payer.amounts[key]),
            )
    projects = {payer.project for listed in payers.values() for payer in listed if payer.operator}
    yield from _earlier_default_warnings(new.name, new.spec, projects, context)


def _binding_warnings(review: Review, context: Context) -> Iterator[str]:
    """Warn of each quota that a project newly binds, and that is then below its use."""
    view = context.view
    project = parse_project(review.new)
    old = quotas_of(context, parse_project(review.old))
    new = quotas_of(context, project)
    were_bound = {(quota.name, quota.group) for quota in old.bound} if old else set()
    for quota in new.bound if new else ():
        if (quota.name, quota.group) in were_bound:
            continue
        payers = [
            payer
            for namespace in _namespaces(project.name, context)
            for payer in payers_in(view, namespace, project, quota.name)
        ]
        if not quota.is_per_project:
            stored = payers_of(view, quota.name, context.options.exempt_namespaces)
            payers += [payer for payer in stored if payer.project != project.name]
        sole_user = project.name if quota.is_per_project else ""
        warnings = _below_use(quota.spec.hard, payers, quota.ledger.watched(), context, project=sole_user)
        yield from (f"NetworkQuota {quota.name}: {warning}" for warning in warnings.values())


def _below_use(
    hard: Mapping[str, int], payers: Sequence[Payer], ledger: Ledger, context: Context, *, project: str
) -> dict[str, str]:
    """Return a warning for each key of a quota that is below its use. `project` is empty for a shared quota."""
    used = add_up(payer.amounts for payer in payers) + ledger.elsewhere(context.options.cluster_name)
    user = f"that NetworkProject {project} uses" if project else "in use"
    warnings = {}
    for key, most in sorted(hard.items()):
        if used[key] > most:
            largest = _first({payer.ref: payer.amounts[key] for payer in payers}, format_bandwidth)
            warnings[key] = (
                f"spec.hard.{key}: {format_bandwidth(most)} is below the {format_bandwidth(used[key])} {user}; "
                f"running pods stay, but nothing may grow{largest}"
            )
    return warnings


def _earlier_default_warnings(
    name: str, spec: QuotaSpec, projects: set[str], context: Context
) -> Iterator[str]:
    """Warn if a lowered quota holds the operators' pods of a project, but not at its present defaults."""
    for project, namespaces in sorted(members(context).items()):
        if project in projects and (old := quotas_of(context, context.view.projects.get(project))):
            bound = tuple(
                replace(quota, spec=spec)
                for quota in old.bound
                if (quota.name, quota.spec.scope) == (name, spec.scope)
            )
            pods = operators_pods(context.view, namespaces)
            for overrun in overruns(context, namespaces, pods, old=old, new=replace(old, bound=bound)):
                if overrun.is_conditional:
                    yield from _overrun_warning(overrun)


def _restart_warnings(review: Review, context: Context) -> Iterator[str]:
    old = quotas_of(context, parse_project(review.old)) if review.old else None
    new = quotas_of(context, parse_project(review.new))
    if new is None or not new.bound:
        return
    namespaces = _namespaces(review.name, context)
    pods = operators_pods(context.view, namespaces)
    if old:
        cause = "spec.defaults no longer gives a required limit or group to"
        yield from _not_replaced(cause, stranded(pods, old=old, new=new))
    for overrun in overruns(context, namespaces, pods, old=old, new=new):
        yield from _overrun_warning(overrun)


def _overrun_warning(overrun: Overrun) -> Iterator[str]:
    cause = (
        f"NetworkQuota {overrun.quota} allows {format_bandwidth(overrun.allowed_bps)} of {overrun.key}, "
        f"but would need {format_bandwidth(overrun.needed_bps)} to restart"
    )
    if overrun.is_conditional:
        yield (
            f"{cause} {_pods(overrun.pods.total())}, if the limits below the project's default came from an "
            f"earlier default{_first(overrun.pods, _pods)}"
        )
    else:
        yield from _not_replaced(cause, overrun.pods)


def _domain_warnings(old: Domain, new: Domain, view: View) -> Iterator[str]:
    if new.spec is None:
        return
    # Another selector can add nodes, which has the effect of lowering every bound.
    before = old.spec if old.spec and old.spec.node_selector == new.spec.node_selector else None
    nodes = view.nodes_of(new)
    most_nodes = new.spec.max_nodes
    was_nodes = None if before is None else before.max_nodes
    if most_nodes is not None and most_nodes < len(nodes) and (was_nodes is None or most_nodes < was_nodes):
        yield (
            f"spec.maxNodes: {most_nodes} is below the domain's node count of {len(nodes)}; "
            "its nodes stay, but none may be added"
        )
    lowered = _lowered(capacity_of(old) if before else {}, capacity_of(new))
    for direction in (candidate for candidate in Direction if candidate.pod_word in lowered):
        claims: Counter[Ref] = Counter()
        for node in nodes:
            total_bps = view.total_bps(node)
            for pod in view.pods_by_node.get(node.name):
                claims[_top_ref(view, pod)] += counted_bps(pod.claim, direction, total_bps)
        most = lowered[direction.pod_word]
        if claims.total() > most:
            yield (
                f"spec.capacity.{direction.pod_word}: {format_bandwidth(most)} is below the "
                f"{format_bandwidth(claims.total())} in use; running pods stay, but no further claim fits"
                f"{_first(claims, format_bandwidth)}"
            )


def _stop_warning(project: str, cause: str, is_stopped: _PodTest, context: Context) -> Iterator[str]:
    """Name the workloads of a project whose pods would not be replaced."""
    view = context.view
    users = Counter(
        _top_ref(view, pod)
        for namespace in _namespaces(project, context)
        for pod in view.pods_by_namespace.get(namespace)
        if not pod.is_terminating and not pod.is_static and is_stopped(pod)
    )
    return _not_replaced(cause, users)


def _namespaces(project: str, context: Context) -> list[str]:
    """Return the namespaces of a project, which may not exist yet."""
    return [
        namespace.name
        for namespace in context.view.namespaces.values()
        if project == (DEFAULT_PROJECT if namespace.project is None else namespace.project)
        and namespace.name not in context.options.exempt_namespaces
    ]


def _not_replaced(cause: str, users: Counter[Ref]) -> Iterator[str]:
    if users:
        yield (
            f"{cause} {_pods(users.total())}; "
            f"running pods stay, but their replacements can be refused{_first(users, _pods)}"
        )


def _lacking_grants(old: ProjectSpec | None, new: ProjectSpec) -> Iterator[tuple[str, _PodTest]]:
    """Describe each lost grant, with the test for a pod that needs it. Without a project, everything is granted."""

    def has_level(level: Level, pod: Pod) -> bool:
        claim = pod.claim.with_defaults(new.defaults)
        return level in claim.levels(Direction.TX) or any(
            level is rule_level for _, rule_level in claim.rule_levels
        )

    def tolerates(grant: str, pod: Pod) -> bool:
        needed = {needed_grant(toleration) for toleration in pod.constraints.tolerations} - {
            None,
            *new.grants.tolerations,
        }
        return bool(needed) if grant == ANY else grant in needed

    def is_in_group(group: str, pod: Pod) -> bool:
        return group_of(pod.claim, new.defaults) == group

    lost = f"is {'withdrawn' if old else 'not granted'}, but used by"
    for level in Level:
        if level not in new.grants.levels and (old is None or level in old.grants.levels):
            yield f"spec.grants.levels: {level.name.lower()} {lost}", partial(has_level, level)
    if ANY not in new.grants.tolerations:
        for grant in sorted({*old.grants.tolerations} - {*new.grants.tolerations}) if old else [ANY]:
            name = format_value(grant) if old else "a toleration of protected nodes"
            yield f"spec.grants.tolerations: {name} {lost}", partial(tolerates, grant)
    if old and new.grants.groups:  # without any group, a pod's choice is not checked
        for group in sorted({*old.grants.groups} - {*new.grants.groups}):
            yield f"spec.grants.groups: {group} {lost}", partial(is_in_group, group)


def _new_demands(old: ProjectSpec | None, new: ProjectSpec, view: View) -> Iterator[tuple[str, _PodTest]]:
    """Describe each annotation that a project begins to require, with the test for a pod that lacks it."""
    if new.grants.groups and not (old and old.grants.groups):
        yield (
            "spec.grants.groups: none of them is chosen by",
            lambda pod: group_of(pod.claim, new.defaults) not in new.grants.groups,
        )
    for name in sorted(_quota_names(new) - _quota_names(old)):
        if (quota := view.quotas.get(name)) and quota.spec:
            cause = f"spec.grants: NetworkQuota {name} requires a limit that is missing on"
            yield cause, partial(_lacks_limit, new, name, quota.spec.hard)


def _new_key_warnings(old: Quota, new: Quota, context: Context) -> Iterator[str]:
    added = {*(new.spec.hard if new.spec else ())} - {*(old.spec.hard if old.spec else ())}
    for project in context.view.projects.values() if added else ():
        if project.spec and new.name in _quota_names(project.spec):
            cause = f"spec.hard requires a limit that is missing in NetworkProject {project.name} on"
            yield from _stop_warning(
                project.name, cause, partial(_lacks_limit, project.spec, new.name, added), context
            )


def _quota_names(project: ProjectSpec | None) -> set[str]:
    return {*project.grants.quotas, *project.grants.groups} if project else set()


def _lacks_limit(project: ProjectSpec, quota: str, keys: Collection[str], pod: Pod) -> bool:
    claim = pod.claim.with_defaults(project.defaults)
    return quota in (*project.grants.quotas, claim.group) and bool(missing_limits(claim, keys))


def _top_ref(view: View, pod: Pod) -> Ref:
    top = view.top_owner(pod) or pod
    return operator_of(top) or top.ref


def _pods(number: int) -> str:
    return "1 pod" if number == 1 else f"{number} pods"


def _first(amounts: Mapping[Ref, int], format_amount: Callable[[int], str]) -> str:
    """Name the largest users after a colon, or return an empty string if this cluster has none."""
    ranked = sorted((ref for ref in amounts if amounts[ref]), key=lambda ref: (-amounts[ref], str(ref)))
    named = ", ".join(f"{ref} ({format_amount(amounts[ref])})" for ref in ranked[:MAX_NAMED])
    more = f" and {len(ranked) - MAX_NAMED} more" if len(ranked) > MAX_NAMED else ""
    return f": {named}{more}" if ranked else ""
