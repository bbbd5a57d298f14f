"""A pod's annotations and labels -> what they ask for, in the order in which the engine tries it (contract 1.1 to 1.3).

Annotations are hostile input. Each direction is looked at on its own: what is wrong is a candidate that was rejected,
with its finding, and nothing else of the pod is touched. Overrides, the namespace policy and last good values are the
engine's.

The annotation `koordinator.sh/networkQOS`: a JSON object with one limit for each direction (contract 1.2 line 2).

Keys are taken in any case, as Go's decoder takes them. A text is a quantity in bits per second, a whole number a
percentage of the node's total; null and an empty text are as good as absent. `EgressBpsLimit` and
`IngressBpsLimit`, the spelling of Koordinator's proposal, are aliases.

What one annotation or label asks for: a value to try, or a refusal with its reason.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from netqos.errors import Rejected
from netqos.koordinator.rules import ParsedRules, WholePodLimit, parse_rules
from netqos.model.health import Finding, warning
from netqos.model.inputs import Amount, Percent
from netqos.model.levels import DEFAULT_CLASSES, Direction, Level, PerDirection
from netqos.model.quantities import parse_limit
from netqos.model.rules import Rule
from netqos.model.texts import listed, shown
from netqos.parsing.issues import Code, unknown_key
from netqos.parsing.json import REPEATED, load_json
from netqos.parsing.network import parse_level
from netqos.parsing.plain_numbers import plain_number_warning


@dataclass(frozen=True, slots=True, kw_only=True)
class LimitCandidate:
    """A limit for one direction. `amount` 0: no limit; None: rejected, and `finding` says why.

    An accepted amount has a `finding` if it probably lacks its unit.
    `source` names the input as `explain` shows it, `value` is the text that was met, cut to a safe length.
    """

    source: str
    value: str
    amount: Amount | None
    finding: Finding | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class LevelCandidate:
    """A level. `level` None: rejected, and `finding` says why. `source` and `value` as for a limit."""

    source: str
    value: str
    level: Level | None
    finding: Finding | None = None


def limit_candidate(
    value: object, *, source: str, subject: str, parse: Callable[[object], Amount]
) -> LimitCandidate:
    """The candidate that `parse` makes of a value, or a rejected one when it raises `Rejected`."""
    try:
        amount = parse(value)
    except Rejected as problem:
        finding = warning(Code.LIMIT.value, subject, f"{source}: {problem.message}", hint=problem.hint)
        return LimitCandidate(source=source, value=plain(value), amount=None, finding=finding)
    doubt = plain_number_warning(value, subject=subject, source=source)
    return LimitCandidate(source=source, value=plain(value), amount=amount, finding=doubt)


def level_candidate(
    value: object, *, source: str, subject: str, parse: Callable[[object], Level]
) -> LevelCandidate:
    """As `limit_candidate`, for a level."""
    try:
        return LevelCandidate(source=source, value=plain(value), level=parse(value))
    except Rejected as problem:
        finding = warning(Code.LEVEL.value, subject, f"{source}: {problem.message}", hint=problem.hint)
        return LevelCandidate(source=source, value=plain(value), level=None, finding=finding)


def plain(value: object) -> str:
    """A text as it stands when that is short and harmless, anything else as messages show it."""
    is_harmless = isinstance(value, str) and len(value) <= 48 and value.isascii() and value.isprintable()
    return str(value) if is_harmless else shown(value)


NETWORK_QOS = "koordinator.sh/networkQOS"
SOURCE = f"annotation {NETWORK_QOS}"

_KEYS = {Direction.TX: ("egressLimit", "egressBpsLimit"), Direction.RX: ("ingressLimit", "ingressBpsLimit")}
"""Each direction's key and its alias; the key wins."""
_KNOWN = frozenset(key.lower() for keys in _KEYS.values() for key in keys)
# Of the same Go type, but with no meaning for a pod here.
_UNUSED = {
    "egressrequest": "a minimum is bandwidth_min of koordinator.sh/qos-config",
    "ingressrequest": "a minimum is bandwidth_min of koordinator.sh/qos-config",
    "qosclass": "the level is koordinator.sh/net-qos-class or the label koordinator.sh/qosClass",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class NetworkQos:
    """What the annotation asks for; a direction that it does not mention is None. `findings` are beside the limits'."""

    limits: PerDirection[LimitCandidate | None]
    findings: tuple[Finding, ...] = ()


NOTHING = NetworkQos(limits=PerDirection(tx=None, rx=None))


def parse_network_qos(text: object, *, subject: str) -> NetworkQos:
    """The annotation's text; nothing for null and for an empty text, both directions rejected for what is no object."""
    if text is None or text == "":
        return NOTHING
    try:
        tree = _object(text)
    except Rejected as problem:
        finding = warning(Code.LIMIT.value, subject, f"{SOURCE}: {problem.message}", hint=problem.hint)
        rejected = LimitCandidate(source=SOURCE, value=shown(text), amount=None, finding=finding)
        return NetworkQos(limits=PerDirection(tx=rejected, rx=rejected))
    fields = _lower_keys(tree)
    limits = PerDirection(tx=_limit(fields, Direction.TX, subject), rx=_limit(fields, Direction.RX, subject))
    return NetworkQos(limits=limits, findings=tuple(_remarks(fields, subject)))


def parse_pod_amount(value: object) -> Amount:
    """A text as `parse_limit`; a whole number 1 to 100 as a percentage, 0 as "no limit"."""
    if not isinstance(value, int) or isinstance(value, bool):
        return parse_limit(value)
    if not 0 <= value <= 100:
        raise Rejected(
            f"{shown(value)} is no percentage; allowed: a whole number 1 to 100 for a percentage of the total, "
            'or a text such as "10M" in bits per second',
            hint="put quotes around a quantity",
        )
    return Percent(value) if value else 0


def _object(text: object) -> Mapping[str, object]:
    tree = load_json(text) if isinstance(text, str) else text
    if tree is None:
        return {}
    if not isinstance(tree, Mapping):
        raise Rejected(
            f"{shown(tree)} is no object; allowed: a JSON object with ingressLimit and egressLimit",
            hint='write {"egressLimit": "10M"}',
        )
    return tree


def _lower_keys(tree: Mapping[str, object]) -> dict[str, object]:
    fields: dict[str, object] = {}
    for key, value in tree.items():
        name = str(key).lower()
        fields[name] = REPEATED if name in fields else value
    return fields


def _given(fields: Mapping[str, object], direction: Direction) -> list[tuple[str, object]]:
    """Return the keys of a direction that have a value, with that value."""
    return [
        (key, fields[key.lower()]) for key in _KEYS[direction] if fields.get(key.lower()) not in (None, "")
    ]


def _limit(fields: Mapping[str, object], direction: Direction, subject: str) -> LimitCandidate | None:
    given = _given(fields, direction)
    if not given:
        return None
    key, value = given[0]
    return limit_candidate(value, source=f"{SOURCE} {key}", subject=subject, parse=parse_pod_amount)


def _remarks(fields: Mapping[str, object], subject: str) -> list[Finding]:
    found = []
    for key, value in fields.items():
        if key in _UNUSED:
            if value not in (None, "", 0):
                message = f"{SOURCE}: {key} is not used for a pod"
                found.append(warning(Code.NOT_ENFORCED.value, subject, message, hint=_UNUSED[key]))
        elif key not in _KNOWN:
            message = f"{SOURCE}: {unknown_key(key, ('ingressLimit', 'egressLimit'))}"
            found.append(warning(Code.UNKNOWN_KEY.value, subject, message, hint="correct or remove it"))
    for direction in Direction:
        given = _given(fields, direction)
        if len(given) == 2 and given[0][1] != given[1][1]:
            message = f"{SOURCE}: {given[1][0]} is ignored, because {given[0][0]} is set too"
            found.append(warning(Code.UNKNOWN_KEY.value, subject, message, hint="remove one of them"))
    return found


NET_QOS_CLASS = "koordinator.sh/net-qos-class"
QOS_CLASS = "koordinator.sh/qosClass"
QOS_CONFIG = "koordinator.sh/qos-config"
BANDWIDTHS = "{domain}/{word}-bandwidth"
CALICO_BANDWIDTHS = PerDirection(
    tx="qos.projectcalico.org/egressBandwidth", rx="qos.projectcalico.org/ingressBandwidth"
)
FOR_CNI = frozenset(
    key
    for one in Direction
    for key in (BANDWIDTHS.format(domain="kubernetes.io", word=one.pod_word), CALICO_BANDWIDTHS[one])
)
"""What a CNI's limiter may hold already (contract 1.2 line 5)."""

NO_RULES = ParsedRules(rules=PerDirection(tx=(), rx=()), limits=PerDirection(tx=None, rx=None))


@dataclass(frozen=True, slots=True, kw_only=True)
class AnnotationInputs:
    """Everything that annotations and labels say of one pod.

    `limits` and `levels` hold candidates in the order in which they are tried; an input that is not there is no
    candidate. `rules` None: that direction's rules were rejected. `findings` are all, those of candidates included.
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
    """Read one pod's maps; never raises. `subject` is what findings are about (`pod namespace/name`).

    `classes` is the table of contract 1.1 line 2; `kubernetes_limits` False leaves out contract 1.2 line 5.
    """
    network_qos = parse_network_qos(annotations.get("koordinator.sh/networkQOS"), subject=subject)
    config, findings = _parse_config(annotations.get(QOS_CONFIG), subject)

    def limits(direction: Direction) -> tuple[LimitCandidate, ...]:
        whole_pod, word = config.limits[direction], direction.pod_word
        kubernetes_key = BANDWIDTHS.format(domain="kubernetes.io", word=word)
        found = (
            network_qos.limits[direction],
            None if whole_pod is None else _whole_pod(whole_pod, subject),
            _bandwidth(annotations, BANDWIDTHS.format(domain="koordinator.sh", word=word), subject),
            _bandwidth(annotations, CALICO_BANDWIDTHS[direction], subject),
            _bandwidth(annotations, kubernetes_key, subject) if kubernetes_limits else None,
        )
        return tuple(candidate for candidate in found if candidate is not None)

    both = PerDirection(tx=limits(Direction.TX), rx=limits(Direction.RX))
    levels = _levels(annotations, labels, classes, subject)
    own = [level.finding for level in levels] + [limit.finding for limit in (*both.rx, *both.tx)]
    return AnnotationInputs(
        limits=both,
        rules=config.rules,
        levels=levels,
        findings=tuple(
            dict.fromkeys(one for one in (*own, *network_qos.findings, *findings) if one is not None)
        ),
    )


def _bandwidth(annotations: Mapping[str, str], key: str, subject: str) -> LimitCandidate | None:
    """Parse an annotation that holds one quantity. An empty value counts as absent."""
    value = annotations.get(key)
    if value is None or value == "":
        return None
    return limit_candidate(value, source=f"annotation {key}", subject=subject, parse=parse_limit)


def _parse_config(text: str | None, subject: str) -> tuple[ParsedRules, tuple[Finding, ...]]:
    """The rules, and the findings except those of whole-pod limits, which are their candidates' own."""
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
    return parsed, tuple(
        _within(source, issue.finding(subject)) for issue in parsed.issues if issue not in limits
    )


def _within(source: str, finding: Finding) -> Finding:
    return warning(finding.code, finding.subject, f"{source}: {finding.message}", hint=finding.hint)


def _whole_pod(limit: WholePodLimit, subject: str) -> LimitCandidate:
    source = f"annotation {QOS_CONFIG}"
    doubt = plain_number_warning(limit.text, subject=subject, source=source)
    finding = doubt if limit.issue is None else _within(source, limit.issue.finding(subject))
    return LimitCandidate(source=source, value=plain(limit.text), amount=limit.bps, finding=finding)


def _levels(
    annotations: Mapping[str, str], labels: Mapping[str, str], classes: Mapping[str, Level], subject: str
) -> tuple[LevelCandidate, ...]:
    def parse_class(value: object) -> Level:
        level = classes.get(value) if isinstance(value, str) else None
        if level is None:
            raise Rejected(
                f"{shown(value)} is no class; allowed: {listed(sorted(classes))}", hint=_same(value, classes)
            )
        return level

    found = []
    if NET_QOS_CLASS in annotations:
        source = f"annotation {NET_QOS_CLASS}"
        value = annotations[NET_QOS_CLASS]
        found.append(level_candidate(value, source=source, subject=subject, parse=parse_level))
    if QOS_CLASS in labels:
        source = f"label {QOS_CLASS}"
        found.append(level_candidate(labels[QOS_CLASS], source=source, subject=subject, parse=parse_class))
    return tuple(found)


def _same(value: object, classes: Mapping[str, Level]) -> str:
    """The hint for a class that is right but for its case."""
    upper = value.upper() if isinstance(value, str) and len(value) < 64 else ""
    return f"write {upper}" if upper in classes else "write one of these classes"
