"""Turn the difference between desired and observed objects into ordered operations.

Maps are filled before the programs that read them are attached, and fq exists before packets are stamped. Deletions
follow in the opposite order.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Final

from netqos.engine.reconcile import diff, is_drift
from netqos.linux.network.link_kinds import BOND_KINDS
from netqos.linux.traffic_control.root_qdisc import Root
from netqos.model.desired import DesiredState
from netqos.model.plan import Operation, Verb
from netqos_ebpf.kernel.values import CRITICAL_SLOT, Policy, Program, Slot, SlotRule, Uplink
from netqos_ebpf.plan import describe
from netqos_ebpf.plan.objects import (
    DATAPATH,
    DEAD_LINKS,
    DOWNLOADS,
    OTHER_LAYOUTS,
    AddressKey,
    CgroupKey,
    DatapathKey,
    DeadLinksKey,
    DeviceKey,
    DownloadsKey,
    EntryKey,
    FqDeviceKey,
    FqLimitsKey,
    HookKey,
    Key,
    Layout,
    LookupKey,
    Observed,
    OtherLayoutsKey,
    PolicyKey,
    QdiscKey,
    RulesKey,
    SiblingKey,
    SlotKey,
    UplinkKey,
)
from netqos_ebpf.plan.slots import owner_of

_ORDER: Final = (
    *(DatapathKey, QdiscKey, FqLimitsKey, SlotKey, RulesKey, AddressKey, SiblingKey, CgroupKey),
    *(DeviceKey, FqDeviceKey, PolicyKey, UplinkKey, DownloadsKey, OtherLayoutsKey, HookKey, DeadLinksKey),
)
_DENIES: Final = {
    Program.FROM_POD: "egress",
    Program.TO_POD: "ingress",
    Program.IN_POD: "ingress",
    Program.TO_SIBLING: "ingress",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Edit:
    """The payload of an operation. `after` None deletes; it is skipped if an edit of one of `needs` has failed.

    For a qdisc, `root` is the foreign root that it replaces or restores, and `is_uplink` asks for one fq per queue.
    """

    key: Key
    before: object
    after: object
    needs: tuple[Key, ...] = ()
    rules: tuple[SlotRule, ...] = ()
    device: str = ""
    root: Root | None = None
    is_uplink: bool = False


def make_operations(
    desired: DesiredState, layout: Layout, observed: Observed
) -> tuple[tuple[Operation, ...], tuple[Operation, ...]]:
    """Return the operations to apply in order, and those that wait for a source."""
    if desired.lacks_uplink:
        return (), ()
    changes = diff(layout.specs, observed.specs)
    pairs: list[tuple[Key, object, object]] = [
        *((key, None, spec) for key, spec in changes.creates.items()),
        *((key, change.old, change.new) for key, change in changes.changes.items()),
        # Removing the maps removes their entries.
        *(
            (key, spec, None)
            for key, spec in changes.deletes.items()
            if layout.specs or not isinstance(key, EntryKey)
        ),
    ]
    edits = sorted((_edit(*pair, layout=layout, observed=observed) for pair in pairs), key=_position)
    listed = _listed_slots(desired, observed) if edits and not desired.complete else frozenset[int]()
    now = list[Operation]()
    later = list[Operation]()
    for edit in edits:
        operation = _operation(edit, layout, observed)
        if desired.complete or edit.key in layout.displaced or _is_safe(edit, desired, observed, listed):
            now.append(operation)
        else:
            later.append(replace(operation, concerns=()) if edit.after is None else operation)
    return tuple(now), tuple(later)


def edited_keys(operations: tuple[Operation, ...]) -> list[Key]:
    """Return the keys of the objects that operations change."""
    return [operation.payload.key for operation in operations if isinstance(operation.payload, Edit)]


def touches_levels(operations: tuple[Operation, ...]) -> bool:
    """Check whether operations change the maps or levels that the control loop reads."""
    return any(isinstance(key, DatapathKey | PolicyKey) for key in edited_keys(operations))


def after_operations(observed: Observed, operations: tuple[Operation, ...]) -> Observed:
    """Return the state that successful operations leave."""
    written = {
        operation.payload.key: operation.payload.after
        for operation in operations
        if isinstance(operation.payload, Edit)
    }
    specs = {**observed.specs, **written}
    return replace(observed, ours={key: spec for key, spec in specs.items() if spec is not None})


def _edit(key: Key, before: object, after: object, *, layout: Layout, observed: Observed) -> Edit:
    edit = Edit(key=key, before=before, after=after, needs=tuple(_needs(key, after, layout, observed)))
    if isinstance(key, RulesKey):
        return replace(edit, rules=layout.rules.get(key, ()))
    if isinstance(key, FqLimitsKey):
        return replace(edit, device=observed.network.device_name(key.ifindex))
    if isinstance(key, QdiscKey):
        device = observed.network.device_name(key.ifindex)
        queues = observed.network.queues.get(key.ifindex)
        root = observed.saved.get(device) if before is not None else queues.root if queues else None
        return replace(
            edit, device=device, root=root, is_uplink=_carries_uplink(key.ifindex, layout, observed)
        )
    return edit


def _carries_uplink(ifindex: int, layout: Layout, observed: Observed) -> bool:
    devices = observed.network.devices
    master = devices[ifindex].master if ifindex in devices else 0
    return ifindex in layout.uplinks or (master in layout.uplinks and devices[master].kind in BOND_KINDS)


def _needs(key: Key, after: object, layout: Layout, observed: Observed) -> Iterator[Key]:
    if key == OTHER_LAYOUTS and layout.specs:
        yield DATAPATH
    if after is None:
        if isinstance(key, SlotKey):  # a freed number must not be reachable when it is reused
            yield from (
                observed_key
                for observed_key, slot in observed.specs.items()
                if isinstance(observed_key, LookupKey) and slot == key.number
            )
        return
    if key != DATAPATH:
        yield DATAPATH
    yield from _prerequisites(key, after, layout)


def _prerequisites(key: Key, after: object, layout: Layout) -> Iterator[Key]:
    """Yield the objects that must exist before this one is written."""
    if isinstance(key, HookKey):
        yield OTHER_LAYOUTS  # both layouts' programs would charge each packet
    elif key == DOWNLOADS:  # without its cgroup, a critical service would count as a download
        yield from (
            desired_key
            for desired_key, slot in layout.specs.items()
            if isinstance(desired_key, CgroupKey) and slot == CRITICAL_SLOT
        )
    elif isinstance(key, FqDeviceKey):
        yield QdiscKey(key.ifindex)
    elif isinstance(key, LookupKey) and isinstance(after, int):
        yield SlotKey(after)
    elif isinstance(key, RulesKey):
        yield from map(SlotKey, (key.slot, *(rule.slot for rule in layout.rules[key] if rule.slot)))
    elif isinstance(after, Slot) and after.parent:
        yield SlotKey(after.parent)


def _position(edit: Edit) -> tuple[bool, int, bool]:
    rank = _ORDER.index(type(edit.key))
    slot = edit.after or edit.before
    is_rule = isinstance(slot, Slot) and slot.parent != 0
    if edit.after is None and edit.key == DOWNLOADS:
        return False, 0, False  # while the uplinks still confine it to image pulls
    if edit.after is None and edit.key != OTHER_LAYOUTS:
        return True, -rank, not is_rule
    return False, rank, is_rule


def _listed_slots(desired: DesiredState, observed: Observed) -> frozenset[int]:
    """Return the existing slots of the listed pods and of their rules."""
    owners = set(map(owner_of, desired.pods))
    slots = observed.slots
    pods = {number for number, slot in slots.items() if slot.owner in owners}
    return frozenset(pods | {number for number, slot in slots.items() if slot.parent in pods})


def _is_safe(edit: Edit, desired: DesiredState, observed: Observed, listed: frozenset[int]) -> bool:
    """Check whether an edit is right whatever the missing source will deliver."""
    key = edit.key
    has_lost_fq = isinstance(key, FqDeviceKey) and QdiscKey(key.ifindex) not in observed.specs
    if key == DEAD_LINKS or has_lost_fq:
        return True
    if isinstance(key, HookKey) and OTHER_LAYOUTS in observed.specs:
        return False
    if edit.after is not None:
        # Whether a slot's connections are recorded also depends on the policy.
        needs_policy = isinstance(key, SlotKey) or not _follows_network(edit)
        is_new_value = edit.before is not None and isinstance(key, EntryKey) and needs_policy
        return desired.is_policy_known or not is_new_value
    if key == DOWNLOADS:
        return desired.is_policy_known
    slot = key.number if isinstance(key, SlotKey) else key.slot if isinstance(key, RulesKey) else None
    return desired.is_policy_known and (edit.before if isinstance(key, LookupKey) else slot) in listed


def _follows_network(edit: Edit) -> bool:
    """Check whether a change is only to a mode or to which lookups are made, which depend on qdiscs and routes."""
    before = edit.before
    after = edit.after
    if isinstance(before, Slot) and isinstance(after, Slot):
        return replace(before, by_flow=after.by_flow) == after
    if isinstance(before, Uplink) and isinstance(after, Uplink):
        return after == replace(
            before, has_flows=after.has_flows, has_siblings=after.has_siblings, has_pulls=after.has_pulls
        )
    if not (isinstance(before, Policy) and isinstance(after, Policy)):
        return False
    return before.mode is not after.mode and (before.total_bps, before.levels) == (
        after.total_bps,
        after.levels,
    )


def _operation(edit: Edit, layout: Layout, observed: Observed) -> Operation:
    key = edit.key
    subject = describe.subject(edit.key, observed.network)
    verb = Verb.DELETE if edit.after is None else Verb.CREATE if edit.before is None else Verb.CHANGE
    return Operation(
        verb=verb,
        subject=subject,
        detail=describe.detail(key, edit.before, edit.after, rules=len(edit.rules)),
        concerns=() if key == DATAPATH else tuple(dict.fromkeys(layout.concerns.get(key, ()))) or (subject,),
        denies=_denies(edit),
        is_repair=key != DEAD_LINKS and is_drift(key, edit.before, edit.after, observed.expected),
        payload=edit,
    )


def _denies(edit: Edit) -> str:
    """Name the part of a pod that depends on an edit; empty for all of it."""
    key = edit.key
    if isinstance(key, HookKey):
        return _DENIES.get(key.program, "")
    if isinstance(key, QdiscKey):
        return "" if edit.is_uplink else "ingress"
    if isinstance(key, SiblingKey):
        return "ingress"
    slot = edit.after if isinstance(edit.after, Slot) else None
    direction = key.direction if isinstance(key, RulesKey) else slot.direction if slot else None
    return f"rules-{direction.pod_word}" if direction is not None else ""
