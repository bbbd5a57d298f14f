"""Combine all inputs into the desired state, with findings and an explanation for each pod.

The steps are: the node's policy, totals and bands; the uplinks; each pod on its own; then the resources that pods
share (addresses, minimums, the rule budget). The result does not depend on the order of the pods.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from netqos.engine.node.bands import NO_CLAIMS, Bands, resolve_bands
from netqos.engine.node.baseline import resolve_baseline
from netqos.engine.node.critical import critical_cgroups
from netqos.engine.node.hints import ineffective_auto_findings, unknown_total_findings
from netqos.engine.node.inactive_levels import inactive_levels
from netqos.engine.node.policy import file_amount_locations, merge_policies
from netqos.engine.node.pools import missed_pool_findings, unused_pools_findings
from netqos.engine.node.totals import FILE, Totals, known_speeds, resolve_totals, with_last_speeds
from netqos.engine.node.uplinks import (
    desired_uplinks,
    scale_to_uplinks,
    total_mismatch_findings,
    unused_total_findings,
)
from netqos.engine.pods.addresses import assign_addresses
from netqos.engine.pods.cache import FinishedPod, PodCache
from netqos.engine.pods.cni import blocked_findings
from netqos.engine.pods.resolve import NO_RULES, PodContext
from netqos.engine.pods.rule_budget import final_rules, sort_unique_pods
from netqos.engine.pods.shared_limits import without_levels
from netqos.model.composed import Composition, LastGood
from netqos.model.desired import Band, DesiredDirection, DesiredState
from netqos.model.health import Finding
from netqos.model.ids import PodUid
from netqos.model.inputs import NodeFacts, NodePolicy, Override, PodFacts
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.settings.values import Settings


@dataclass(frozen=True, slots=True, kw_only=True)
class _Node:
    """The node-level results, which do not depend on pods."""

    policy: NodePolicy
    totals: Totals
    bands: Mapping[Direction, Bands]
    findings: tuple[Finding, ...]

    @property
    def is_on(self) -> bool:
        return self.policy.enabled is True

    @property
    def levels(self) -> PerDirection[PerLevel[Band] | None]:
        levels_by_direction = {direction: bands.levels for direction, bands in self.bands.items()}
        return PerDirection(
            tx=levels_by_direction.get(Direction.TX), rx=levels_by_direction.get(Direction.RX)
        )

    @property
    def directions(self) -> PerDirection[DesiredDirection]:
        total_bps = self.totals.bps
        levels = self.levels
        return PerDirection(
            tx=DesiredDirection(total_bps=total_bps.tx, levels=levels.tx),
            rx=DesiredDirection(total_bps=total_bps.rx, levels=levels.rx),
        )


def compose(  # noqa: PLR0913 - one argument per source, plus the saved state
    *,
    settings: Settings,
    slo: NodePolicy | None,
    pods: Sequence[PodFacts],
    overrides: Mapping[PodUid, Override],
    node: NodeFacts,
    last_good: LastGood,
    complete: bool,
    memo: PodCache | None = None,
) -> Composition:
    """Compute the node's desired state.

    `overrides` must contain only unexpired entries, and `slo` is None without a NodeSLO. While `complete` is False,
    the last good values of unlisted pods are kept. The findings in `node` are not copied to the result. `memo` caches
    the results for unchanged pods between calls.
    """
    node = with_last_speeds(node, last_good.speeds)
    node_state = _decide_node(settings, slo, node, last_good, complete=complete)
    uplinks, uplink_findings = desired_uplinks(node, node_state.totals)
    directions = scale_to_uplinks(node_state.directions, uplinks, node)
    totals_bps = node_state.totals.bps
    context = PodContext(
        settings=settings,
        total_bps=totals_bps,
        last_good=last_good,
        overrides=overrides,
        held=node.held,
        has_levels=node_state.is_on,
    )
    ordered, duplicates = sort_unique_pods(pods)
    memo = memo or PodCache()
    resolved = memo.resolve(ordered, context)
    claims = assign_addresses(ordered)
    rules = final_rules(resolved, PerDirection(tx=directions.tx.levels, rx=directions.rx.levels))
    finished = memo.finish(resolved, claims, rules.by_pod)
    state = DesiredState(
        enabled=node_state.is_on,
        complete=complete,
        uplinks=uplinks,
        directions=directions,
        pods=tuple(pod.desired for pod in finished),
        critical_cgroups=critical_cgroups(node, ordered),
        missing_uplinks=tuple(sorted(uplink.name for uplink in node.uplinks if not uplink.present)),
        routing=node.routing,
        tunnels=node.tunnels,
        limits_within_node=settings.limits_within_node,
        host_ingress=settings.host_level,
        pod_network=node.pod_network,
        dscp=settings.dscp,
    )
    next_last_good = _next_last_good(node_state, slo, finished, last_good, complete=complete)
    mismatches = total_mismatch_findings(node_state.directions, directions, uplinks, node_state.totals)
    baseline_bps, baseline_findings = resolve_baseline(settings, node, directions)
    return Composition(
        desired=state,
        total_sources=_sources(node_state, directions),
        baseline_bps=baseline_bps,
        annotation_rejection=node_state.totals.annotation_rejection,
        pods=tuple(pod.view for pod in finished),
        findings=(
            *node_state.findings,
            *uplink_findings,
            *blocked_findings(node.held, ordered),
            *mismatches,
            *baseline_findings,
            *ineffective_auto_findings(uplinks, settings),
            *(without_levels(settings, directions) if complete else ()),
            *duplicates,
            *rules.findings,
        ),
        last_good=replace(next_last_good, speeds=known_speeds(node), node_labels=node.labels),
    )


def _sources(node_state: _Node, directions: PerDirection[DesiredDirection]) -> PerDirection[str]:
    """Return the source of each applied total: the file, if the sum of the uplinks replaced the node's total."""

    def source(direction: Direction) -> str:
        is_node_total = directions[direction].total_bps == node_state.totals.bps[direction]
        return node_state.totals.sources[direction] if is_node_total else FILE

    return PerDirection(tx=source(Direction.TX), rx=source(Direction.RX))


def _decide_node(
    settings: Settings, slo: NodePolicy | None, node: NodeFacts, last_good: LastGood, *, complete: bool
) -> _Node:
    policy = merge_policies(settings, slo, last_on=_last_enabled(last_good))
    places = file_amount_locations(settings, slo)
    totals = resolve_totals(settings=settings, slo=slo, node=node, last_good=last_good.totals)
    bands: dict[Direction, Bands] = {}
    findings = [*totals.findings, *unused_total_findings(node, settings, totals)]
    findings += (*settings.notices, *unused_pools_findings(settings), *inactive_levels(settings, slo, policy))
    findings += missed_pool_findings(settings, node)
    if policy.enabled and complete:  # until then, the Node or the NodeSLO may still bring a total
        findings += unknown_total_findings(settings, node, totals)
    for direction in Direction if policy.enabled else ():
        total_bps = totals.bps[direction]
        if total_bps is None:
            continue
        last = last_good.claims.get(direction, NO_CLAIMS)
        bands[direction] = resolve_bands(policy, direction, total_bps, last, places=places)
        findings += bands[direction].findings
    return _Node(policy=policy, totals=totals, bands=bands, findings=tuple(findings))


def _last_enabled(last_good: LastGood) -> frozenset[Level]:
    """Return the levels whose last good policy is enabled in either direction."""
    claims = [(level, last[level]) for last in last_good.claims.values() for level in Level]
    return frozenset(level for level, claim in claims if claim is not None and claim.enabled)


def _next_last_good(
    node_state: _Node,
    slo: NodePolicy | None,
    finished: Sequence[FinishedPod],
    last: LastGood,
    *,
    complete: bool,
) -> LastGood:
    """Build the new last good values. Those of inactive directions and of pods not listed yet carry over."""
    limits = dict(last.limits) if not complete else {}
    rules = dict(last.rules) if not complete else {}
    extras = dict(last.extras) if not complete else {}
    selectors = dict(last.batch_selectors) if not complete else {}
    for pod in finished:
        uid = pod.desired.uid
        selectors[uid] = pod.resolved.batch_selector
        accepted_rules = pod.resolved.accepted_rules
        limits.pop(uid, None)
        rules.pop(uid, None)
        extras[uid] = pod.resolved.accepted_extras
        if pod.accepted is not None:
            limits[uid] = pod.accepted
        if pod.resolved.facts.namespace and accepted_rules != NO_RULES:
            rules[uid] = accepted_rules
    claims = {direction: bands.last_good for direction, bands in node_state.bands.items()}
    return LastGood(
        limits=limits,
        rules=rules,
        extras={uid: values for uid, values in extras.items() if values},
        batch_selectors={uid: selector for uid, selector in selectors.items() if selector},
        policy=slo,
        claims={**last.claims, **claims},
        totals=node_state.totals.last_good,
    )
