"""Minima of rules are admitted, never taken (contract 1.3).

All leaf, rule and minimum rates of a level stay together at or under half of its guarantee: a leaf within its own rate
sends without asking its parents, so a sum beyond that would break the other levels' guarantees. What is too much is
scaled down by one factor for the level. A pod's minima also stay within its own limit.

What pods have a say in together: unique uids, how many rules a node takes, minima. Always in the order of uids.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from netqos.engine.pods.resolve import NO_RULES, ResolvedPod, Rules
from netqos.model.desired import Band
from netqos.model.health import Finding, warning
from netqos.model.ids import PodUid
from netqos.model.inputs import PodFacts
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.model.quantities import format_bandwidth
from netqos.model.rules import Rule, level_of

MINIMUM_SCALED = "minimum-scaled"
MINIMUM_ABOVE_LIMIT = "minimum-above-limit"


@dataclass(frozen=True, slots=True, kw_only=True)
class Ask:
    """The rules of one pod in one direction."""

    uid: PodUid
    subject: str
    level: Level
    limit_bps: int | None
    rules: tuple[Rule, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Admitted:
    """The rules that changed, by pod, and why."""

    rules: Mapping[PodUid, tuple[Rule, ...]]
    findings: tuple[Finding, ...]


def leaf_rate_bps(level: Level, guarantee_bps: int) -> int:
    """The rate that a leaf of a level has without a minimum (datapath: leaf parameters)."""
    if level is Level.L0:
        return min(max(guarantee_bps // 1024, 64_000), 5_000_000)
    return max(8_000, guarantee_bps // 8192)


def host_rate_bps(guarantee_bps: int) -> int:
    """The rate of the node's own leaf in L0, and of the one for its critical units (contract 8)."""
    return max(guarantee_bps * 2 // 100, 2_000_000)


def admit(asks: Sequence[Ask], bands: PerLevel[Band] | None, direction: Direction) -> Admitted:
    """Scale the minima of one direction. `asks` are all pods of the node; `bands` None: not shaped by level."""
    wanting = [ask for ask in asks if any(rule.minimum_bps for rule in ask.rules)]
    if not wanting:
        return Admitted(rules={}, findings=())
    findings = [_over_limit(ask, direction) for ask in wanting if _is_over_limit(ask)]
    now = [_within_limit(ask) for ask in wanting]
    for level in Level:
        room_bps = 0 if bands is None else _room_bps(asks, level, bands[level].guarantee_bps)
        wanted_bps = sum(_minima_bps(ask, level) for ask in now)
        if wanted_bps > room_bps:
            now = [_scaled(ask, level, room_bps, wanted_bps) for ask in now]
            findings.append(_scaled_down(level, direction, None if bands is None else room_bps, wanted_bps))
    changed = {ask.uid: ask.rules for ask, was in zip(now, wanting, strict=True) if ask.rules != was.rules}
    return Admitted(rules=changed, findings=tuple(findings))


def _room_bps(asks: Sequence[Ask], level: Level, guarantee_bps: int) -> int:
    """Half of the guarantee, less what the leaves of pods and rules have without any minimum."""
    leaves = sum(ask.level is level for ask in asks)
    leaves += sum(_level_of(rule, ask) is level for ask in asks for rule in ask.rules)
    taken_bps = leaves * leaf_rate_bps(level, guarantee_bps)
    if level is Level.L0:
        taken_bps += 2 * host_rate_bps(guarantee_bps)
    return max(0, guarantee_bps // 2 - taken_bps)


def _level_of(rule: Rule, ask: Ask) -> Level:
    return level_of(rule, ask.level, ask.limit_bps)


def _minima_bps(ask: Ask, level: Level | None = None) -> int:
    return sum(rule.minimum_bps or 0 for rule in ask.rules if level in {None, _level_of(rule, ask)})


def _is_over_limit(ask: Ask) -> bool:
    return ask.limit_bps is not None and _minima_bps(ask) > ask.limit_bps


def _within_limit(ask: Ask) -> Ask:
    if ask.limit_bps is None or not _is_over_limit(ask):
        return ask
    return _scaled(ask, ask.level, ask.limit_bps, _minima_bps(ask))


def _scaled(ask: Ask, level: Level, room_bps: int, wanted_bps: int) -> Ask:
    """The minima of one level times room/wanted, rounded down; one that comes to nothing is none."""

    def scale(rule: Rule) -> Rule:
        if rule.minimum_bps is None or _level_of(rule, ask) is not level:
            return rule
        return replace(rule, minimum_bps=rule.minimum_bps * room_bps // wanted_bps or None)

    return replace(ask, rules=tuple(scale(rule) for rule in ask.rules))


def _scaled_down(level: Level, direction: Direction, room_bps: int | None, wanted_bps: int) -> Finding:
    """`room_bps` None: there are no guarantees in this direction."""
    if room_bps is None:
        why = f"{direction.value} is not shaped by level: none is given"
        hint = "minima need network QoS to be on, and a total that is known"
    else:
        share = room_bps * 100 // wanted_bps
        room = format_bandwidth(room_bps)
        why = f"half of the level's guarantee has room for {room}: each has {share}% of what it asks for"
        hint = "lower the minima (bandwidth_min) or raise the level's guarantee"
    asked = f"minima of {format_bandwidth(wanted_bps)} are asked for, and {why}"
    return warning(MINIMUM_SCALED, f"{level.name} {direction.value}", asked, hint=hint)


def _over_limit(ask: Ask, direction: Direction) -> Finding:
    limit_bps = ask.limit_bps or 0
    return warning(
        MINIMUM_ABOVE_LIMIT,
        ask.subject,
        f"{direction.pod_word}: minima of {format_bandwidth(_minima_bps(ask))} are over the pod's own limit "
        f"{format_bandwidth(limit_bps)} and are scaled down to it",
        hint="lower the minima or raise the limit",
    )


MOST_RULES = 4_000
"""Rule classes a node (contract 1.3)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FinalRules:
    """The rules of each pod that has any, as they go into the desired state."""

    by_pod: Mapping[PodUid, Rules]
    findings: tuple[Finding, ...]


def in_order(pods: Sequence[PodFacts]) -> tuple[tuple[PodFacts, ...], tuple[Finding, ...]]:
    """The pods by uid. Of several with one uid the first by name stays."""
    unique: dict[PodUid, PodFacts] = {}
    findings = []
    for facts in sorted(pods, key=_place):
        first = unique.setdefault(facts.uid, facts)
        if first is not facts:
            findings.append(
                warning(
                    "duplicate-uid",
                    facts.subject,
                    f"has the uid {facts.uid} of {first.full_name} and is left out",
                    hint="each pod needs a uid of its own",
                )
            )
    return tuple(unique.values()), tuple(findings)


def final_rules(pods: Sequence[ResolvedPod], bands: PerDirection[PerLevel[Band] | None]) -> FinalRules:
    """The rules within the node's bound, their minima admitted. `pods` are in order."""
    kept, findings = _within_bound([pod for pod in pods if pod.rules != NO_RULES])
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


def _place(facts: PodFacts) -> tuple[str, ...]:
    return (facts.uid, facts.namespace, facts.name, facts.cgroup or "", *facts.addresses)


def _within_bound(pods: Sequence[ResolvedPod]) -> tuple[list[ResolvedPod], list[Finding]]:
    """Pods are served in order; one whose rules do not fit any more has none."""
    kept: list[ResolvedPod] = []
    findings: list[Finding] = []
    count = 0
    for pod in pods:
        own = len(pod.rules.tx) + len(pod.rules.rx)
        if count + own <= MOST_RULES:
            count += own
            kept.append(pod)
        else:
            findings.append(_too_many(pod, own, count))
    return kept, findings


def _asks(pods: Sequence[ResolvedPod], rules: Mapping[PodUid, Rules], direction: Direction) -> Iterator[Ask]:
    for pod in pods:
        own = rules.get(pod.facts.uid, NO_RULES)
        yield Ask(
            uid=pod.facts.uid,
            subject=pod.facts.subject,
            level=pod.level.level,
            limit_bps=pod.limits[direction].applied.bps,
            rules=own[direction],
        )


def _too_many(pod: ResolvedPod, own: int, count: int) -> Finding:
    return warning(
        "too-many-rules",
        pod.facts.subject,
        f"its {own} rules are left out: the node has {count}; allowed: {MOST_RULES} a node",
        hint="join rules, or remove some",
    )
