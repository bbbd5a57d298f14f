"""Read the counters of the pods' leaf classes, and describe the path that a pod's packets take to its leaf.

Counters take one class dump per tree, and one qdisc dump if there is any tbf or fq_codel. Packet rates add a dump
of the nft rules.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property, partial
from typing import NamedTuple

from netqos.backend import LeafCounters, PacketWay
from netqos.linux import tc
from netqos.linux.netlink import DumpDecoder, Message, NetlinkSocket, text
from netqos.linux.qdiscs import dump_qdiscs
from netqos.linux.topology import exits
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.ids import PodUid
from netqos.model.levels import Direction, Level
from netqos.model.traffic import counter_increase
from netqos_tc.classifier import rules as pod_rules
from netqos_tc.htb.classids import item_in, names_of, owner_in
from netqos_tc.kernel.nftables import nft
from netqos_tc.kernel.tc import htb
from netqos_tc.kernel.tc.htb import HtbClass
from netqos_tc.model import describe, handles
from netqos_tc.model.keys import (
    ADDRESS_MAPS,
    OTHER_NIC_MAPS,
    ClassKey,
    EdgeKey,
    ElementKey,
    ElementMap,
    QueueKey,
    RedirectKey,
    RulesKey,
)
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.specs import FQ_CODEL, TBF, EdgeSpec, LeafQueueSpec, RedirectSpec
from netqos_tc.plan.desired import PlanScope
from netqos_tc.plan.ingress import known_ports

WORKLOAD = "workload"

_LEVELS_BY_MINOR = {minor: level for level, minor in handles.LEVELS.items()}
_DROPPING_KINDS = frozenset({TBF, FQ_CODEL})
"""The leaf qdiscs that also drop what they have accepted. fq_codel's drops are combined like a tbf's."""

_ClassKey = tuple[int, int]
"""A device index and a classid."""


class _Leaf(NamedTuple):
    """The pod of a leaf class. `rule` is the index of the pod's rule, or None for the pod's remaining traffic."""

    uid: PodUid
    owner: str
    rule: int | None


@dataclass(frozen=True)
class ClassDump:
    """The classes of all trees at the monotonic time `at_s`."""

    messages: Sequence[Message]
    at_s: float

    @classmethod
    async def read(
        cls, route: NetlinkSocket, devices: Iterable[int], clock: Callable[[], float]
    ) -> ClassDump:
        """Dump the classes of these devices."""
        dumps = [await route.dump(htb.dump_classes(ifindex)) for ifindex in devices]
        return cls([message for dump in dumps for message in dump], clock())

    @cached_property
    def counters(self) -> Mapping[ClassKey, tc.Counters]:
        """The counters of each class."""
        headers = (tc.TCMSG.unpack_from(message.body) for message in self.messages)
        keys = (ClassKey(ifindex, handles.minor_of(handle)) for _family, ifindex, handle, *_rest in headers)
        return dict(zip(keys, map(htb.read_counters, self.messages), strict=True))


class DropTotals:
    """Combines the drops of each leaf class with those of its tbf, which comes and goes with the pod's limit.

    Both count a packet that the tbf refuses, but only the tbf counts the segments that it drops from a GSO packet of
    which it accepts a part. So a total grows by the larger of the two increases, and by the drops of the pod's
    limiter and packet rate, which packets pass before or after the leaf.
    """

    def __init__(self) -> None:
        """Start without a reading."""
        self._last: dict[tuple[PodUid, _ClassKey], tuple[tuple[int, ...], int]] = {}

    def update(self, drops: Mapping[tuple[PodUid, _ClassKey], tuple[int, ...]]) -> list[int]:
        """Take the drops of each leaf's class, its tbf and any other places, and return the totals in order."""
        last, self._last = self._last, {}
        for key, counts in drops.items():
            before, total = last.get(key, ((0,) * len(counts), 0))
            if counts == before:
                self._last[key] = counts, total
                continue
            in_class, in_tbf, *elsewhere = map(counter_increase, before, counts)
            self._last[key] = counts, total + max(in_class, in_tbf) + sum(elsewhere)
        return [total for *_, total in self._last.values()]


class QueueDrops:
    """Reads the drops of the leaf qdiscs. It depends on no observation, so its decoded messages outlive a plan."""

    def __init__(self) -> None:
        """Start without a reading."""
        self._qdiscs = DumpDecoder(_read_queue)

    async def read(self, route: NetlinkSocket) -> Mapping[_ClassKey, int]:
        """Return the drops by each qdisc's parent."""
        return dict(filter(None, self._qdiscs.decode(await route.dump(dump_qdiscs()))))


class LeafCounterReader:
    """Reads the counters of the pod leaves in one observation."""

    def __init__(self, observed: TcObserved, scope: PlanScope, queues: QueueDrops) -> None:
        """`scope` belongs to the plan for this observation."""
        uplinks, uids = scope.uplinks, scope.uids
        self._limiters, self._limited = scope.limiters, scope.limited
        self._specs = observed.specs
        leaves = {
            minor: _Leaf(uids.get(owner_in(name), PodUid(owner_in(name))), owner_in(name), item_in(name))
            for name, minor in names_of(observed.specs).items()
            if handles.is_pod_minor(minor)
        } | dict.fromkeys(handles.DOWNLOADS.values(), _Leaf(DOWNLOADS_UID, DOWNLOADS_UID, None))
        leaves |= {
            spec.minor: _Leaf(uids.get(spec.owner, PodUid(spec.owner)), spec.owner, None)
            for spec in observed.elements.values()
            if spec.minor in handles.OTHER_NIC_LEAVES
        }
        levels = _LEVELS_BY_MINOR | {
            key.minor: level
            for key, spec in observed.classes.items()
            if key.minor in handles.SHARED_LIMITS
            and (level := _LEVELS_BY_MINOR.get(handles.minor_of(spec.parent)))
        }
        self._classes = DumpDecoder(
            _LeafDecoder(leaves, levels, observed.names, PacketPaths(observed, uplinks))
        )
        self._has_packet_rates = any(map(pod_rules.has_packet_rate, observed.specs.values()))
        self._queues = queues
        self._has_dropping_queue = bool(scope.limiters) or any(
            isinstance(spec, LeafQueueSpec) and spec.kind in _DROPPING_KINDS
            for spec in observed.specs.values()
        )

    async def read(
        self, dump: ClassDump, route: NetlinkSocket, netfilter: NetlinkSocket, totals: DropTotals
    ) -> Mapping[PodUid, tuple[LeafCounters, ...]]:
        """Return each pod's counters, in the kernel's order."""
        queue_drops = await self._queues.read(route) if self._has_dropping_queue else {}
        by_pod: dict[PodUid, tuple[LeafCounters, ...]] = {}
        leaves = {(uid, key): one for uid, key, one in filter(None, self._classes.decode(dump.messages))}
        in_limiters = self._limiter_drops(queue_drops)
        above_rate = await _read_packet_rate_drops(netfilter) if self._has_packet_rates else {}
        rate_drops = {
            (uid, key): above_rate.pop(RulesKey(leaf.direction, handles.minor_of(key[1])), 0)
            for (uid, key), leaf in leaves.items()
            if above_rate
        }
        all_drops = totals.update(
            {
                (uid, key): (
                    one.drops,
                    queue_drops.get(key, 0),
                    in_limiters.pop((uid, one.direction), 0) if in_limiters and one.rule is None else 0,
                    rate_drops.get((uid, key), 0),
                )
                for (uid, key), one in leaves.items()
            }
        )
        for ((uid, key), counted), drops in zip(leaves.items(), all_drops, strict=True):
            counters = self._with_limit(uid, key, counted)
            if drops != counted.drops:
                hits = counters.limit_hits + rate_drops.get((uid, key), 0)
                counters = replace(counters, drops=drops, limit_hits=hits)
            by_pod[uid] = (*by_pod.get(uid, ()), counters)
        return by_pod

    def _with_limit(self, uid: PodUid, key: _ClassKey, counted: LeafCounters) -> LeafCounters:
        """Add what shows that a pod waits for its limit. A rule's ceiling may be its maximum instead.

        HTB counts an overlimit for each packet that uses up its class's tokens. The next frame of a split packet then
        waits. But a whole GSO packet is often all of a message, so there only a backlog shows a wait.
        """
        if not counted.delays or counted.rule is not None or (uid, counted.direction) not in self._limited:
            return counted
        queue = self._specs.get(QueueKey(key[0], handles.minor_of(key[1])))
        if isinstance(queue, LeafQueueSpec) and queue.kind == TBF:
            return replace(counted, limit_hits=counted.delays)
        return replace(counted, limit_backlog_bytes=counted.backlog_bytes)

    def _limiter_drops(self, queue_drops: Mapping[_ClassKey, int]) -> dict[tuple[PodUid, Direction], int]:
        """Return what each pod's limiters dropped. The pod's first leaf in that direction reports it."""
        found: dict[tuple[PodUid, Direction], int] = {}
        for key, uid in self._limiters.items():
            drops = queue_drops.get((handles.limiter_device(key.ifindex, key.direction), tc.ROOT), 0)
            found[uid, key.direction] = found.get((uid, key.direction), 0) + drops
        return found


async def _read_packet_rate_drops(netfilter: NetlinkSocket) -> dict[RulesKey, int]:
    """Return the packets above each chain's packet rate. The edge table has its own copy of some chains."""
    drops = Counter[RulesKey]()
    for table in (nft.MANAGED, nft.EDGE):
        for chain, packets in filter(
            None, map(nft.read_rule_packets, await netfilter.dump(nft.dump_rules(table=table)))
        ):
            if (key := pod_rules.key_of(chain)) is not None:
                drops[key] += packets
    return drops


class _LeafDecoder:
    """Decodes the pods' leaves. Describing a class costs more than its statistics, so each is described once."""

    def __init__(
        self,
        leaves: Mapping[int, _Leaf],
        levels: Mapping[int, Level],
        devices: Mapping[int, str],
        paths: PacketPaths,
    ) -> None:
        self._leaves = leaves
        self._levels = levels
        self._devices = devices
        self._paths = paths
        self._described: dict[bytes, tuple[PodUid, _ClassKey, partial[LeafCounters]] | None] = {}

    def __call__(self, message: Message) -> tuple[PodUid, _ClassKey, LeafCounters] | None:
        header = message.body[: tc.TCMSG.size]  # the device, the classid and the parent
        if header not in self._described:
            self._described[header] = self._describe(message)
        if (described := self._described[header]) is None:
            return None
        (uid, key, make), stats = described, htb.read_counters(message)
        counters = make(
            sent_bytes=stats.sent_bytes,
            sent_packets=stats.sent_packets,
            drops=stats.drops,
            backlog_bytes=stats.backlog_bytes,
            delays=stats.overlimits,
        )
        return uid, key, counters

    def _describe(self, message: Message) -> tuple[PodUid, _ClassKey, partial[LeafCounters]] | None:
        """Decode only the header: this runs for every class after each plan, and the next write waits for it."""
        _family, ifindex, handle, parent, _info = tc.TCMSG.unpack_from(message.body)
        minor = handles.minor_of(handle)
        leaf = self._leaves.get(minor)
        if leaf is None:
            return None
        classid, device = handles.class_id(minor, ifindex), self._devices[ifindex]
        make = partial(
            LeafCounters,
            direction=handles.kind_on(ifindex).direction,
            where=f"class {handles.text(classid)} on {device}",
            device=device,
            rule=leaf.rule,
            level=self._levels.get(handles.minor_of(parent)),
            way=partial(_packet_path, self._paths, message, device, leaf),
        )
        return leaf.uid, (ifindex, classid), make


def _packet_path(paths: PacketPaths, message: Message, device: str, leaf: _Leaf) -> PacketWay:
    return paths.describe(htb.read_class(message), device, leaf.owner, leaf.rule)


def _read_queue(message: Message) -> tuple[_ClassKey, int] | None:
    """Decode a qdisc's parent and drops, if its class does not count them all."""
    if text(tc.attribute_of(message.body, tc.TCA_KIND)) not in _DROPPING_KINDS:
        return None
    _family, device, _handle, parent, _info = tc.TCMSG.unpack_from(message.body)
    return (device, parent), htb.read_counters(message).drops


class PacketPaths:
    """Describes packet paths from one observation: the pod's device, its nft element, the redirect and the class.

    Source NAT is not a step, because packets are classified before it.
    """

    def __init__(self, observed: TcObserved, uplinks: tuple[int, ...]) -> None:
        """`uplinks` are interface indexes."""
        self._observed = observed
        self._uplinks = uplinks

    def describe(self, leaf: HtbClass, device: str, owner: str, rule: int | None = None) -> PacketWay:
        """Describe the path of the packets that a leaf counts. `rule` is the index of the leaf's pod rule."""
        direction = handles.kind_on(leaf.ifindex).direction
        is_other = leaf.minor in handles.OTHER_NIC_LEAVES
        owned = self._elements.get((direction, owner), ())
        keys = [key for key in owned if (key.map in OTHER_NIC_MAPS.values()) == is_other]
        maps = " | ".join(dict.fromkeys(key.map.value for key in keys))
        classifier = f"nft {maps}" if keys else "no nft element"
        if rule is not None:
            classifier = f"{classifier}, rule {rule}"
        target = (
            f"class {handles.text(handles.class_id(leaf.minor, leaf.ifindex))} in {_parent(leaf)} of {device}"
        )
        pod_devices, claims = self._pod_devices(keys), tuple(map(_element, keys))
        uplinks = " | ".join(map(self._observed.device_name, self._uplinks)) or "no uplink"
        if is_other:
            return PacketWay(("a NIC that is no uplink", classifier, target, WORKLOAD), claims)
        if edge := self._edge_step(leaf, owner, rule):
            if direction is Direction.TX:
                return PacketWay((WORKLOAD, uplinks, edge, target), claims)
            receiver = "host" if owner == DOWNLOADS_UID else WORKLOAD
            return PacketWay((uplinks, edge, target, receiver), claims or (f"the {receiver}'s connections",))
        if direction is Direction.TX:
            source = " | ".join(map(self._observed.device_name, pod_devices)) or "the node's own stack"
            return PacketWay((WORKLOAD, source, classifier, target), claims)
        return PacketWay((uplinks, classifier, *self._redirects(pod_devices, keys), target, WORKLOAD), claims)

    def _edge_step(self, leaf: HtbClass, owner: str, rule: int | None) -> str:
        """Describe how the edge table classifies a leaf's packets, or return an empty string if it does not."""
        direction, keys = (
            handles.kind_on(leaf.ifindex).direction,
            self._elements.get((Direction.TX, owner), ()),
        )
        minor = self._observed.elements[keys[0]].minor if keys and rule is not None else leaf.minor
        if (direction, minor) not in self._edge_leaves:
            return ""
        key = "address" if any(one.map in ADDRESS_MAPS.values() for one in keys) else "connection"
        return f"nft {handles.EDGE_TABLE} by {key}" + ("" if rule is None else f", rule {rule}")

    @cached_property
    def _edge_leaves(self) -> frozenset[tuple[Direction, int]]:
        edge = self._observed.specs.get(EdgeKey())
        return edge.leaves if isinstance(edge, EdgeSpec) else frozenset()

    @cached_property
    def _elements(self) -> Mapping[tuple[Direction, str], tuple[ElementKey, ...]]:
        """The element keys by direction and owner."""
        grouped: dict[tuple[Direction, str], tuple[ElementKey, ...]] = {}
        for key, spec in self._observed.elements.items():
            group = key.map.direction, spec.owner
            grouped[group] = (*grouped.get(group, ()), key)
        return grouped

    def _pod_devices(self, keys: Iterable[ElementKey]) -> tuple[int, ...]:
        """Return the devices through which a pod is reached, in the order of its addresses."""
        addresses = [str(key.value) for key in keys if key.map in ADDRESS_MAPS.values()]
        return tuple(dict.fromkeys(filter(None, map(self._observed.routes.device, addresses))))

    def _redirects(self, pod_devices: tuple[int, ...], keys: Iterable[ElementKey]) -> Iterator[str]:
        """Describe the IFB redirect on each device or, for a bridge, on its ports."""
        for device in pod_devices:
            candidates = exits(device, self._observed.devices, uplinks=frozenset(self._uplinks))
            ports = known_ports((str(key.value) for key in keys), candidates, self._observed)
            redirected = sum(map(self._is_redirected, ports))
            if len(ports) == 1 and (ports != candidates or device in ports):
                name = self._observed.device_name(min(ports))
                yield f"redirect at {name}" if redirected else f"no redirect at {name}"
            else:
                yield f"redirects at {redirected} of {len(ports)} ports of {self._observed.device_name(device)}"

    def _is_redirected(self, device: int) -> bool:
        spec = self._observed.specs.get(RedirectKey(device))
        return isinstance(spec, RedirectSpec) and spec.target == handles.IFB_INDEX


def _element(key: ElementKey) -> str:
    if key.map is ElementMap.NC:
        return f"net_cls.classid of {key.value}"
    return f"{key.map.value} {'cgroup ' if key.map.depth is not None else ''}{key.value}"


def _parent(leaf: HtbClass) -> str:
    """Name the class that the kernel reports as the leaf's parent."""
    if handles.minor_of(leaf.spec.parent) in handles.SHARED_LIMITS:
        return f"shared limit {handles.text(leaf.spec.parent)}"
    return describe.Names().leaf(handles.minor_of(leaf.spec.parent)) or handles.text(leaf.spec.parent)
