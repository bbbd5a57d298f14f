"""The keys of the managed kernel objects, the observed state, and the layout that the planner fills.

Desired and observed objects are mappings with the same keys. Each key's docstring names the type of its spec.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import Final, cast

from netqos.backend.new_devices import Pair
from netqos.linux.network.topology import Device, Routes
from netqos.linux.traffic_control.root_qdisc import Root
from netqos.model.desired import DesiredPod, Team
from netqos.model.health import Finding
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.levels import Direction
from netqos.model.plan import ObservedState
from netqos.model.traffic import Unit
from netqos.model.weights import NO_WEIGHTS, Sharer, Weights
from netqos_ebpf.kernel.values import DOWNLOADS_SLOT, Downloads, Mode, Program, Slot, SlotRule

ROOT_HANDLE: Final = 0x4E530000
FQ_LIMIT: Final = 20_000
FQ_FLOW_LIMIT: Final = 10_000
"""Packets per flow. Stamped packets wait in fq, and with its default of 100 a UDP sender gets a third of its rate."""

FQ_ORPHAN_MASK: Final = 0xFFFF
"""fq tells the pods' flows apart by these bits of their hash. A packet waits for the next departure of the flows that
share them, so with the default of 1023, one connection in five waits behind a job with 256 flows.
"""


@dataclass(frozen=True, slots=True)
class DatapathKey:
    """The loaded programs and their maps; the spec is False if only remains of them exist."""


@dataclass(frozen=True, slots=True)
class OtherLayoutsKey:
    """The pins of releases with another map layout; the spec is a text that lists their versions."""


@dataclass(frozen=True, slots=True)
class DeadLinksKey:
    """The pinned tcx links of deleted devices, which are never desired."""


@dataclass(frozen=True, slots=True)
class QdiscKey:
    """A device's managed root qdisc; the spec is False unless every queue has fq with the right limits."""

    ifindex: int


@dataclass(frozen=True, slots=True)
class FqLimitsKey:
    """The raised limits of another program's fq; the spec is False unless every queue has them."""

    ifindex: int


@dataclass(frozen=True, slots=True)
class PolicyKey:
    """One set of three levels: a `Policy`."""

    domain: int
    direction: Direction


@dataclass(frozen=True, slots=True)
class UplinkKey:
    """The domains of a shaped device: an `Uplink`."""

    ifindex: int


@dataclass(frozen=True, slots=True)
class SlotKey:
    """The level and limits of a pod or rule: a `Slot`."""

    number: int


@dataclass(frozen=True, slots=True)
class RulesKey:
    """A pod's rules in one direction; the spec is their digest."""

    slot: int
    direction: Direction


@dataclass(frozen=True, slots=True)
class DeviceKey:
    """A pod's host-side device; the spec is its slot."""

    ifindex: int


@dataclass(frozen=True, slots=True)
class FqDeviceKey:
    """A pod's host-side device on which ingress waits in fq, although the mode is hold."""

    ifindex: int


@dataclass(frozen=True, slots=True)
class AddressKey:
    """A pod's address; the spec is its slot."""

    address: str


@dataclass(frozen=True, slots=True)
class SiblingKey:
    """The address of an ipvlan or macvlan pod, whose ingress is shaped on the uplink; the spec is its slot."""

    address: str


@dataclass(frozen=True, slots=True)
class DownloadsKey:
    """The slot of the host's downloads; the spec is a `Downloads`."""


@dataclass(frozen=True, slots=True)
class CgroupKey:
    """A cgroup v2 id; the spec is its slot."""

    cgroup_id: int


@dataclass(frozen=True, slots=True)
class HookKey:
    """A program on a device; the spec is False if it must be attached again. `namespace` is a pod's, or empty."""

    ifindex: int
    program: Program
    namespace: str = ""


LookupKey = DeviceKey | AddressKey | SiblingKey | CgroupKey
EntryKey = PolicyKey | UplinkKey | SlotKey | RulesKey | DownloadsKey | FqDeviceKey | LookupKey
Key = DatapathKey | OtherLayoutsKey | DeadLinksKey | QdiscKey | FqLimitsKey | HookKey | EntryKey

PRESENT: Final = True
"""The desired spec of the objects that are either intact or not."""

DATAPATH: Final = DatapathKey()
DEAD_LINKS: Final = DeadLinksKey()
DOWNLOADS: Final = DownloadsKey()
OTHER_LAYOUTS: Final = OtherLayoutsKey()


@dataclass(frozen=True, slots=True, kw_only=True)
class Queues:
    """A device's root qdisc. `flow_limit` is the smallest of its queues, or None unless all of them are fq."""

    root: Root
    flow_limit: int | None = None
    limit: int | None = None
    orphan_mask: int | None = None

    @property
    def is_foreign_fq(self) -> bool:
        """Whether another program, such as Cilium's bandwidth manager, has put fq on every queue."""
        return self.flow_limit is not None and not self.root.is_default and not self.root.owner

    @property
    def has_limits(self) -> bool:
        """Whether every queue has fq with limits that are large enough."""
        return (self.flow_limit or 0) >= FQ_FLOW_LIMIT and (self.limit or 0) >= FQ_LIMIT

    @property
    def is_ready(self) -> bool:
        """Whether every queue has fq with large enough limits, and keeps enough flows apart."""
        return self.has_limits and (self.orphan_mask or 0) >= FQ_ORPHAN_MASK


@dataclass(frozen=True, slots=True, kw_only=True)
class Network:
    """The node's devices, routes and root qdiscs.

    `headerless` devices have no Ethernet header. `peers` maps a pod's host-side device to the path of the pod's
    namespace and the ifindex there. `peer_addresses` has the addresses in the namespace behind a device, if neither a
    host route nor a bridge leads to it, or if the folder `podNamespaces` has other namespaces but not this one.
    """

    devices: Mapping[int, Device] = field(default_factory=dict)
    routes: Routes = field(default_factory=Routes)
    queues: Mapping[int, Queues] = field(default_factory=dict)
    headerless: frozenset[int] = frozenset()
    peers: Mapping[int, tuple[str, int]] = field(default_factory=dict)
    peer_addresses: Mapping[int, frozenset[str]] = field(default_factory=dict)
    counts_peer_redirects: bool = True

    def device_name(self, ifindex: int, /) -> str:
        """Return a device's name, or its index if it is gone."""
        known = self.devices.get(ifindex)
        return known.name if known is not None else f"device {ifindex}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Observed(ObservedState):
    """The managed objects and the network state that a plan depends on.

    `preceded` hooks run after a foreign filter and cannot be moved. `shared_ingress` are the uplinks, the tunnels and
    one port of each bridge, if they have a foreign program on their ingress; `shared_egress` are the overlay devices
    with one on their egress. `seen_siblings` are the addresses of `SiblingKey`s that have passed an uplink. `saved`
    holds the original root qdiscs by device name. `needs_clsact` means that programs are attached as filters, and
    `lacks_bpffs` that they would be tcx links if they could be pinned. `expected` has each object as it was when it
    last needed no edit; any other state is drift.
    """

    network: Network = field(default_factory=Network)
    preceded: frozenset[HookKey] = frozenset()
    shared_ingress: frozenset[int] = frozenset()
    shared_egress: frozenset[int] = frozenset()
    seen_siblings: frozenset[str] = frozenset()
    saved: Mapping[str, Root] = field(default_factory=dict)
    pairs: Mapping[int, Pair] = field(default_factory=dict, compare=False)
    needs_clsact: bool = False
    lacks_bpffs: bool = False
    expected: Mapping[Key, object] = field(default_factory=dict, compare=False)

    @property
    def specs(self) -> Mapping[Key, object]:
        """`ours`, with its key type."""
        return cast("Mapping[Key, object]", self.ours)

    @property
    def slots(self) -> dict[int, Slot]:
        """The slots in use, by number."""
        return {
            key.number: cast("Slot", spec) for key, spec in self.specs.items() if isinstance(key, SlotKey)
        }


class IngressPlace(Enum):
    """Where a pod's ingress is shaped. The values are the text for `netqosctl explain`."""

    HOST = "on the host-side device"
    POD = "inside the pod, by podNamespaces"
    UNLISTED = "on the host-side device, as podNamespaces lacks the pod's namespace"
    ADDRESS = "on the uplink, by address"
    FLOW = "on the uplink, by connection"


@dataclass(slots=True, kw_only=True)
class Layout:
    """The desired objects, with the facts that operations, counters and status need.

    `pods` maps each pod's slot to the pod, and `rule_slots` each rule's slot to its pod's slot and its index.
    `concerns` names the finding subjects that depend on an object. `domains` gives the domain of each shaping point
    that has levels. `ingress_places` says for each pod's slot where its ingress is shaped. The `withheld` devices
    get no qdisc until their CNI chain has ended. The `displaced` objects are those of rules that must give their slot
    to a pod, also while a source is missing.
    """

    specs: dict[Key, object] = field(default_factory=dict)
    rules: dict[RulesKey, tuple[SlotRule, ...]] = field(default_factory=dict)
    pods: dict[int, DesiredPod] = field(default_factory=dict)
    rule_slots: dict[int, tuple[int, int]] = field(default_factory=dict)
    concerns: dict[Key, tuple[str, ...]] = field(default_factory=dict)
    team_queues: dict[Team, int] = field(default_factory=dict)
    domains: dict[Unit, int] = field(default_factory=dict)
    modes: dict[Direction, Mode] = field(default_factory=dict)
    uplinks: dict[int, str] = field(default_factory=dict)
    ingress_places: dict[int, IngressPlace] = field(default_factory=dict)
    withheld: frozenset[int] = frozenset()
    displaced: frozenset[Key] = frozenset()
    findings: list[Finding] = field(default_factory=list)

    def slot_weights(self, weights: Weights) -> dict[tuple[int, Direction], float]:
        """Return the weight of each slot and direction whose traffic has one."""
        sharers = {}
        for number in (*self.pods, *self.rule_slots) if weights != NO_WEIGHTS else ():
            pod_slot, _rule = self.rule_slots.get(number, (number, None))
            if isinstance(slot := self.specs.get(SlotKey(number)), Slot):
                sharers[number] = Sharer(self.pods[pod_slot].uid, slot.level.tx)
        if isinstance(downloads := self.specs.get(DOWNLOADS), Downloads):
            sharers[DOWNLOADS_SLOT] = Sharer(DOWNLOADS_UID, downloads.level)
        return {
            (number, direction): weights[direction][sharer]
            for number, sharer in sharers.items()
            for direction in Direction
            if sharer in weights[direction]
        }

    def add(self, key: Key, spec: object, *concerns: str) -> None:
        """Add an object on which these subjects depend."""
        self.specs[key] = spec
        self.concerns[key] = (*self.concerns.get(key, ()), *concerns)
