"""Order edits by their dependencies, as steps for `netqos.engine.reconcile.safe_order`.

Each edit is also attributed to an incident, so that when one repair fails or backs off, the edits that depend on it
are skipped too.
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
    EdgeKey,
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
from netqos_tc.model.specs import ClassSpec, EdgeSpec, ElementSpec, FilterSpec, RedirectSpec, RulesSpec, Spec
from netqos_tc.plan import findings, impact

Referenced = SetKey | LinkKey | tuple[Direction, int]
"""An object that cannot be deleted while referenced: a set, the IFB, or one direction's classes with a minor."""

_RANKS: Final[Mapping[type[Key], int]] = {
    TableKey: -1,
    LinkKey: -1,
    RootKey: 0,
    QueueKey: 6,
    FilterKey: 6,
    SetKey: 7,
    RulesKey: 8,
    ElementKey: 9,
    RedirectKey: 10,
    EdgeKey: 10,
    ProgramKey: 11,
    LimiterKey: 11,
}
"""The creation order: the table and the IFB first, elements after their leaves, and the objects on hooks last."""


def blockers(pairs: Iterable[tuple[Key, Spec | None, Spec | None]]) -> dict[Referenced, tuple[Key, ...]]:
    """Map each referenced object to the changed objects that reference it and must be updated before it is deleted."""
    keys_by_referenced: dict[Referenced, list[Key]] = {}
    for key, before, after in pairs:
        for referenced in _references(key, before, after):
            keys_by_referenced.setdefault(referenced, []).append(key)
    return {referenced: tuple(keys) for referenced, keys in keys_by_referenced.items()}


def blockers_of(key: Key, references: Mapping[Referenced, tuple[Key, ...]]) -> tuple[Key, ...]:
    """Look up the objects that must be updated before `key` is deleted, in the result of `blockers`."""
    match key:
        case ClassKey():
            return references.get((handles.kind_on(key.ifindex).direction, key.minor), ())
        case SetKey() | LinkKey():
            return references.get(key, ())
        case _:
            return ()


def prerequisites(key: Key, after: Spec, roots: Sequence[int]) -> tuple[Key, ...]:
    """Return the objects that must exist before `key` is created or changed. `roots` are the devices with a tree."""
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
            return (TableKey(), *_targets(key, after, roots))
        case RootKey(handles.IFB_INDEX):
            return (LinkKey(handles.IFB_INDEX),)
        case RedirectKey() if isinstance(after, RedirectSpec):
            return (LinkKey(after.target), ClassKey(after.target, handles.LOCAL))
        case EdgeKey() if isinstance(after, EdgeSpec) and _redirects(after):
            # Not the workloads' leaves: one that fails must not hold up the others. Its packets pass unshaped.
            return (LinkKey(handles.IFB_INDEX), ClassKey(handles.IFB_INDEX, handles.LOCAL))
        case _:
            return ()


def _redirects(edge: EdgeSpec) -> bool:
    return bool(edge.pod_devices) or any(direction is Direction.RX for direction, _minor in edge.leaves)


def _references(key: Key, before: Spec | None, after: Spec | None) -> Iterator[Referenced]:
    """Yield the objects that the observed spec references."""
    if isinstance(key, ElementKey | RulesKey) and before is not None:
        direction, minors = _selected_classes(key, before)
        yield from ((direction, minor) for minor in minors)
    if isinstance(before, RulesSpec):
        yield from before.sets
    if isinstance(before, EdgeSpec):
        yield from before.leaves
        yield LinkKey(handles.IFB_INDEX)
    if isinstance(before, RedirectSpec) and before.target > 0:
        yield LinkKey(before.target)
    if isinstance(key, ClassKey) and isinstance(before, ClassSpec) and after is None:
        yield handles.kind_on(key.ifindex).direction, handles.minor_of(before.parent)


def _targets(key: SetKey | ElementKey | RulesKey, after: Spec, roots: Iterable[int]) -> Iterator[Key]:
    """Yield the sets that a chain references, and the classes that it or an element selects in each tree."""
    if isinstance(key, SetKey):
        return
    if isinstance(after, RulesSpec):
        yield from after.sets
    direction, minors = _selected_classes(key, after)
    trees = [ifindex for ifindex in roots if handles.kind_on(ifindex).direction is direction]
    yield from (ClassKey(ifindex, minor) for ifindex in trees for minor in minors)


def _selected_classes(key: ElementKey | RulesKey, spec: Spec) -> tuple[Direction, tuple[int, ...]]:
    """Return the direction and minors of the classes that an element or a chain selects."""
    if isinstance(key, RulesKey):
        classes = rules.classes(spec) if isinstance(spec, RulesSpec) else ()
        drop = (handles.DROP,) if rules.selects_drop_leaf(spec) else ()
        return key.direction, (*drop, *dict.fromkeys(minor for _item, minor in classes))
    return key.map.direction, (spec.minor,) if isinstance(spec, ElementSpec) else ()


class Causes:
    """Finds each edit's root causes: the outermost created objects that it depends on, or else the edit itself.

    A deletion is attributed to all edits that it waits for, because it cannot run while one of them backs off.
    """

    def __init__(self, edits: Iterable[Edit]) -> None:
        """Index all edits of a plan."""
        self._edits = {edit.key: edit for edit in edits}
        self._cache: dict[Key, tuple[Edit, ...]] = {}

    def of(self, edit: Edit) -> tuple[Edit, ...]:
        """Return the root causes of an edit, at least one."""
        if edit.key not in self._cache:
            needed = (self._edits[key] for key in edit.needs if key in self._edits)
            inherited = [cause for needed_edit in needed for cause in self.of(needed_edit)]
            causes = {cause.key: cause for cause in inherited if edit.after is None or _is_created(cause)}
            self._cache[edit.key] = tuple(causes.values()) or (edit,)
        return self._cache[edit.key]


def _is_created(edit: Edit) -> bool:
    return edit.after is not None and (edit.before is None or isinstance(edit.key, RootKey))


def _is_vital(edit: Edit) -> bool:
    return impact.is_vital(edit.key, edit.before, edit.after)


def step(
    edit: Edit, causes: Sequence[Edit], names: describe.Names, desired: Mapping[Key, Spec]
) -> Step[Operation]:
    """Wrap an edit in an operation and rank it. `causes` must not be empty."""
    incident, *awaits = dict.fromkeys(describe.subject(cause.key, names) for cause in causes)
    verb = Verb.DELETE if edit.after is None else Verb.CREATE if edit.before is None else Verb.CHANGE
    operation = Operation(
        verb=verb,
        subject=describe.subject(edit.key, names),
        detail=describe.change(edit.key, edit.before, edit.after, names, original_root=edit.original_root),
        incident=incident,
        awaits=tuple(awaits),
        is_vital=_is_vital(edit) or all(map(_is_vital, causes)),
        is_repair=edit.is_repair,
        backs_off=not (isinstance(edit.key, TableKey | EdgeKey) and verb is Verb.CREATE),
        concerns=impact.affected_subjects(edit.key, (edit.before, edit.after), names),
        denies=impact.denies(edit.key, (edit.before, edit.after), names),
        payload=edit,
    )
    if _must_delete_first(edit, desired):
        return Step(verb=Verb.CHANGE, rank=_rank(edit), what=operation)
    return Step(verb=verb, rank=_rank(edit), widens=_widens(edit), what=operation)


def _must_delete_first(edit: Edit, desired: Mapping[Key, Spec]) -> bool:
    """Check whether a deletion must run first.

    This applies to a foreign filter, which diverts packets and pins its target class, and to a foreign class under
    a leaf, which has no qdisc while it has a child.
    """
    observed = edit.before
    if observed is None or edit.after is not None:
        return False
    if isinstance(observed, FilterSpec):
        return findings.is_foreign(edit.key, observed)
    if not isinstance(observed, ClassSpec):
        return False
    assert isinstance(edit.key, ClassKey)
    parent = desired.get(ClassKey(edit.key.ifindex, handles.minor_of(observed.parent)))
    return isinstance(parent, ClassSpec) and parent.prio is not None


def _rank(edit: Edit) -> int:
    if not isinstance(edit.key, ClassKey):
        return _RANKS[type(edit.key)]
    if edit.key.minor in handles.INNER:
        return 1 if edit.key.minor == handles.TOTAL else 2
    if edit.key.minor in handles.SHARED_LIMITS:
        return 3
    spec = edit.before if edit.after is None else edit.after
    return 4 if isinstance(spec, ClassSpec) and spec.prio is None else 5


def _widens(edit: Edit) -> bool:
    """Check whether a change is ordered with the creations: all are, except those that lower a rate or ceiling."""
    old = edit.before
    new = edit.after
    if isinstance(old, ClassSpec) and isinstance(new, ClassSpec):
        return new.rate >= old.rate and new.ceil >= old.ceil
    return True
