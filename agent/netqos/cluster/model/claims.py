"""A pod's claim: its level, limits and minimums, computed by the agent's own code so that the two cannot disagree."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field, replace
from functools import lru_cache

from netqos.cluster.model.documents import dig, mapping, text
from netqos.cluster.model.keys import GROUP_ANNOTATION
from netqos.cluster.model.kinds import Defaults
from netqos.engine.pods.batch import is_exempt
from netqos.engine.pods.level import BATCH_PODS, KUBERNETES_CLASS
from netqos.engine.pods.namespace_policy import allowed_levels
from netqos.engine.pods.resolve import PodContext, ResolvedPod, resolve_pod
from netqos.koordinator.annotations import (
    CNI_ANNOTATIONS,
    NET_QOS_CLASS,
    QOS_CLASS,
    LimitCandidate,
    parse_annotations,
)
from netqos.kube.pods import parse_pod
from netqos.model.composed import LastGood
from netqos.model.inputs import NO_LIMITS, Percent, PodFacts
from netqos.model.levels import Direction, Level, PerDirection
from netqos.settings.values import Settings

NOTHING = PerDirection(tx=0, rx=0)

_MAX_CACHED_LENGTH = 2048
_NO_LAST_GOOD = LastGood()


@dataclass(frozen=True, slots=True, kw_only=True)
class Claim:
    """The bandwidth that a pod or template asks for, in bits per second. A limit of 0 is no claim.

    `sets_level` and `sets_limit` tell whether the pod says anything itself, which keeps a project's default away; a
    percentage and an explicit 0 do so without being a claim. `group` is the chosen application group, or empty.
    `minimum_bps` holds only the minimums that `policy.namespaces` allows, and at most the limit, as on a node.
    `class_minimums` repeats those of rules that have a `qos-class`, and `rule_levels` lists all such classes.
    `is_cni_limit` marks a limit that a node may leave to its CNI. `has_class_level` is set if the Kubernetes QoS
    class chose the level. No quota counts `burst_bytes`. A pod gets its project's default level only if that is
    among the namespace's `allowed_levels`.

    `unmatched_level` is set if `policy.batchPods` chose L2, and is the level that the pod would have without the match.
    `has_class_level` then refers to that level, and `batch_selector` is the text of the selector.
    `is_batch_exempt` is set if an annotation keeps the selectors away.
    With `has_own_level`, the pod got the level that it names, whereas `sets_level` also holds for a refused one.
    """

    level: Level = Level.L1
    limit_bps: PerDirection[int] = NOTHING
    minimum_bps: PerDirection[int] = NOTHING
    class_minimums: tuple[tuple[Direction, Level, int], ...] = ()
    rule_levels: frozenset[tuple[Direction, Level]] = frozenset()
    is_cni_limit: PerDirection[bool] = PerDirection(tx=False, rx=False)  # noqa: RUF009 frozen
    has_class_level: bool = field(default=False, compare=False)
    burst_bytes: PerDirection[int] = field(default=NOTHING, compare=False)
    group: str = ""
    sets_level: bool = False
    sets_limit: PerDirection[bool] = PerDirection(tx=False, rx=False)  # noqa: RUF009 frozen
    host_network: bool = False
    allowed_levels: frozenset[Level] = frozenset(Level)
    unmatched_level: Level | None = None
    batch_selector: str = field(default="", compare=False)
    is_batch_exempt: bool = False
    has_own_level: bool = field(default=False, compare=False)

    def levels(self, direction: Direction) -> set[Level]:
        """Return every level that the pod's traffic can reach. That of a hostNetwork pod can count as the node's."""
        levels = {self.level, Level.L0} if self.host_network else {self.level}
        if self._may_use_rule_levels(direction):
            levels |= {level for rule_direction, level in self.rule_levels if rule_direction is direction}
        return levels

    def minimums_by_level(self, direction: Direction) -> Counter[Level]:
        """Return the most that the pod's minimums can guarantee in each level."""
        whole = Counter({self.level: self.minimum_bps[direction]})
        if not self._may_use_rule_levels(direction):
            return +whole
        split = whole.copy()
        for rule_direction, level, bps in self.class_minimums:
            if rule_direction is direction:
                split[self.level] -= bps
                split[level] += bps
        limit_bps = self.limit_bps[direction]
        if not limit_bps:
            return +split  # without the levels that have nothing left
        # The rules' levels apply only on a node that leaves the limit to the CNI, so take the larger of both cases.
        by_level = {level: max(whole[level], min(split[level], limit_bps)) for level in split}
        return +Counter(by_level)

    def _may_use_rule_levels(self, direction: Direction) -> bool:
        """Return whether a node can apply a rule's `qos-class`, which it does unless it enforces a limit itself."""
        return not self.limit_bps[direction] or self.is_cni_limit[direction]

    def lacking(self, defaults: Defaults) -> Defaults:
        """Return those of a project's defaults on which the pod says nothing, and which its namespace allows.

        A match in `policy.batchPods` wins over a higher default level.
        """
        is_outranked = self.unmatched_level is not None and defaults.level is not Level.L2
        keeps_level = self.sets_level or is_outranked or defaults.level not in self.allowed_levels
        return replace(
            defaults,
            level=None if keeps_level else defaults.level,
            egress=None if self.sets_limit.tx else defaults.egress,
            ingress=None if self.sets_limit.rx else defaults.ingress,
            group=None if self.group else defaults.group,
        )

    def without_match(self) -> Claim:
        """Return the claim that the pod would have if it matched no selector of `policy.batchPods`."""
        if self.unmatched_level is None:
            return self
        return replace(self, level=self.unmatched_level, unmatched_level=None, batch_selector="")

    def with_class_level(self, level: Level) -> Claim:
        """Return the claim of a pod that `has_class_level`, after a change of its Kubernetes QoS class."""
        return (
            replace(self, level=level)
            if self.unmatched_level is None
            else replace(self, unmatched_level=level)
        )

    def with_defaults(self, defaults: Defaults | None) -> Claim:
        """Return the claim that a pod created from this template has once the webhook has added the defaults."""
        if defaults is None:
            return self
        if self.unmatched_level is not None and not defaults.grants_l2:
            return replace(self.without_match(), is_batch_exempt=True).with_defaults(defaults)
        added = self.lacking(defaults)
        limits = PerDirection(tx=added.egress or self.limit_bps.tx, rx=added.ingress or self.limit_bps.rx)
        return replace(
            self,
            level=self.level if added.level is None else added.level,
            limit_bps=limits,
            minimum_bps=_within(self.minimum_bps, limits),
            group=added.group or self.group,
        )


def to_mbps(bps: int) -> int:
    """Convert bits per second to Mbit/s, rounding up."""
    return -(-bps // 1_000_000)


def resolve(document: object, namespace: str, settings: Settings) -> ResolvedPod:
    """Return the agent's verdict on a pod or pod template, for a node whose total is unknown."""
    return _resolve(_facts(document, namespace, settings), settings)


def claim_of(document: object, namespace: str, settings: Settings) -> Claim:
    """Return the claim of a pod or pod template, before its project's defaults. Equal inputs share one value."""
    facts = _facts(document, namespace, settings)
    inputs = _Inputs(facts, text(document, "metadata", "annotations", GROUP_ANNOTATION)[:254], settings)
    is_small = sum(map(len, facts.annotations.values())) <= _MAX_CACHED_LENGTH
    return _claim(inputs) if is_small else _claim.__wrapped__(inputs)


class _Inputs:
    """A cache key: everything that a claim depends on. It keeps `settings` alive, so their id is not reused."""

    def __init__(self, facts: PodFacts, group: str, settings: Settings) -> None:
        self.facts = facts
        self.group = group
        self.settings = settings
        texts = (tuple(facts.labels.items()), tuple(facts.annotations.items()), facts.namespace, group)
        self._key = (*texts, facts.kubernetes_qos, facts.system_critical, facts.host_network, id(settings))

    def __hash__(self) -> int:
        return hash(self._key)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Inputs) and self._key == other._key


@lru_cache(maxsize=2048)
def _claim(inputs: _Inputs) -> Claim:
    facts = inputs.facts
    settings = inputs.settings
    pod = _resolve(facts, settings)
    is_batch = pod.level.source == BATCH_PODS
    unmatched = _resolve(facts, replace(settings, batch_pods=())).level if is_batch else pod.level
    parsed = parse_annotations(
        facts.annotations, {}, subject="", kubernetes_limits=settings.kubernetes.annotations
    )
    # Without a total the agent skips a percentage. On a node it wins, and a later quantity does not apply.
    limits = PerDirection(
        tx=0 if _is_percentage(parsed.limits.tx) else pod.limits.tx.applied.bps or 0,
        rx=0 if _is_percentage(parsed.limits.rx) else pod.limits.rx.applied.bps or 0,
    )
    minimums = pod.rules.map(lambda rules: sum(rule.minimum_bps or 0 for rule in rules))
    return Claim(
        level=pod.level.level,
        limit_bps=limits,
        minimum_bps=_within(minimums, limits),
        class_minimums=tuple(
            (direction, rule.level, rule.minimum_bps)
            for direction in Direction
            for rule in pod.rules[direction]
            if rule.level is not None and rule.minimum_bps
        ),
        rule_levels=frozenset(
            (direction, rule.level)
            for direction in Direction
            for rule in pod.rules[direction]
            if rule.level is not None
        ),
        is_cni_limit=pod.limits.map(
            lambda limit: limit.applied.source.removeprefix("annotation ") in CNI_ANNOTATIONS
        ),
        unmatched_level=unmatched.level if is_batch else None,
        batch_selector=pod.batch_selector if is_batch else "",
        is_batch_exempt=is_exempt(facts),
        has_own_level=pod.level.source.endswith((NET_QOS_CLASS, QOS_CLASS)),
        has_class_level=unmatched.source == KUBERNETES_CLASS,
        burst_bytes=pod.bursts.map(lambda burst: burst.value or 0),
        group=inputs.group,
        sets_level=NET_QOS_CLASS in facts.annotations or QOS_CLASS in facts.labels,
        sets_limit=parsed.limits.map(bool),
        host_network=facts.host_network,
        allowed_levels=allowed_levels(settings, facts.namespace),
    )


def _within(minimums: PerDirection[int], limits: PerDirection[int]) -> PerDirection[int]:
    return PerDirection(
        tx=min(minimums.tx, limits.tx or minimums.tx), rx=min(minimums.rx, limits.rx or minimums.rx)
    )


def _is_percentage(candidates: tuple[LimitCandidate, ...]) -> bool:
    return isinstance(
        next((candidate.amount for candidate in candidates if candidate.amount is not None), None), Percent
    )


def _resolve(facts: PodFacts, settings: Settings) -> ResolvedPod:
    context = PodContext(settings=settings, total_bps=NO_LIMITS, last_good=_NO_LAST_GOOD, overrides={})
    return resolve_pod(facts, context)


def _facts(document: object, namespace: str, settings: Settings) -> PodFacts:
    """Parse with the agent's parser, which needs the identity that a template or a new pod lacks."""
    metadata = mapping(document, "metadata")
    name = text(metadata, "name") or text(metadata, "generateName") or "template"
    complete = {
        "metadata": {**metadata, "uid": "-", "name": name, "namespace": namespace or "default"},
        "spec": dig(document, "spec"),
        "status": {"qosClass": dig(document, "status", "qosClass")},
    }
    parsed = parse_pod(complete, settings.batch_label_keys)
    assert parsed is not None
    assert parsed[1] is not None
    return parsed[1].facts
