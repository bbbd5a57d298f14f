"""Diff desired and observed objects, and order the changes so that every intermediate state is valid."""

from __future__ import annotations

import operator
from collections.abc import Callable, Hashable, Iterable, Mapping
from dataclasses import dataclass
from typing import Generic, TypeVar

from netqos.model.plan import Verb

K = TypeVar("K", bound=Hashable)
S = TypeVar("S")
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Change(Generic[S]):
    """An existing object whose spec differs from the desired one."""

    old: S
    new: S


@dataclass(frozen=True, slots=True, kw_only=True)
class Difference(Generic[K, S]):
    """The objects to create and change, in desired order, and to delete, in observed order."""

    creates: Mapping[K, S]
    changes: Mapping[K, Change[S]]
    deletes: Mapping[K, S]

    def __bool__(self) -> bool:
        return bool(self.creates or self.changes or self.deletes)


def diff(
    desired: Mapping[K, S], observed: Mapping[K, S], *, same: Callable[[S, S], bool] = operator.eq
) -> Difference[K, S]:
    """Compare two mappings by key. Specs must not be None.

    `same(desired, observed)` decides whether an object is up to date; it is not called for identical objects.
    """
    creates: dict[K, S] = {}
    changes: dict[K, Change[S]] = {}
    for key, spec in desired.items():
        existing = observed.get(key)
        if existing is None:
            creates[key] = spec
        elif existing is not spec and not same(spec, existing):
            changes[key] = Change(existing, spec)
    has_stale = len(observed) > len(desired) - len(creates)
    deletes = {key: spec for key, spec in observed.items() if key not in desired} if has_stale else {}
    return Difference(creates=creates, changes=changes, deletes=deletes)


def is_drift(key: K, before: S | None, after: S | None, expected: Mapping[K, S]) -> bool:
    """Check whether an edit undoes another process's change, and does not just follow the node's devices and routes.

    `before` and `after` are None for an absent object, and `expected` is the result of `still_expected`.
    """
    return key not in expected if after is None else before != expected.get(key)


def still_expected(expected: Mapping[K, S], observed: Mapping[K, S], edited: Iterable[K]) -> dict[K, S]:
    """Return each object as it was when it last needed no edit. Call this with the keys of each plan."""
    result = dict(observed)
    for key in edited:
        result.pop(key, None)
        if key in expected:
            result[key] = expected[key]
    return result


@dataclass(frozen=True, slots=True, kw_only=True)
class Step(Generic[T]):
    """A change to one object of a tree, with the properties that determine its order.

    `rank` is the object's depth, so children rank higher than parents. `widens` is set if a CHANGE raises the
    object's bandwidth. A change that raises one value and lowers another must be two steps.
    """

    verb: Verb
    rank: int
    widens: bool = False
    what: T


def safe_order(steps: Iterable[Step[T]]) -> tuple[T, ...]:
    """Order steps so that no child exceeds its parent and nothing is deleted before its replacement exists.

    First shrink, children before parents; then widen and create, parents before children; then delete, children
    before parents. The sort is stable. Shrinking first also keeps the children's sum within their parent while
    bandwidth moves between them.
    """
    return tuple(step.what for step in sorted(steps, key=_sort_key))


def _sort_key(step: Step[T]) -> tuple[int, int]:
    if step.verb is Verb.DELETE:
        return 2, -step.rank
    if step.verb is Verb.CHANGE and not step.widens:
        return 0, -step.rank
    return 1, step.rank
