"""The payload of a tc operation, and queries over a list of operations."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from netqos.linux.traffic_control.root_qdisc import Root
from netqos.model.plan import Operation, Verb
from netqos_tc.model import handles
from netqos_tc.model.handles import IFB_INDEX
from netqos_tc.model.keys import (
    ClassKey,
    EdgeKey,
    ElementKey,
    Key,
    LinkKey,
    RedirectKey,
    RootKey,
    RulesKey,
    SetKey,
    TableKey,
)
from netqos_tc.model.specs import RedirectSpec, Spec


@dataclass(frozen=True, slots=True, kw_only=True)
class Edit:
    """A change to one object, from its observed to its desired spec; None means absent.

    Operations on the objects in `needs`, if the plan has any, must succeed first. `original_root` is the root qdisc
    that a managed root replaces or restores. `is_repair` is as in `Operation`.
    """

    key: Key
    before: Spec | None
    after: Spec | None
    needs: tuple[Key, ...] = ()
    original_root: Root | None = None
    device: str = ""
    is_repair: bool = True


def keys(plan: Iterable[Operation]) -> list[Key]:
    """Return the keys of the objects that the operations touch."""
    return [operation.payload.key for operation in plan if isinstance(operation.payload, Edit)]


def written_specs(plan: Iterable[Operation]) -> dict[Key, Spec]:
    """Return the desired specs of the objects that the operations create or change."""
    edits = [operation.payload for operation in plan if isinstance(operation.payload, Edit)]
    return {edit.key: edit.after for edit in edits if edit.after is not None}


def own_hooks(plan: Iterable[Operation]) -> frozenset[int]:
    """Return the devices whose clsact qdisc the operations create or adopt."""
    edits = [operation.payload for operation in plan if isinstance(operation.payload, Edit)]
    return frozenset(
        edit.key.ifindex
        for edit in edits
        if isinstance(edit.key, RedirectKey) and isinstance(edit.after, RedirectSpec) and edit.after.owns_hook
    )


def rebuilt_devices(plan: Iterable[Operation]) -> frozenset[int]:
    """Return the devices whose root qdisc the operations create, replace or delete."""
    return frozenset(key.ifindex for key in keys(plan) if isinstance(key, RootKey))


def device_of(key: Key) -> int | None:
    """Return an object's ifindex, or None for the nft tables and their contents."""
    return None if isinstance(key, TableKey | EdgeKey | ElementKey | SetKey | RulesKey) else key.ifindex


def touches_loop(plan: Iterable[Operation]) -> bool:
    """Check whether the operations touch the control loop's classes, their qdisc or device, or its counters."""
    return any(_touches_loop(operation.payload) for operation in plan if isinstance(operation.payload, Edit))


def _touches_loop(edit: Edit) -> bool:
    key = edit.key
    if isinstance(key, EdgeKey):
        return edit.before is None or edit.after is None
    return isinstance(key, RootKey | LinkKey) or (isinstance(key, ClassKey) and key.minor in handles.INNER)


def replaced_roots(operations: Iterable[Operation]) -> list[tuple[int, str, Root]]:
    """Return the ifindex, name and original root qdisc of each uplink that gets a managed tree."""
    created = (operation.payload for operation in operations if operation.verb is Verb.CREATE)
    return [
        (edit.key.ifindex, edit.device, edit.original_root)
        for edit in created
        if isinstance(edit, Edit) and isinstance(edit.key, RootKey)
        if edit.original_root is not None and edit.key.ifindex != IFB_INDEX
    ]
