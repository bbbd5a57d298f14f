"""A snapshot of the kernel state that planning depends on."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from netqos.backend.new_devices import Pair
from netqos.linux.network.topology import Device, Routes
from netqos.linux.traffic_control.root_qdisc import Root
from netqos.model.ids import PodUid
from netqos.model.levels import Direction
from netqos.model.plan import ObservedState
from netqos_tc.model import handles
from netqos_tc.model.class_names import ClassName
from netqos_tc.model.keys import ClassKey, ElementKey, Key, RedirectKey, RootKey
from netqos_tc.model.specs import ClassSpec, ElementSpec, PriorityRewrite, Spec
from netqos_tc.model.topology import Hook


@dataclass(frozen=True, slots=True, kw_only=True)
class TcObserved(ObservedState):
    """The tc backend's observed state. The inherited field `ours` maps each `Key` to its `Spec`.

    - `roots`: foreign root qdiscs by ifindex.
    - `names`: names of the devices that have a managed tree.
    - `saved`: original root qdiscs from the state directory, by device name.
    - `last_minors`: the last known minor of each owner, so that classes survive a flush of the nft table.
    - `routes`, `devices`, `hooks`: how workloads are reached, and the foreign filters on those devices.
    - `plain_devices`: the devices with an `ingress` qdisc and no sandbox behind them (`netqos_tc.kernel.sandboxes`).
    - `node_addresses`: the node's own addresses, read only on a kernel without `fib`.
    - `ports`: the bridge port of each address, read only if some port cannot be redirected or needs a limiter.
    - `own_hooks`: devices whose clsact qdisc netqos created, even if its filter was deleted since.
    - `pairs`: the node's ends of veth pairs, and how far their CNI chains have come.
    - `expected`: each object as it was when it last needed no edit. Any other state is drift.
    - `foreign_ifb`: a description of a foreign device that has the IFB's name or index, or None.
    - `net_classes`: `net_cls.classid` by cgroup path; None with cgroup v2 or if net_cls is not mounted.
    - `rewrites`: foreign rules that set the packet priority.
    - `edge_matches`: the direction and address of each element of the edge table that has matched a packet.
    - `last_pod_devices`: the veth or bridge through which each address of a listed pod was last reached.
    """

    roots: Mapping[int, Root] = field(default_factory=dict)
    names: Mapping[int, str] = field(default_factory=dict)
    saved: Mapping[str, Root] = field(default_factory=dict)
    last_minors: Mapping[ClassName, int] = field(default_factory=dict)
    routes: Routes = field(default_factory=Routes)
    devices: Mapping[int, Device] = field(default_factory=dict)
    hooks: Mapping[int, Hook] = field(default_factory=dict)
    plain_devices: frozenset[int] = frozenset()
    node_addresses: frozenset[str] = frozenset()
    ports: Mapping[str, int] = field(default_factory=dict)
    own_hooks: frozenset[int] = frozenset()
    pairs: Mapping[int, Pair] = field(default_factory=dict, compare=False)
    expected: Mapping[Key, Spec] = field(default_factory=dict, compare=False)
    foreign_ifb: str | None = None
    net_classes: Mapping[str, int] | None = None
    rewrites: tuple[PriorityRewrite, ...] = ()
    edge_matches: frozenset[tuple[Direction, str]] = frozenset()
    last_pod_devices: Mapping[tuple[PodUid, str], int] = field(default_factory=dict)

    def device_name(self, ifindex: int) -> str:
        """Return a device's name, or `device N` if it is unknown."""
        known = self.devices.get(ifindex)
        return known.name if known is not None else f"device {ifindex}"

    def classes_on(self, ifindex: int) -> Mapping[int, ClassSpec]:
        """Return the total and level classes of a device, by minor."""
        keys = {minor: ClassKey(ifindex, minor) for minor in handles.INNER}
        specs_by_minor = {minor: self.specs.get(key) for minor, key in keys.items()}
        return {minor: spec for minor, spec in specs_by_minor.items() if isinstance(spec, ClassSpec)}

    @property
    def specs(self) -> Mapping[Key, Spec]:
        """`ours` with this backend's key and spec types."""
        return self.ours  # type: ignore[return-value]  # a backend's own keys and specs (see ObservedState)

    @property
    def redirects(self) -> Mapping[RedirectKey, Spec]:
        """The IFB redirects on existing devices."""
        keys = map(RedirectKey, self.devices)
        return {key: self.specs[key] for key in keys if key in self.specs}

    @property
    def trees(self) -> tuple[int, ...]:
        """The ifindexes of the devices that have a managed root qdisc."""
        return tuple(sorted(key.ifindex for key in self.specs if isinstance(key, RootKey)))

    @property
    def classes(self) -> Mapping[ClassKey, ClassSpec]:
        """The classes of all managed trees."""
        return {
            key: spec
            for key, spec in self.specs.items()
            if isinstance(key, ClassKey) and isinstance(spec, ClassSpec)
        }

    @property
    def elements(self) -> Mapping[ElementKey, ElementSpec]:
        """The elements of all managed maps."""
        return {
            key: spec
            for key, spec in self.specs.items()
            if isinstance(key, ElementKey) and isinstance(spec, ElementSpec)
        }
