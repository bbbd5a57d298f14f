"""The annotation `koordinator.sh/networkQOS`: a JSON object with one limit for each direction (contract 1.2 line 2).

Keys are taken in any case, as Go's decoder takes them. A text is a quantity in bits per second, a whole number a
percentage of the node's total; null and an empty text are as good as absent. `EgressBpsLimit` and
`IngressBpsLimit`, the spelling of Koordinator's proposal, are aliases.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from netqos.errors import Rejected
from netqos.model.health import Finding, warning
from netqos.model.inputs import Amount, Percent
from netqos.model.levels import Direction, PerDirection
from netqos.model.quantities import parse_limit
from netqos.model.texts import shown
from netqos.settings.candidates import LimitCandidate, limit_candidate
from netqos.settings.issues import Code, unknown_key
from netqos.settings.jsontext import REPEATED, load_json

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
