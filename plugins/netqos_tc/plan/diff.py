"""Turn the difference between desired and observed objects into ordered operations.

The order keeps packets flowing at every step: shrink classes, then widen and create them from the root down, then
map packets to the new leaves, and last delete from the leaves up (`netqos.engine.reconcile.safe_order`). An object
that disappears with its parent gets no operation of its own.

Parents are created before children, because HTB silently turns a class whose parent is missing into a root class,
limited only by its own rate.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from netqos.engine.reconcile import Difference, diff, is_drift, safe_order
from netqos.linux.traffic_control.root_qdisc import Root
from netqos.model.plan import Operation
from netqos_tc.htb.queue_lengths import gso_bytes
from netqos_tc.model import describe, handles
from netqos_tc.model.edits import Edit, device_of
from netqos_tc.model.keys import (
    ClassKey,
    EdgeKey,
    ElementKey,
    ElementMap,
    FilterKey,
    Key,
    LimiterKey,
    LinkKey,
    ProgramKey,
    RedirectKey,
    RootKey,
    RulesKey,
    SetKey,
    TableKey,
)
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.specs import ClassSpec, EdgeSpec, LeafQueueSpec, Spec
from netqos_tc.plan import order
from netqos_tc.plan.deferral import Unlisted, lost_elements, without_higher_rates
from netqos_tc.plan.impact import NODE_LEAVES

_GSO_PACKET_BYTES: Final = gso_bytes(1500)
_SHARED: Final = frozenset({*handles.INNER, *NODE_LEAVES})
"""The classes that carry the traffic of the host or of several workloads."""


def is_in_debt(key: Key, spec: Spec, observed: Spec) -> bool:
    """Check whether a shared class may have more than a second of token debt, so that its tree must be recreated.

    HTB records excess traffic as time at the current rate (`ctokens`, and `tokens` for a top-level class; see
    htb_charge_class in net/sched/sch_htb.c). Neither a higher rate nor a larger burst clears the debt, which is
    capped at 60 s. One GSO packet at 8 kbit/s takes 65 s, so a class that was set below one such packet per second
    would block the node long after it is repaired.
    """
    if not (isinstance(key, ClassKey) and isinstance(spec, ClassSpec) and isinstance(observed, ClassSpec)):
        return False
    if key.minor not in _SHARED:
        return False
    is_slow = observed.ceil < _GSO_PACKET_BYTES <= spec.ceil
    return is_slow or (key.minor == handles.TOTAL and observed.rate < _GSO_PACKET_BYTES <= spec.rate)


def operations(
    desired: Mapping[Key, Spec],
    observed: TcObserved,
    names: describe.Names,
    *,
    complete: bool,
    unlisted: Unlisted | None = None,
) -> tuple[Operation, ...]:
    """Return the ordered operations from `observed` to `desired`.

    Without `complete`, the plan only adds, with three exceptions: a damaged table or a stuck queue is repaired, a
    workload's ceiling follows its known limit, and an address that moved to another workload is mapped to that
    workload's class.

    Pass `unlisted` if the policy is known and only these pods are missing: then every change is made that spares
    them.
    """
    if unlisted is not None:
        desired = without_higher_rates(desired, observed)
    difference = diff(desired, observed.specs)
    broken = _broken_trees(difference) | (_trees_in_debt(difference) if complete else frozenset())
    if not complete and broken:
        desired = {key: spec for key, spec in desired.items() if device_of(key) not in broken}
    if broken:
        difference = diff(desired, _without_trees(broken, observed))
    edits = _edits(difference, desired, observed, names)
    if unlisted is not None:
        edits = [edit for edit in edits if unlisted.allows(edit)]
    elif not complete:
        edits = [edit for edit in edits if edit.before is None or _is_safe_when_incomplete(edit)]
    causes = order.Causes(edits)
    return safe_order(order.step(edit, causes.of(edit), names, desired) for edit in edits)


def _is_safe_when_incomplete(edit: Edit) -> bool:
    before = edit.before
    after = edit.after
    if isinstance(before, ClassSpec) and isinstance(after, ClassSpec) and isinstance(edit.key, ClassKey):
        is_workload = edit.key.minor not in handles.kind_on(edit.key.ifindex).fixed
        is_in_place = (before.parent, before.prio) == (after.parent, after.prio)
        return is_workload and is_in_place and before.rate >= after.rate
    if isinstance(before, LeafQueueSpec) and before.is_stuck:
        return after is not None
    if isinstance(before, EdgeSpec) and isinstance(after, EdgeSpec):
        return not lost_elements(before, after)
    return isinstance(edit.key, TableKey | ElementKey | LimiterKey) and after is not None


def _broken_trees(difference: Difference[Key, Spec]) -> frozenset[int]:
    """Return the trees that cannot be repaired in place: the root differs, or a fixed class has the wrong parent."""
    broken_devices = set()
    for key, change in difference.changes.items():
        is_misplaced = (
            isinstance(key, ClassKey)
            and isinstance(change.new, ClassSpec)
            and isinstance(change.old, ClassSpec)
            and key.minor in handles.kind_on(key.ifindex).fixed
            and change.new.parent != change.old.parent
        )
        if is_misplaced or isinstance(key, RootKey):
            broken_devices.add(device_of(key) or 0)
    return frozenset(broken_devices)


def _trees_in_debt(difference: Difference[Key, Spec]) -> frozenset[int]:
    return frozenset(
        device_of(key) or 0
        for key, change in difference.changes.items()
        if is_in_debt(key, change.new, change.old)
    )


def _without_trees(broken: frozenset[int], observed: TcObserved) -> dict[Key, Spec]:
    """Return the observed objects without the trees that will be recreated; their devices and hooks stay."""
    return {
        key: spec
        for key, spec in observed.specs.items()
        if device_of(key) not in broken or isinstance(key, LinkKey | RedirectKey | ProgramKey)
    }


def _edits(
    difference: Difference[Key, Spec],
    desired: Mapping[Key, Spec],
    observed: TcObserved,
    names: describe.Names,
) -> list[Edit]:
    roots = [key.ifindex for key in desired if isinstance(key, RootKey)]
    pairs: list[tuple[Key, Spec | None, Spec | None]] = [
        *((key, _root_before(key, observed), spec) for key, spec in difference.creates.items()),
        *((key, change.old, change.new) for key, change in difference.changes.items()),
        *_deletes(difference.deletes),
    ]
    blockers = order.blockers(pairs)
    return [
        Edit(
            key=key,
            before=before,
            after=after,
            needs=order.prerequisites(key, after, roots)
            if after is not None
            else order.blockers_of(key, blockers),
            original_root=_foreign_root(key, after, observed),
            device=names.device(device_of(key) or 0),
            is_repair=_is_repair(key, before, after, observed),
        )
        for key, before, after in pairs
    ]


def _is_repair(key: Key, before: Spec | None, after: Spec | None, observed: TcObserved) -> bool:
    expected = observed.expected.get(key)
    if isinstance(before, EdgeSpec) and isinstance(expected, EdgeSpec):
        # Most kernels delete a chain with its device.
        return before.on_devices(observed.devices) != expected.on_devices(observed.devices)
    return is_drift(key, before, after, observed.expected)


def _root_before(key: Key, observed: TcObserved) -> Spec | None:
    """Return the existing root when a broken tree is recreated over it."""
    return observed.specs.get(key) if isinstance(key, RootKey) else None


def _deletes(deletes: Mapping[Key, Spec]) -> list[tuple[Key, Spec | None, Spec | None]]:
    """Order the deletions, leaving out objects that disappear with their device, root, class or table."""
    links = {key.ifindex for key in deletes if isinstance(key, LinkKey)}
    removed_trees = links | {key.ifindex for key in deletes if isinstance(key, RootKey)}
    is_table_deleted = TableKey() in deletes
    explicit = [
        key
        for key in deletes
        if isinstance(key, LinkKey | RedirectKey | LimiterKey | ProgramKey | TableKey | EdgeKey)
        or (isinstance(key, RootKey) and key.ifindex not in links)
        or (isinstance(key, ElementKey) and (key.map is ElementMap.NC or not is_table_deleted))
        or (isinstance(key, SetKey | RulesKey) and not is_table_deleted)
        or (isinstance(key, ClassKey | FilterKey) and key.ifindex not in removed_trees)
    ]
    explicit.sort(key=lambda key: -_depth(key, deletes))
    return [(key, deletes[key], None) for key in explicit]


def _depth(key: Key, specs: Mapping[Key, Spec]) -> int:
    """Count a class's ancestors in `specs`, itself included. HTB cannot delete a class that has children."""
    depth = 0
    while isinstance(key, ClassKey) and isinstance(spec := specs.get(key), ClassSpec):
        key = ClassKey(key.ifindex, handles.minor_of(spec.parent))
        depth += 1
    return depth


def _foreign_root(key: Key, after: Spec | None, observed: TcObserved) -> Root | None:
    if not isinstance(key, RootKey):
        return None
    if after is not None:
        return observed.roots.get(key.ifindex)
    return observed.saved.get(observed.names.get(key.ifindex, ""))
