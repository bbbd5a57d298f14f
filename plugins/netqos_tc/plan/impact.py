"""Assess the impact of a wrong or missing object: whose shaping it breaks, and whether its repair is urgent.

Repairs back off when another process keeps changing an object. Those that the node's connectivity depends on skip
the backoff.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, assert_never

from netqos.model.levels import Direction, Level
from netqos_tc.classifier import rules
from netqos_tc.model import handles
from netqos_tc.model.describe import Names, subject
from netqos_tc.model.keys import (
    ClassKey,
    ElementKey,
    FilterKey,
    Key,
    LimiterKey,
    LinkKey,
    ProgramKey,
    QueueKey,
    RedirectKey,
    RootKey,
    RulesKey,
    SetKey,
    TableKey,
)
from netqos_tc.model.specs import (
    ElementSpec,
    FilterSpec,
    LimiterSpec,
    LinkSpec,
    RedirectSpec,
    RootSpec,
    RulesSpec,
    Spec,
    TableSpec,
)
from netqos_tc.plan import findings

INGRESS = "rx"
"""The finding subject for the whole ingress direction."""

NODE_LEAVES: Final = frozenset(
    {handles.CONTROL, handles.CRITICAL, handles.HOST, handles.UNKNOWN, handles.LOCAL}
)
"""The leaves that carry the host's traffic, its probes of workloads (`LOCAL`), and unclassified packets."""

_NODE_CLASSES: Final = frozenset({handles.TOTAL, handles.L0, handles.LEVELS[Level.L1], *NODE_LEAVES})


def affected_subjects(key: Key, specs: Iterable[Spec | None], names: Names) -> tuple[str, ...]:
    """Return the finding subjects that depend on an object: pods, an uplink or `rx`. Empty means everything.

    `specs` are the object's observed and desired specs. An object without an owner is its own subject.
    """
    match key:
        case TableKey() | ProgramKey():
            return ()
        case LinkKey():
            return (INGRESS,)
        case RootKey() | FilterKey():
            return (_device(key.ifindex, names),)
        case ClassKey() | QueueKey() if key.minor in handles.FIXED:
            return (_device(key.ifindex, names),)
        case ClassKey() | QueueKey() | RulesKey():
            minors = [key.minor]
        case ElementKey() | SetKey():
            minors = [one.minor for one in specs if isinstance(one, ElementSpec)]
        case RedirectKey() | LimiterKey():
            pods = tuple(f"pod {name}" for name in names.pods_by_device.get(key.ifindex, ()))
            return pods or (subject(key, names),)
        case _:
            assert_never(key)
    return _workloads(minors, names) or (subject(key, names),)


def denies(key: Key, names: Names) -> str:
    """Return what is not enforced without an object: a direction or its rules. Empty means everything."""
    match key:
        case RulesKey():
            return f"rules-{key.direction.pod_word}"
        case ElementKey():
            return key.map.direction.pod_word
        case RedirectKey():
            return Direction.RX.pod_word
        case LimiterKey():
            return key.direction.pod_word
        case ProgramKey():
            return Direction.TX.pod_word
        case ClassKey() | QueueKey() if key.minor not in handles.FIXED:
            direction = handles.kind_on(key.ifindex).direction.pod_word
            return f"rules-{direction}" if key.minor in names.rules else direction
        case _:
            return ""


def _device(ifindex: int, names: Names) -> str:
    return INGRESS if ifindex == handles.IFB_INDEX else names.device(ifindex)


def _workloads(minors: Iterable[int], names: Names) -> tuple[str, ...]:
    return tuple(dict.fromkeys(f"pod {names.pods[one]}" for one in minors if one in names.pods))


def is_vital(key: Key, before: Spec | None, after: Spec | None) -> bool:
    """Check whether an object's observed state may cut the node off, so that its repair must not back off.

    A redirect to an IFB that is missing, down or without its tree drops all traffic to workloads, including the
    kubelet's probes. A missing redirect or uplink class drops nothing: those packets pass unshaped or use the
    unknown leaf. A root whose spec is unchanged is being recreated to clear token debt
    (`netqos_tc.plan.diff.is_in_debt`).
    """
    match key, before, after:
        case RootKey(), RootSpec(), RootSpec():
            return before == after
        case _, TableSpec() as observed, TableSpec() as desired:
            return not observed.chains <= desired.chains or not set(observed.rules) <= set(desired.rules)
        case RulesKey(), RulesSpec() as observed, _:
            return any(map(rules.is_foreign, observed.comments))
        case FilterKey(), FilterSpec() as observed, _:
            return after is not None or findings.is_foreign(key, observed)
        case (
            (LinkKey(), _, LinkSpec())
            | (RedirectKey(), RedirectSpec(), RedirectSpec())
            | (LimiterKey(), LimiterSpec(is_connected=False), _)
        ):
            return True
        case ClassKey(minor=minor), _, _:
            return None not in (before, after) and minor in _NODE_CLASSES
        case QueueKey(minor=minor), _, _:
            return None not in (before, after) and minor in NODE_LEAVES
        case _:
            return False
