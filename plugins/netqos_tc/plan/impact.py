"""For whom what is not enforced while an object is not as it should be: subjects and codes of findings. Pure.

Which repairs cannot wait: those of what may cut the node itself off. Pure.

Whoever changes what is ours again and again is waited for, and what they made stays meanwhile (contract 7). But the
node must stay reachable (contract 8): a verdict in our table, or a class that the node's own packets need, is put
right each time. See docs/decisions/0012.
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
    LinkKey,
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
    LinkSpec,
    RedirectSpec,
    RootSpec,
    RulesSpec,
    Spec,
    TableSpec,
)
from netqos_tc.plan import findings

INGRESS = "rx"
"""The subject for the whole direction."""


def of(key: Key, specs: Iterable[Spec | None], names: Names) -> tuple[str, ...]:
    """Workloads, an uplink or the way in; none: everybody. `specs` are the object's, as it is and as it should be.

    What belongs to nobody (any more) is its own subject: nobody's promise depends on it.
    """
    match key:
        case TableKey():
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
        case RedirectKey():
            behind = tuple(f"pod {name}" for name in names.behind.get(key.ifindex, ()))
            return behind or (subject(key, names),)
        case _:
            assert_never(key)
    return _workloads(minors, names) or (subject(key, names),)


def denies(key: Key, names: Names) -> str:
    """What those that an object concerns lack without it, "" for all: one direction, or the rules of one direction."""
    match key:
        case RulesKey():
            return f"rules-{key.direction.pod_word}"
        case ElementKey():
            return key.map.direction.pod_word
        case RedirectKey():
            return Direction.RX.pod_word
        case ClassKey() | QueueKey() if key.minor not in handles.FIXED:
            way = handles.kind_on(key.ifindex).direction.pod_word
            return f"rules-{way}" if key.minor in names.rules else way
        case _:
            return ""


def _device(ifindex: int, names: Names) -> str:
    return INGRESS if ifindex == handles.IFB_INDEX else names.device(ifindex)


def _workloads(minors: Iterable[int], names: Names) -> tuple[str, ...]:
    return tuple(dict.fromkeys(f"pod {names.pods[one]}" for one in minors if one in names.pods))


NODES_LEAVES: Final = frozenset(
    {handles.CONTROL, handles.CRITICAL, handles.HOST, handles.UNKNOWN, handles.LOCAL}
)
"""Of the host and its probes of workloads (`LOCAL`), and where its packets run when something else is missing."""

NODES_CLASSES: Final = frozenset({handles.TOTAL, handles.L0, handles.LEVELS[Level.L1], *NODES_LEAVES})


def is_vital(key: Key, before: Spec | None, after: Spec | None) -> bool:
    """Whether an object, as it was met, may keep packets from the node, or the node's own packets from leaving.

    A redirect to a device that is gone or down drops all that workloads receive, the node's probes of them too, and so
    does one to an IFB without its tree: making that is vital, with all on it. A redirect that is missing never drops,
    nor a class of the uplink: its packets find the default class, which is the unknown leaf. A root that is
    made anew as it was met is that of a tree which cannot be mended (`debt`).
    """
    match key, before, after:
        case RootKey(), RootSpec(), RootSpec():
            return before == after
        case _, TableSpec() as met, TableSpec() as wanted:
            return not met.chains <= wanted.chains or not set(met.rules) <= set(wanted.rules)
        case RulesKey(), RulesSpec() as met, _:
            return any(map(rules.is_foreign, met.comments))
        case FilterKey(), FilterSpec() as met, _:
            return after is not None or findings.is_strange(key, met)
        case (LinkKey(), _, LinkSpec()) | (RedirectKey(), RedirectSpec(), RedirectSpec()):
            return True
        case ClassKey(minor=minor), _, _:
            return None not in (before, after) and minor in NODES_CLASSES
        case QueueKey(minor=minor), _, _:
            return None not in (before, after) and minor in NODES_LEAVES
        case _:
            return False
