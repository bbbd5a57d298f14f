"""Apply the node-wide constraints on pods: unique UIDs, the number of rules, and the budget for rule minimums.

An HTB leaf within its own rate sends without consulting its parents, so oversubscribed leaf rates would break the
other levels' guarantees. The rates of a level's leaves, including minimums, are therefore kept within half of its
guarantee; excess minimums are scaled down by one factor per level. A pod's minimums also stay within its limit, and a
namespace's within half of its shared limit.

Pods are processed in UID order, so the result is deterministic.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from netqos.engine.pods.resolve import NO_RULES, ResolvedPod, Rules
from netqos.model.desired import Band, SharedLimit
from netqos.model.health import Finding, warning
from netqos.model.ids import PodUid
from netqos.model.inputs import PodFacts
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.model.quantities import format_bandwidth
from netqos.model.rules import Rule, level_of

MINIMUM_SCALED = "minimum-scaled"
MINIMUM_ABOVE_LIMIT = "minimum-above-limit"

MAX_RULES = 4_000
"""The maximum number of rule classes on a node."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RuleRequest:
    """The rules of one pod in one direction."""

    uid: PodUid
    subject: str
    level: Level
    limit_bps: int | None
    rules: tuple[Rule, ...]
    shared_limit: SharedLimit | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Admitted:
    """The adjusted rules of each pod whose minimums changed, and the findings."""

    rules: Mapping[PodUid, tuple[Rule, ...]]
    findings: tuple[Finding, ...]


def leaf_rate_bps(level: Level, guarantee_bps: int) -> int:
    """Return the HTB rate of a leaf class without a minimum (docs/datapath.md)."""
    if level is Level.L0:
        return min(max(guarantee_bps // 1024, 64_000), 5_000_000)
    return max(8_000, guarantee_bps // 8192)


def host_rate_bps(guarantee_bps: int) -> int:
    """Return the HTB rate of each of the two L0 leaves for host traffic and for critical services."""
    return max(guarantee_bps * 2 // 100, 2_000_000)


def admit(asks: Sequence[RuleRequest], bands: PerLevel[Band] | None, direction: Direction) -> Admitted:
    """Scale the minimums of one direction to fit. `asks` covers all pods; `bands` is None without levels."""
    with_minimum = [ask for ask in asks if any(rule.minimum_bps for rule in ask.rules)]
    if not with_minimum:
        return Admitted(rules={}, findings=())
    findings = [_over_limit(ask, direction) for ask in with_minimum if _is_over_limit(ask)]
    adjusted = [_within_limit(ask) for ask in with_minimum]
    for limit in dict.fromkeys(ask.shared_limit for ask in adjusted if ask.shared_limit is not None):
        budget_bps = (limit.bps[direction] or 0) // 2
        requested_bps = sum(_minima_bps(ask) for ask in adjusted if ask.shared_limit == limit)
        if 0 < budget_bps < requested_bps:
            adjusted = [
                _scaled(ask, limit.level, budget_bps, requested_bps) if ask.shared_limit == limit else ask
                for ask in adjusted
            ]
            findings.append(_over_shared_limit(limit, direction, budget_bps, requested_bps))
    for level in Level:
        budget_bps = 0 if bands is None else _budget_bps(asks, level, bands[level].guarantee_bps)
        requested_bps = sum(_minima_bps(ask, level) for ask in adjusted)
        if requested_bps > budget_bps:
            adjusted = [_scaled(ask, level, budget_bps, requested_bps) for ask in adjusted]
            findings.append(
                _scaled_down(level, direction, None if bands is None else budget_bps, requested_bps)
            )
    changed = {
        ask.uid: ask.rules
        for ask, original in zip(adjusted, with_minimum, strict=True)
        if ask.rules != original.rules
    }
    return Admitted(rules=changed, findings=tuple(findings))


def _budget_bps(asks: Sequence[RuleRequest], level: Level, guarantee_bps: int) -> int:
    """Return the budget for minimums: half of the guarantee, minus the base rates of all leaves."""
    leaves = sum(ask.level is level for ask in asks)
    leaves += sum(_level_of(rule, ask) is level for ask in asks for rule in ask.rules)
    taken_bps = leaves * leaf_rate_bps(level, guarantee_bps)
    if level is Level.L0:
        taken_bps += 2 * host_rate_bps(guarantee_bps)
    return max(0, guarantee_bps // 2 - taken_bps)


def _level_of(rule: Rule, ask: RuleRequest) -> Level:
    return level_of(rule, ask.level, ask.limit_bps)


def _minima_bps(ask: RuleRequest, level: Level | None = None) -> int:
    return sum(rule.minimum_bps or 0 for rule in ask.rules if level in {None, _level_of(rule, ask)})


def _is_over_limit(ask: RuleRequest) -> bool:
    return ask.limit_bps is not None and _minima_bps(ask) > ask.limit_bps


def _within_limit(ask: RuleRequest) -> RuleRequest:
    if ask.limit_bps is None or not _is_over_limit(ask):
        return ask
    return _scaled(ask, ask.level, ask.limit_bps, _minima_bps(ask))


def _scaled(ask: RuleRequest, level: Level, budget_bps: int, requested_bps: int) -> RuleRequest:
    """Scale one level's minimums by budget / requested, rounding down. A result of 0 removes the minimum."""

    def scale(rule: Rule) -> Rule:
        if rule.minimum_bps is None or _level_of(rule, ask) is not level:
            return rule
        return replace(rule, minimum_bps=rule.minimum_bps * budget_bps // requested_bps or None)

    return replace(ask, rules=tuple(scale(rule) for rule in ask.rules))


def _scaled_down(level: Level, direction: Direction, budget_bps: int | None, requested_bps: int) -> Finding:
    """Build the finding. `budget_bps` is None if the direction has no guarantees."""
    if budget_bps is None:
        reason = f"{direction.value} is not shaped by level, so they are not applied"
        hint = "enable network QoS and set the node's total"
    else:
        share = budget_bps * 100 // requested_bps
        budget = format_bandwidth(budget_bps)
        reason = f"only {budget} fits in half of the level's guarantee: each is scaled to {share}%"
        hint = "lower the minimums (bandwidth_min) or raise the level's guarantee"
    message = f"minimums of {format_bandwidth(requested_bps)} are requested, but {reason}"
    return warning(MINIMUM_SCALED, f"{level.name} {direction.value}", message, hint=hint)


def _over_limit(ask: RuleRequest, direction: Direction) -> Finding:
    limit_bps = ask.limit_bps or 0
    return warning(
        MINIMUM_ABOVE_LIMIT,
        ask.subject,
        f"{direction.pod_word}: minimums of {format_bandwidth(_minima_bps(ask))} are over the pod's own limit "
        f"{format_bandwidth(limit_bps)} and are scaled down to it",
        hint="lower the minimums or raise the limit",
    )


def _over_shared_limit(
    limit: SharedLimit, direction: Direction, budget_bps: int, requested_bps: int
) -> Finding:
    return warning(
        MINIMUM_SCALED,
        f"namespace {limit.namespace} {limit.level.name} {direction.value}",
        f"minimums of {format_bandwidth(requested_bps)} are requested, but only {format_bandwidth(budget_bps)} fits in "
        "half of the shared limit: they are scaled down to that",
        hint="lower the minimums (bandwidth_min) or raise the shared limit",
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class FinalRules:
    """The final rules of each pod that has any."""

    by_pod: Mapping[PodUid, Rules]
    findings: tuple[Finding, ...]


def sort_unique_pods(pods: Sequence[PodFacts]) -> tuple[tuple[PodFacts, ...], tuple[Finding, ...]]:
    """Sort pods by UID. Among pods with the same UID, keep the first by name."""
    unique: dict[PodUid, PodFacts] = {}
    findings = []
    for facts in sorted(pods, key=_sort_key):
        first = unique.setdefault(facts.uid, facts)
        if first is not facts:
            findings.append(
                warning(
                    "duplicate-uid",
                    facts.subject,
                    f"the pod is ignored: its UID {facts.uid} is already used by {first.full_name}",
                    hint="give each pod a unique UID",
                )
            )
    return tuple(unique.values()), tuple(findings)


def final_rules(pods: Sequence[ResolvedPod], bands: PerDirection[PerLevel[Band] | None]) -> FinalRules:
    """Apply the node's rule limit and the budget for minimums. `pods` must be sorted by UID."""
    kept, findings = _within_rule_limit([pod for pod in pods if pod.rules != NO_RULES])
    if not kept:
        return FinalRules(by_pod={}, findings=tuple(findings))
    rules = {pod.facts.uid: pod.rules for pod in kept}
    if not any(_has_minimum(pod.rules) for pod in kept):
        return FinalRules(by_pod=rules, findings=tuple(findings))
    admitted = {}
    for direction in Direction:
        admitted[direction] = admit(list(_asks(pods, rules, direction)), bands[direction], direction)
        findings += admitted[direction].findings
    changed = {
        uid: PerDirection(
            tx=admitted[Direction.TX].rules.get(uid, own.tx), rx=admitted[Direction.RX].rules.get(uid, own.rx)
        )
        for uid, own in rules.items()
    }
    return FinalRules(by_pod=changed, findings=tuple(findings))


def _has_minimum(rules: Rules) -> bool:
    return any(rule.minimum_bps for rule in (*rules.tx, *rules.rx))


def _sort_key(facts: PodFacts) -> tuple[str, ...]:
    return (facts.uid, facts.namespace, facts.name, facts.cgroup or "", *facts.addresses)


def _within_rule_limit(pods: Sequence[ResolvedPod]) -> tuple[list[ResolvedPod], list[Finding]]:
    """Admit pods in order. A pod whose rules do not all fit gets none."""
    kept: list[ResolvedPod] = []
    findings: list[Finding] = []
    count = 0
    for pod in pods:
        own = len(pod.rules.tx) + len(pod.rules.rx)
        if count + own <= MAX_RULES:
            count += own
            kept.append(pod)
        else:
            findings.append(_too_many(pod, own, count))
    return kept, findings


def _asks(
    pods: Sequence[ResolvedPod], rules: Mapping[PodUid, Rules], direction: Direction
) -> Iterator[RuleRequest]:
    for pod in pods:
        own = rules.get(pod.facts.uid, NO_RULES)
        yield RuleRequest(
            uid=pod.facts.uid,
            subject=pod.facts.subject,
            level=pod.level.level,
            limit_bps=pod.limits[direction].applied.bps,
            rules=own[direction],
            shared_limit=pod.shared_limit,
        )


def _too_many(pod: ResolvedPod, own: int, count: int) -> Finding:
    return warning(
        "too-many-rules",
        pod.facts.subject,
        f"its {own} rules are ignored: the node already has {count}; allowed: {MAX_RULES} per node",
        hint="merge rules, or remove some",
    )
