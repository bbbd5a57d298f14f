"""Warn when an update lowers a quota or a domain below its use, or withdraws a grant that live pods use.

Such an update is allowed, and running pods stay. The warnings need no write, so a dry run has them too.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping
from functools import partial

from netqos.cluster.admission.mutation import ANY
from netqos.cluster.admission.pods import needed_grant
from netqos.cluster.ledgers.ledger import Ledger, add_up
from netqos.cluster.model.kinds import Domain, ProjectSpec, Quota, parse_domain, parse_project, parse_quota
from netqos.cluster.model.records import Pod
from netqos.cluster.model.resources import DOMAINS, PROJECTS, QUOTAS, Ref
from netqos.cluster.model.review import UPDATE, Review
from netqos.cluster.placement.room import capacity_of, counted_bps
from netqos.cluster.quota.charges import group_of
from netqos.cluster.quota.payers import Payer, payers_of
from netqos.cluster.quota.project_quotas import members
from netqos.cluster.state.context import Context
from netqos.cluster.state.view import View
from netqos.model.levels import Direction, Level
from netqos.model.quantities import format_bandwidth
from netqos.model.texts import format_value

MAX_NAMED = 3


def reduction_warnings(review: Review, context: Context) -> Iterator[str]:
    """Yield the warnings for a review of any of the controller's own kinds."""
    if review.operation != UPDATE:
        return
    if review.is_for(QUOTAS):
        yield from _quota_warnings(parse_quota(review.old), parse_quota(review.new), context)
    elif review.is_for(DOMAINS):
        yield from _domain_warnings(parse_domain(review.old), parse_domain(review.new), context.view)
    elif review.is_for(PROJECTS):
        old, new = parse_project(review.old).spec, parse_project(review.new).spec
        if old is not None and new is not None:
            yield from _grant_warnings(review.name, old, new, context)


def _lowered(old: Mapping[str, int], new: Mapping[str, int]) -> dict[str, int]:
    """Return the bounds that are lower than before, or new."""
    return {key: most for key, most in sorted(new.items()) if key not in old or most < old[key]}


def _quota_warnings(old: Quota, new: Quota, context: Context) -> Iterator[str]:
    if new.spec is None:
        return
    lowered = _lowered(old.spec.hard if old.spec and old.spec.scope == new.spec.scope else {}, new.spec.hard)
    if not lowered:
        return
    view, options = context.view, context.options
    # A shared quota has one ledger. With scope Project, each project has its own.
    ledgers: dict[str, Ledger] = {"": Ledger(old.status)}
    if new.spec.scope == "Project":
        bound = (one for one in view.projects.values() if one.spec and new.name in one.spec.grants.quotas)
        ledgers = {one.name: Ledger(one.status) for one in bound}
    payers: defaultdict[str, list[Payer]] = defaultdict(list)
    for payer in payers_of(view, new.name, options.exempt_namespaces):
        payers[payer.project if new.spec.scope == "Project" else ""].append(payer)
    for project, ledger in sorted(ledgers.items()):
        used = add_up(one.amounts for one in payers[project]) + ledger.elsewhere(options.cluster_name)
        user = f"that NetworkProject {project} uses" if project else "in use"
        for key, most in lowered.items():
            if used[key] > most:
                largest = _first({one.ref: one.amounts[key] for one in payers[project]}, format_bandwidth)
                yield (
                    f"spec.hard.{key}: {format_bandwidth(most)} is below the {format_bandwidth(used[key])} {user}; "
                    f"running pods stay, but nothing may grow{largest}"
                )


def _domain_warnings(old: Domain, new: Domain, view: View) -> Iterator[str]:
    if new.spec is None:
        return
    # Another selector can add nodes, which has the effect of lowering every bound.
    before = old.spec if old.spec and old.spec.node_selector == new.spec.node_selector else None
    nodes, most_nodes = view.nodes_of(new), new.spec.max_nodes
    was_nodes = None if before is None else before.max_nodes
    if most_nodes is not None and most_nodes < len(nodes) and (was_nodes is None or most_nodes < was_nodes):
        yield f"spec.maxNodes: {most_nodes} is below the domain's {len(nodes)} nodes; they stay, but none may be added"
    lowered = _lowered(capacity_of(old) if before else {}, capacity_of(new))
    for direction in (one for one in Direction if one.pod_word in lowered):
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


def _grant_warnings(project: str, old: ProjectSpec, new: ProjectSpec, context: Context) -> Iterator[str]:
    view = context.view
    for field, what, uses in _withdrawn(old, new):
        users = Counter(
            _top_ref(view, pod)
            for namespace in members(context).get(project, ())
            for pod in view.pods_by_namespace.get(namespace)
            if not pod.is_terminating and uses(pod)
        )
        if users:
            yield (
                f"spec.grants.{field}: {what} is withdrawn, but used by {_pods(users.total())}; "
                f"running pods stay, but their replacements are refused{_first(users, _pods)}"
            )


def _withdrawn(old: ProjectSpec, new: ProjectSpec) -> Iterator[tuple[str, str, Callable[[Pod], bool]]]:
    """Yield the field and the name of each withdrawn grant, with the test for a pod that needs it."""

    def has_level(level: Level, pod: Pod) -> bool:
        return pod.claim.level is level or any(level in pod.claim.levels(one) for one in Direction)

    def tolerates(grant: str, pod: Pod) -> bool:
        needed = {needed_grant(one) for one in pod.constraints.tolerations} - {None, *new.grants.tolerations}
        return bool(needed) if grant == ANY else grant in needed

    def is_in_group(group: str, pod: Pod) -> bool:
        return group_of(pod.claim, new.defaults) == group

    for level in (one for one in Level if one in old.grants.levels and one not in new.grants.levels):
        yield "levels", level.name.lower(), partial(has_level, level)
    if ANY not in new.grants.tolerations:
        for grant in sorted({*old.grants.tolerations} - {*new.grants.tolerations}):
            yield "tolerations", format_value(grant), partial(tolerates, grant)
    if new.grants.groups:  # without any group, a pod's choice is not checked
        for group in sorted({*old.grants.groups} - {*new.grants.groups}):
            yield "groups", group, partial(is_in_group, group)


def _top_ref(view: View, pod: Pod) -> Ref:
    return (view.top_owner(pod) or pod).ref


def _pods(number: int) -> str:
    return "1 pod" if number == 1 else f"{number} pods"


def _first(amounts: Mapping[Ref, int], format_amount: Callable[[int], str]) -> str:
    """Name the largest users after a colon, or return an empty string if this cluster has none."""
    ranked = sorted((ref for ref in amounts if amounts[ref]), key=lambda ref: (-amounts[ref], str(ref)))
    named = ", ".join(f"{ref} ({format_amount(amounts[ref])})" for ref in ranked[:MAX_NAMED])
    more = f" and {len(ranked) - MAX_NAMED} more" if len(ranked) > MAX_NAMED else ""
    return f": {named}{more}" if ranked else ""
