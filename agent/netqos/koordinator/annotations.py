"""Parse a pod's labels and annotations into candidates for its level, limits and rules (docs/annotations.md).

Annotations are untrusted. Each direction is parsed separately, and an invalid value becomes a rejected candidate with
a finding, without affecting the rest of the pod. `netqos.engine.pods` chooses among the candidates and applies
overrides, the namespace policy and last good values.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from itertools import islice

from netqos.errors import Rejected
from netqos.koordinator.pod_findings import MAX_POD_FINDINGS, limit_findings
from netqos.koordinator.rules import ParsedRules, WholePodLimit, parse_rules
from netqos.model.health import Finding, warning
from netqos.model.inputs import Amount, Percent
from netqos.model.levels import DEFAULT_CLASSES, Direction, Level, PerDirection
from netqos.model.quantities import parse_limit
from netqos.model.rules import Rule
from netqos.model.texts import format_value, join_alternatives
from netqos.parsing.issues import Code, path_text, unknown_key
from netqos.parsing.json import REPEATED, load_json
from netqos.parsing.network import parse_level
from netqos.parsing.plain_numbers import plain_number_warning, separator_warning

NETWORK_QOS = "koordinator.sh/networkQOS"
SOURCE = f"annotation {NETWORK_QOS}"

_KEYS = {Direction.TX: ("egressLimit", "egressBpsLimit"), Direction.RX: ("ingressLimit", "ingressBpsLimit")}
"""Each direction's key and its alias; the key wins."""
_KNOWN = frozenset(key.lower() for keys in _KEYS.values() for key in keys)
# Fields of the same Go type that have no meaning on a pod, with the hint for each.
_UNUSED = {
    "egressrequest": "use bandwidth_min in koordinator.sh/qos-config",
    "ingressrequest": "use bandwidth_min in koordinator.sh/qos-config",
    "qosclass": "use koordinator.sh/net-qos-class or the label koordinator.sh/qosClass",
}


NET_QOS_CLASS = "koordinator.sh/net-qos-class"
QOS_CLASS = "koordinator.sh/qosClass"
QOS_CONFIG = "koordinator.sh/qos-config"
BANDWIDTHS = "{domain}/{word}-bandwidth"
CALICO_BANDWIDTHS = PerDirection(
    tx="qos.projectcalico.org/egressBandwidth", rx="qos.projectcalico.org/ingressBandwidth"
)
CALICO_BURSTS = PerDirection(tx="qos.projectcalico.org/egressBurst", rx="qos.projectcalico.org/ingressBurst")
CNI_ANNOTATIONS = frozenset(
    key
    for direction in Direction
    for key in (
        BANDWIDTHS.format(domain="kubernetes.io", word=direction.pod_word),
        CALICO_BANDWIDTHS[direction],
    )
)
"""The annotations that a CNI's own limiter may already enforce."""

PACKET_RATES = PerDirection(
    tx="netqos.koordinator.sh/egress-packet-rate", rx="netqos.koordinator.sh/ingress-packet-rate"
)
BURSTS = PerDirection(tx="netqos.koordinator.sh/egress-burst", rx="netqos.koordinator.sh/ingress-burst")
EXTRA_ANNOTATIONS = (PACKET_RATES.tx, PACKET_RATES.rx, BURSTS.tx, BURSTS.rx)
"""The annotations that `netqos.engine.pods.extras` reads."""

L2_NOT_GRANTED = "controller.netqos.koordinator.sh/l2-not-granted"
"""With any value, `policy.batchPods` skips the pod. The controller sets it, because agents know no projects.

The prefix is a subdomain, because the agents of 0.8.0 warn of every unknown key under netqos.koordinator.sh.
"""

NO_RULES = ParsedRules(rules=PerDirection(tx=(), rx=()), limits=PerDirection(tx=None, rx=None))


@dataclass(frozen=True, slots=True, kw_only=True)
class LimitCandidate:
    """A limit for one direction. `amount` is 0 for unlimited, or None if rejected, with the reason in `finding`.

    An accepted amount has a `finding` if it is probably a mistake. `source` names the input as `explain` shows it,
    and `value` is its text, truncated to a safe length.
    """

    source: str
    value: str
    amount: Amount | None
    finding: Finding | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class LevelCandidate:
    """A level, or None if rejected, with the reason in `finding`. See `LimitCandidate` for the other fields."""

    source: str
    value: str
    level: Level | None
    finding: Finding | None = None


def limit_candidate(
    value: object, *, source: str, subject: str, parse: Callable[[object], Amount]
) -> LimitCandidate:
    """Parse a value into a limit candidate, which is rejected if `parse` raises `Rejected`."""
    try:
        amount = parse(value)
    except Rejected as problem:
        finding = warning(Code.LIMIT.value, subject, f"{source}: {problem.message}", hint=problem.hint)
        return LimitCandidate(source=source, value=display_value(value), amount=None, finding=finding)
    unit_warning = plain_number_warning(value, subject=subject, source=source)
    return LimitCandidate(source=source, value=display_value(value), amount=amount, finding=unit_warning)


def level_candidate(
    value: object, *, source: str, subject: str, parse: Callable[[object], Level]
) -> LevelCandidate:
    """Parse a value into a level candidate, which is rejected if `parse` raises `Rejected`."""
    try:
        return LevelCandidate(source=source, value=display_value(value), level=parse(value))
    except Rejected as problem:
        finding = warning(Code.LEVEL.value, subject, f"{source}: {problem.message}", hint=problem.hint)
        return LevelCandidate(source=source, value=display_value(value), level=None, finding=finding)


def display_value(value: object) -> str:
    """Return a short printable ASCII string unchanged, and any other value quoted and escaped."""
    is_harmless = isinstance(value, str) and len(value) <= 48 and value.isascii() and value.isprintable()
    return str(value) if is_harmless else format_value(value)


@dataclass(frozen=True, slots=True, kw_only=True)
class NetworkQos:
    """The limits in `koordinator.sh/networkQOS` (None if unset), and findings about its other keys."""

    limits: PerDirection[LimitCandidate | None]
    findings: tuple[Finding, ...] = ()


NOTHING = NetworkQos(limits=PerDirection(tx=None, rx=None))


def parse_network_qos(text: object, *, subject: str) -> NetworkQos:
    """Parse `koordinator.sh/networkQOS`. Anything but a JSON object or an empty value rejects both directions.

    Keys are case-insensitive, as in Go's decoder. Null and empty values count as absent. `EgressBpsLimit` and
    `IngressBpsLimit`, from Koordinator's proposal, are aliases.
    """
    if text is None or text == "":
        return NOTHING
    try:
        tree = _object(text)
    except Rejected as problem:
        finding = warning(Code.LIMIT.value, subject, f"{SOURCE}: {problem.message}", hint=problem.hint)
        rejected = LimitCandidate(source=SOURCE, value=format_value(text), amount=None, finding=finding)
        return NetworkQos(limits=PerDirection(tx=rejected, rx=rejected))
    fields = _lower_keys(tree)
    limits = PerDirection(tx=_limit(fields, Direction.TX, subject), rx=_limit(fields, Direction.RX, subject))
    # One more than is shown, so that `limit_findings` notices the excess.
    findings = islice(_key_findings(fields, subject), MAX_POD_FINDINGS + 1)
    return NetworkQos(limits=limits, findings=tuple(findings))


def parse_pod_amount(value: object) -> Amount:
    """Parse a string as a quantity, an integer from 1 to 100 as a percentage of the total, and 0 as unlimited."""
    if not isinstance(value, int) or isinstance(value, bool):
        return parse_limit(value)
    if not 0 <= value <= 100:
        raise Rejected(
            f"{format_value(value)} is not a percentage; allowed: a whole number 1 "
            "to 100 for a percentage of the total, "
            'or a string such as "10M" in bits per second',
            hint="put quotes around a quantity",
        )
    return Percent(value) if value else 0


def _object(text: object) -> Mapping[str, object]:
    tree = load_json(text) if isinstance(text, str) else text
    if tree is None:
        return {}
    if not isinstance(tree, Mapping):
        raise Rejected(
            f"{format_value(tree)} is not an object; allowed: a JSON object with ingressLimit and egressLimit",
            hint='write {"egressLimit": "10M"}',
        )
    return tree


def _lower_keys(tree: Mapping[str, object]) -> dict[str, object]:
    fields: dict[str, object] = {}
    for key, value in tree.items():
        name = str(key).lower()
        fields[name] = REPEATED if name in fields else value
    return fields


def _set_keys(fields: Mapping[str, object], direction: Direction) -> list[tuple[str, object]]:
    """Return the keys of a direction that have a value, with that value."""
    return [
        (key, fields[key.lower()]) for key in _KEYS[direction] if fields.get(key.lower()) not in (None, "")
    ]


def _limit(fields: Mapping[str, object], direction: Direction, subject: str) -> LimitCandidate | None:
    given = _set_keys(fields, direction)
    if not given:
        return None
    key, value = given[0]
    return limit_candidate(value, source=f"{SOURCE} {key}", subject=subject, parse=parse_pod_amount)


def _key_findings(fields: Mapping[str, object], subject: str) -> Iterator[Finding]:
    for key, value in fields.items():
        if key in _UNUSED:
            if value not in (None, "", 0):
                message = f"{SOURCE}: {key} is not used for a pod"
                yield warning(Code.NOT_ENFORCED.value, subject, message, hint=_UNUSED[key])
        elif key not in _KNOWN:
            message = f"{SOURCE}: {unknown_key(key, ('ingressLimit', 'egressLimit'))}"
            yield warning(Code.UNKNOWN_KEY.value, subject, message, hint="correct or remove it")
    for direction in Direction:
        given = _set_keys(fields, direction)
        if len(given) == 2 and given[0][1] != given[1][1]:
            message = f"{SOURCE}: {given[1][0]} is ignored, because {given[0][0]} is set too"
            yield warning(Code.UNKNOWN_KEY.value, subject, message, hint="remove one of them")


@dataclass(frozen=True, slots=True, kw_only=True)
class AnnotationInputs:
    """The parsed labels and annotations of one pod.

    `limits` and `levels` list the candidates that are present, in order of precedence. `rules` is None for a rejected
    direction. `findings` includes those of the candidates, and has at most `MAX_POD_FINDINGS` entries.
    """

    limits: PerDirection[tuple[LimitCandidate, ...]]
    rules: PerDirection[tuple[Rule, ...] | None]
    levels: tuple[LevelCandidate, ...]
    findings: tuple[Finding, ...]


def parse_annotations(
    annotations: Mapping[str, str],
    labels: Mapping[str, str],
    *,
    subject: str,
    classes: Mapping[str, Level] = DEFAULT_CLASSES,
    kubernetes_limits: bool = True,
) -> AnnotationInputs:
    """Parse one pod's labels and annotations; never raises. `subject` is used in findings (`pod namespace/name`).

    `classes` maps the label `koordinator.sh/qosClass` to levels. With `kubernetes_limits` False,
    `kubernetes.io/*-bandwidth` is ignored.
    """
    network_qos = parse_network_qos(annotations.get("koordinator.sh/networkQOS"), subject=subject)
    config, findings = _parse_config(annotations.get(QOS_CONFIG), subject)

    def limits(direction: Direction) -> tuple[LimitCandidate, ...]:
        whole_pod = config.limits[direction]
        word = direction.pod_word
        kubernetes_key = BANDWIDTHS.format(domain="kubernetes.io", word=word)
        candidates = (
            network_qos.limits[direction],
            None if whole_pod is None else _whole_pod(whole_pod, subject),
            _bandwidth(annotations, BANDWIDTHS.format(domain="koordinator.sh", word=word), subject),
            _bandwidth(annotations, CALICO_BANDWIDTHS[direction], subject),
            _bandwidth(annotations, kubernetes_key, subject) if kubernetes_limits else None,
        )
        return tuple(candidate for candidate in candidates if candidate is not None)

    both = PerDirection(tx=limits(Direction.TX), rx=limits(Direction.RX))
    levels = _levels(annotations, labels, classes, subject)
    own = [level.finding for level in levels] + [limit.finding for limit in (*both.rx, *both.tx)]
    unique = dict.fromkeys(
        finding for finding in (*own, *network_qos.findings, *findings) if finding is not None
    )
    return AnnotationInputs(
        limits=both, rules=config.rules, levels=levels, findings=limit_findings(tuple(unique))
    )


def _bandwidth(annotations: Mapping[str, str], key: str, subject: str) -> LimitCandidate | None:
    """Parse an annotation that holds one quantity. An empty value counts as absent."""
    value = annotations.get(key)
    if value is None or value == "":
        return None
    return limit_candidate(value, source=f"annotation {key}", subject=subject, parse=parse_limit)


def _parse_config(text: str | None, subject: str) -> tuple[ParsedRules, tuple[Finding, ...]]:
    """Parse `qos-config`. Findings about a whole-pod limit are omitted, because its candidate carries them."""
    source = f"annotation {QOS_CONFIG}"
    if text is None or text == "":
        return NO_RULES, ()
    try:
        tree = load_json(text) if isinstance(text, str) else text
    except Rejected as problem:
        rejected = ParsedRules(rules=PerDirection(tx=None, rx=None), limits=PerDirection(tx=None, rx=None))
        return rejected, (
            warning(Code.RULES.value, subject, f"{source}: {problem.message}", hint=problem.hint),
        )
    if tree is None:
        return NO_RULES, ()
    parsed = parse_rules(tree)
    limits = [limit.issue for limit in (parsed.limits.tx, parsed.limits.rx) if limit is not None]
    errors = (_prefixed(source, issue.finding(subject)) for issue in parsed.issues if issue not in limits)
    warnings = (
        separator_warning(amount.value, subject=subject, source=f"{source}: {path_text(amount.path)}")
        for amount in parsed.amounts
    )
    return parsed, (*errors, *filter(None, warnings))


def _prefixed(source: str, finding: Finding) -> Finding:
    return warning(finding.code, finding.subject, f"{source}: {finding.message}", hint=finding.hint)


def _whole_pod(limit: WholePodLimit, subject: str) -> LimitCandidate:
    source = f"annotation {QOS_CONFIG}"
    unit_warning = plain_number_warning(limit.text, subject=subject, source=source)
    finding = unit_warning if limit.issue is None else _prefixed(source, limit.issue.finding(subject))
    return LimitCandidate(source=source, value=display_value(limit.text), amount=limit.bps, finding=finding)


def _levels(
    annotations: Mapping[str, str], labels: Mapping[str, str], classes: Mapping[str, Level], subject: str
) -> tuple[LevelCandidate, ...]:
    def parse_class(value: object) -> Level:
        level = classes.get(value) if isinstance(value, str) else None
        if level is None:
            raise Rejected(
                f"{format_value(value)} is not a known class; allowed: {join_alternatives(sorted(classes))}",
                hint=_class_hint(value, classes),
            )
        return level

    candidates = []
    if NET_QOS_CLASS in annotations:
        source = f"annotation {NET_QOS_CLASS}"
        value = annotations[NET_QOS_CLASS]
        candidates.append(level_candidate(value, source=source, subject=subject, parse=parse_level))
    if QOS_CLASS in labels:
        source = f"label {QOS_CLASS}"
        candidates.append(
            level_candidate(labels[QOS_CLASS], source=source, subject=subject, parse=parse_class)
        )
    return tuple(candidates)


def _class_hint(value: object, classes: Mapping[str, Level]) -> str:
    """Return the hint for an unknown class, suggesting upper case if that matches."""
    upper = value.upper() if isinstance(value, str) and len(value) < 64 else ""
    return f"write {upper}" if upper in classes else "write one of these classes"
