"""A model of the kernel that applies planned operations, and rejects those that HTB or nftables would reject."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from ipaddress import ip_address

from netqos.linux.network.topology import Device, Route, Routes
from netqos.linux.traffic_control.root_qdisc import Root
from netqos.model.levels import Direction
from netqos.model.plan import Operation
from netqos_tc.classifier import rules
from netqos_tc.model import handles
from netqos_tc.model.class_names import ClassName
from netqos_tc.model.edits import Edit, device_of
from netqos_tc.model.keys import (
    ClassKey,
    EdgeKey,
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
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.specs import ClassSpec, EdgeSpec, ElementSpec, FilterSpec, RedirectSpec, RulesSpec, Spec

BRIDGE = 50
"""The index of the bridge through which all workloads are reached."""

PORT = 51
"""The index of its only workload port."""


class Refused(Exception):
    """The kernel would refuse this operation here."""


class ModelKernel:
    """The kernel's objects by key. `roots` holds each device's original root qdisc."""

    def __init__(self, roots: Mapping[int, Root]) -> None:
        self.specs: dict[Key, Spec] = {}
        self.roots = dict(roots)
        self.saved: dict[str, Root] = {}
        self._deleting: set[int] = set()
        self.names = {ifindex: f"up{ifindex}" for ifindex in roots}
        self.routes = Routes.of(
            Route(version, length, int(ip_address(network)), 0, BRIDGE)
            for version, length, network in ((4, 16, "10.88.0.0"), (6, 64, "fd00:88::"))
        )
        self.devices = {
            BRIDGE: Device(name="br0", kind="bridge", filtered=frozenset({4, 6})),
            PORT: Device(name="veth1", kind="veth", master=BRIDGE),
            52: Device(name="eth1", master=BRIDGE),
        }

    def observe(self, *, last_minors: Mapping[ClassName, int] | None = None) -> TcObserved:
        trees = {key.ifindex for key in self.specs if isinstance(key, RootKey)}
        return TcObserved(
            ours=dict(self.specs),  # type: ignore[arg-type]  # the backend's own keys
            roots={ifindex: root for ifindex, root in self.roots.items() if ifindex not in trees},
            names={ifindex: self.names.get(ifindex, handles.IFB_NAME) for ifindex in trees},
            routes=self.routes,
            devices=self.devices,
            saved=dict(self.saved),
            last_minors=last_minors or {},
        )

    def apply(self, operations: Iterable[Operation], *, held: Iterable[str] = ()) -> None:
        """Apply the operations that depend on none of the deferred incidents in `held`.

        A tree that the plan deletes needs no class for a new element, whose packets use the default class.
        """
        edits = [
            (operation.payload, {operation.incident, *operation.awaits})
            for operation in operations
            if isinstance(operation.payload, Edit)
        ]
        self._deleting = {
            edit.key.ifindex for edit, _ in edits if isinstance(edit.key, RootKey) and not edit.after
        }
        for edit, needed in edits:
            if needed.isdisjoint(held):
                self._apply(edit)

    def _apply(self, edit: Edit) -> None:
        if edit.before != self.specs.get(edit.key):
            raise Refused(f"{edit.key} differs from the spec that the plan assumed")
        match edit.key:
            case LinkKey() | RedirectKey() | RootKey():
                self._device(edit)
            case ClassKey():
                self._class(edit.key, edit.after)
            case QueueKey(ifindex, minor):
                self._need(ClassKey(ifindex, minor))
                if self._children(ifindex, minor):
                    raise Refused(f"{edit.key}: an inner class has no queue")
                self._put(edit)
            case FilterKey(ifindex):
                self._need(RootKey(ifindex))
                self._put(edit)
            case TableKey() | EdgeKey():
                self._table(edit)
            case ElementKey():
                self._need(TableKey())
                self._put(edit)
            case SetKey() | RulesKey():
                self._looked_up(edit, edit.key)

    def _looked_up(self, edit: Edit, key: SetKey | RulesKey) -> None:
        if isinstance(key, SetKey):
            self._set(edit, key)
        else:
            self._rules(edit, key)

    def _set(self, edit: Edit, key: SetKey) -> None:
        self._need(TableKey())
        users = [
            rules_key
            for rules_key, spec in self.specs.items()
            if isinstance(spec, RulesSpec) and key in spec.sets
        ]
        if users and edit.after is None:
            raise Refused(f"{key} is looked up by {users[0]}")
        self._put(edit)

    def _rules(self, edit: Edit, key: RulesKey) -> None:
        """Change a chain and its verdict map element atomically. Every class that the chain selects must exist."""
        self._need(TableKey())
        if isinstance(edit.after, RulesSpec):
            for looked_up in edit.after.sets:
                self._need(looked_up)
            for root in self._trees(key.direction):
                for _item, minor in rules.classes(edit.after):
                    self._need(ClassKey(root, minor))
        self._put(edit)

    def _trees(self, direction: Direction) -> list[int]:
        """Return the devices with a tree of one direction, except trees that are being deleted."""
        roots = [key.ifindex for key in self.specs if isinstance(key, RootKey)]
        return [
            ifindex for ifindex in roots if _direction(ifindex) is direction and ifindex not in self._deleting
        ]

    def _device(self, edit: Edit) -> None:
        match edit.key:
            case LinkKey(ifindex):
                self._link(edit, ifindex)
            case RedirectKey():
                self._redirect(edit)
            case RootKey(ifindex):
                self._root(edit, ifindex)
            case _:
                raise TypeError(edit.key)

    def _link(self, edit: Edit, ifindex: int) -> None:
        """Create, change or delete a device. Deleting a device deletes its objects."""
        if edit.after is None:
            if any(isinstance(key, RedirectKey) for key in self.specs):
                raise Refused(
                    f"{edit.key} is deleted while packets are redirected to it, which would drop them"
                )
            self.specs = {key: spec for key, spec in self.specs.items() if device_of(key) != ifindex}
        self._put(edit)

    def _redirect(self, edit: Edit) -> None:
        if isinstance(edit.after, RedirectSpec):
            kind = handles.kind_on(edit.after.target)
            self._need(LinkKey(edit.after.target))
            self._need(RootKey(edit.after.target))
            for minor in kind.fixed:
                self._need(ClassKey(edit.after.target, minor))
        self._put(edit)

    def _root(self, edit: Edit, ifindex: int) -> None:
        if ifindex == handles.IFB_INDEX:
            self._need(LinkKey(ifindex))
        elif edit.after is not None and edit.before is None:
            self.saved[self.names[ifindex]] = self.roots[ifindex]
        self.specs = {
            key: spec
            for key, spec in self.specs.items()
            if device_of(key) != ifindex or isinstance(key, LinkKey)
        }
        if edit.after is None:
            self.saved.pop(self.names.get(ifindex, ""), None)
        self._put(edit)

    def _table(self, edit: Edit) -> None:
        if isinstance(edit.after, EdgeSpec):
            for direction, minor in edit.after.leaves:
                for root in self._trees(direction):
                    self._need(ClassKey(root, minor))
        if edit.after is None and edit.key == TableKey():
            self.specs = {
                key: spec
                for key, spec in self.specs.items()
                if not isinstance(key, ElementKey | SetKey | RulesKey)
            }
        self._put(edit)

    def _class(self, key: ClassKey, spec: Spec | None) -> None:
        if not isinstance(spec, ClassSpec):
            self._delete_class(key)
            return
        if spec.rate < 1 or spec.ceil < spec.rate:
            raise Refused(f"{key}: rate {spec.rate}, ceil {spec.ceil}")
        parent = handles.minor_of(spec.parent)
        self._need(ClassKey(key.ifindex, parent) if parent else RootKey(key.ifindex))
        existing = self.specs.get(key)
        if isinstance(existing, ClassSpec):
            spec = replace(spec, parent=existing.parent)  # HTB silently ignores a new parent
        elif parent:
            self.specs.pop(QueueKey(key.ifindex, parent), None)  # a leaf that gets a child loses its queue
        self.specs[key] = spec

    def _delete_class(self, key: ClassKey) -> None:
        if self._children(key.ifindex, key.minor):
            raise Refused(f"{key} has children")
        for other, spec in self.specs.items():
            is_users = isinstance(other, FilterKey) and other.ifindex == key.ifindex
            if is_users and isinstance(spec, FilterSpec) and spec.minor == key.minor:
                raise Refused(f"{key} is in use by {other}")
            is_element = isinstance(other, ElementKey) and other.map.direction is _direction(key.ifindex)
            if is_element and isinstance(spec, ElementSpec) and spec.minor == key.minor:
                raise Refused(f"{other} still maps to {key}: its packets would be misclassified")
            if isinstance(spec, EdgeSpec) and (_direction(key.ifindex), key.minor) in spec.leaves:
                raise Refused(f"{other} still maps to {key}: its packets would be misclassified")
            is_ruled = isinstance(other, RulesKey) and other.direction is _direction(key.ifindex)
            if is_ruled and isinstance(spec, RulesSpec) and key.minor in dict(rules.classes(spec)).values():
                raise Refused(f"{other} still maps to {key}: its packets would be misclassified")
        del self.specs[key]
        self.specs.pop(QueueKey(key.ifindex, key.minor), None)

    def _children(self, ifindex: int, minor: int) -> list[ClassKey]:
        parent = handles.class_id(minor, ifindex)
        return [
            key
            for key, spec in self.specs.items()
            if isinstance(key, ClassKey)
            and key.ifindex == ifindex
            and isinstance(spec, ClassSpec)
            and spec.parent == parent
        ]

    def _need(self, key: Key) -> None:
        if key not in self.specs:
            raise Refused(f"{key} is not there")

    def _put(self, edit: Edit) -> None:
        if edit.after is None:
            self.specs.pop(edit.key, None)
            return
        if isinstance(edit.key, ElementKey) and isinstance(edit.after, ElementSpec):
            for root in self._trees(edit.key.map.direction):
                self._need(ClassKey(root, edit.after.minor))
        self.specs[edit.key] = edit.after


def _direction(ifindex: int) -> Direction:
    return handles.kind_on(ifindex).direction
