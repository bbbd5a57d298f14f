"""In which order edits are applied, and what explains each: as steps of `netqos.engine.reconcile.safe_order`. Pure.

What an object stands on, and what must be done before it goes. Pure.

Whoever applies a plan, or holds a part of it back, does nothing without what it needs.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from netqos.engine.reconcile import Step
from netqos.model.levels import Direction
from netqos.model.plan import Operation, Verb
from netqos_tc.classifier import rules
from netqos_tc.model import describe, handles
from netqos_tc.model.edits import Edit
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
from netqos_tc.model.specs import ClassSpec, ElementSpec, FilterSpec, RedirectSpec, RulesSpec, Spec
from netqos_tc.plan import findings, impact

Held = SetKey | LinkKey | tuple[Direction, int]
"""What is held in its place: a set, the IFB, or the classes of a direction that have a minor."""


def leaving(pairs: Iterable[tuple[Key, Spec | None, Spec | None]]) -> dict[Held, tuple[Key, ...]]:
    """What stops leading to a class or the IFB, standing under it, or looking a set up: it may go when this is done."""
    found: dict[Held, list[Key]] = {}
    for key, before, after in pairs:
        for held in _holds(key, before, after):
            found.setdefault(held, []).append(key)
    return {held: tuple(keys) for held, keys in found.items()}


def awaited(key: Key, left: Mapping[Held, tuple[Key, ...]]) -> tuple[Key, ...]:
    """What must be done before an object goes, of what `leaving` has found."""
    match key:
        case ClassKey():
            return left.get((handles.kind_on(key.ifindex).direction, key.minor), ())
        case SetKey() | LinkKey():
            return left.get(key, ())
        case _:
            return ()


def of(key: Key, after: Spec, roots: Sequence[int]) -> tuple[Key, ...]:
    """What an object stands on that is made or changed. `roots` are the devices that have a tree."""
    match key:
        case ClassKey():
            assert isinstance(after, ClassSpec)
            parent = handles.minor_of(after.parent)
            return (ClassKey(key.ifindex, parent) if parent else RootKey(key.ifindex),)
        case QueueKey():
            return (ClassKey(key.ifindex, key.minor),)
        case FilterKey():
            return (ClassKey(key.ifindex, handles.CONTROL),)
        case SetKey() | ElementKey() | RulesKey():
            return (TableKey(), *_led_to(key, after, roots))
        case RootKey(handles.IFB_INDEX):
            return (LinkKey(handles.IFB_INDEX),)
        case RedirectKey() if isinstance(after, RedirectSpec):
            return (LinkKey(after.target), ClassKey(after.target, handles.LOCAL))
        case _:
            return ()


def _holds(key: Key, before: Spec | None, after: Spec | None) -> Iterator[Held]:
    """What cannot go before an object has become what it is to be."""
    if isinstance(key, ElementKey | RulesKey) and before is not None:
        way, minors = _leads(key, before)
        yield from ((way, minor) for minor in minors)
    if isinstance(before, RulesSpec):
        yield from before.sets
    if isinstance(before, RedirectSpec) and before.target > 0:
        yield LinkKey(before.target)
    if isinstance(key, ClassKey) and isinstance(before, ClassSpec) and after is None:
        yield handles.kind_on(key.ifindex).direction, handles.minor_of(before.parent)


def _led_to(key: SetKey | ElementKey | RulesKey, after: Spec, roots: Iterable[int]) -> Iterator[Key]:
    """What of the table looks up, and the classes to which it leads, in each tree."""
    if isinstance(key, SetKey):
        return
    if isinstance(after, RulesSpec):
        yield from after.sets
    way, minors = _leads(key, after)
    trees = [one for one in roots if handles.kind_on(one).direction is way]
    yield from (ClassKey(ifindex, minor) for ifindex in trees for minor in minors)


def _leads(key: ElementKey | RulesKey, spec: Spec) -> tuple[Direction, tuple[int, ...]]:
    """The classes to which an element or a workload's rules lead."""
    if isinstance(key, RulesKey):
        classes = rules.classes(spec) if isinstance(spec, RulesSpec) else ()
        return key.direction, tuple(dict.fromkeys(minor for _item, minor in classes))
    return key.map.direction, (spec.minor,) if isinstance(spec, ElementSpec) else ()


class Causes:
    """What of the same plan explains each edit: the outermost objects made anew that it stands on, else itself.

    What goes is explained by all that it waits for: while one of them is held back, it cannot go.
    """

    def __init__(self, edits: Iterable[Edit]) -> None:
        """All edits of the plan."""
        self._edits = {edit.key: edit for edit in edits}
        self._found: dict[Key, tuple[Edit, ...]] = {}

    def of(self, edit: Edit) -> tuple[Edit, ...]:
        """At least one."""
        if edit.key not in self._found:
            needed = (self._edits[key] for key in edit.needs if key in self._edits)
            below = [cause for one in needed for cause in self.of(one)]
            explaining = {one.key: one for one in below if edit.after is None or _is_made(one)}
            self._found[edit.key] = tuple(explaining.values()) or (edit,)
        return self._found[edit.key]


def _is_made(edit: Edit) -> bool:
    return edit.after is not None and (edit.before is None or isinstance(edit.key, RootKey))


def _is_vital(edit: Edit) -> bool:
    return impact.is_vital(edit.key, edit.before, edit.after)


def step(
    edit: Edit, causes: Sequence[Edit], names: describe.Names, desired: Mapping[Key, Spec]
) -> Step[Operation]:
    """An edit as an operation, with its place among the others; `causes` are what explains it, one at least."""
    incident, *awaits = dict.fromkeys(describe.subject(one.key, names) for one in causes)
    verb = Verb.DELETE if edit.after is None else Verb.CREATE if edit.before is None else Verb.CHANGE
    operation = Operation(
        verb=verb,
        subject=describe.subject(edit.key, names),
        detail=describe.change(edit.key, edit.before, edit.after, names, earlier=edit.earlier),
        incident=incident,
        awaits=tuple(awaits),
        is_vital=_is_vital(edit) or all(map(_is_vital, causes)),
        is_repair=not edit.is_news,
        concerns=impact.of(edit.key, (edit.before, edit.after), names),
        denies=impact.denies(edit.key, names),
        payload=edit,
    )
    if _is_in_the_way(edit, desired):
        return Step(verb=Verb.CHANGE, rank=_rank(edit), what=operation)
    return Step(verb=verb, rank=_rank(edit), widens=_widens(edit), what=operation)


def _is_in_the_way(edit: Edit, desired: Mapping[Key, Spec]) -> bool:
    """What goes before all else: a foreign filter, which leads packets astray and keeps the class it leads to, and a
    class that somebody put under a leaf, which has no queue meanwhile.
    """
    met = edit.before
    if met is None or edit.after is not None:
        return False
    if isinstance(met, FilterSpec):
        return findings.is_strange(edit.key, met)
    if not isinstance(met, ClassSpec):
        return False
    assert isinstance(edit.key, ClassKey)
    above = desired.get(ClassKey(edit.key.ifindex, handles.minor_of(met.parent)))
    return isinstance(above, ClassSpec) and above.prio is not None


_RANKS: Final[Mapping[type[Key], int]] = {
    TableKey: -1,
    LinkKey: -1,
    RootKey: 0,
    QueueKey: 5,
    FilterKey: 5,
    SetKey: 6,
    RulesKey: 7,
    ElementKey: 8,
    RedirectKey: 9,
}
"""Table and IFB stand on nothing, the elements on the leaves; what is led to the IFB finds all there."""


def _rank(edit: Edit) -> int:
    if not isinstance(edit.key, ClassKey):
        return _RANKS[type(edit.key)]
    if edit.key.minor in handles.INNER:
        return 1 if edit.key.minor == handles.TOTAL else 2
    spec = edit.before if edit.after is None else edit.after
    return 3 if isinstance(spec, ClassSpec) and spec.prio is None else 4


def _widens(edit: Edit) -> bool:
    """Whether a change belongs among the creations: all but those that take bandwidth away."""
    old, new = edit.before, edit.after
    if isinstance(old, ClassSpec) and isinstance(new, ClassSpec):
        return new.rate >= old.rate and new.ceil >= old.ceil
    return True
