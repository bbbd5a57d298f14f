"""The way of a workload's packets on this node, as what was read from the kernel says. Pure.

Each step is an object that is there: the device behind which the workload is, the element of nft that knows it, the
redirect that leads to the IFB, the class that counts. Source NAT is no step: packets are told before it.

The counters of workloads' leaves: one dump of classes for each tree, of which nothing but four numbers is taken.

They are asked for twice a second while the path behind an uplink is watched for losses, with hundreds of leaves; a leaf
that has been silent since is not taken apart again. Where a leaf has a tbf, its drops are read from that qdisc:
HTB does not count the segments that a tbf drops from a GSO packet of which it accepts a part.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from functools import cached_property, partial
from typing import NamedTuple

from netqos.backend import LeafCounters, PacketWay
from netqos.linux import netlink
from netqos.linux.netlink import Channel, Message
from netqos.model.ids import IfName, PodUid
from netqos.model.levels import Direction
from netqos_tc import sampler
from netqos_tc.htb.classids import item_in, names_of, owner_in
from netqos_tc.kernel import tc
from netqos_tc.kernel.nft_reader import Reading
from netqos_tc.kernel.tc import HtbClass
from netqos_tc.model import describe, handles
from netqos_tc.model.keys import ADDRESS_MAPS, ElementKey, ElementMap, RedirectKey
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.specs import TBF, LeafQueueSpec, RedirectSpec
from netqos_tc.model.topology import exits
from netqos_tc.plan.ingress import own_ways

WORKLOAD = "workload"


class Ways:
    """What is needed for the way of any workload, from what was observed last; nothing is made before it is asked."""

    def __init__(self, observed: TcObserved, uplinks: tuple[int, ...]) -> None:
        """`uplinks` by index."""
        self.observed = observed
        self.uplinks = uplinks

    @cached_property
    def elements(self) -> Mapping[tuple[Direction, str], tuple[ElementKey, ...]]:
        """The elements by direction and owner."""
        found: dict[tuple[Direction, str], tuple[ElementKey, ...]] = {}
        for key, spec in self.observed.elements.items():
            place = key.map.direction, spec.owner
            found[place] = (*found.get(place, ()), key)
        return found

    def way(self, one: HtbClass, device: str, owner: str, item: int | None = None) -> PacketWay:
        """The way of what a leaf of an owner counts; `item` is the place of the rule whose leaf it is."""
        direction = handles.kind_on(one.ifindex).direction
        keys = self.elements.get((direction, owner), ())
        told = (
            f"nft {' | '.join(dict.fromkeys(key.map.value for key in keys))}" if keys else "no element of nft"
        )
        if item is not None:
            told = f"{told}, rule {item}"
        leaf = f"class {handles.text(handles.class_id(one.minor, one.ifindex))} in {_parent(one)} of {device}"
        behind = self._devices(keys)
        claims = tuple(map(_element, keys))
        if direction is Direction.TX:
            names = " | ".join(map(self.observed.device_name, behind)) or "the node's own stack"
            return PacketWay((WORKLOAD, names, told, leaf), claims)
        uplinks = " | ".join(map(self.observed.device_name, self.uplinks)) or "no uplink"
        return PacketWay((uplinks, told, *self._led(behind, keys), leaf, WORKLOAD), claims)

    def _devices(self, keys: Iterable[ElementKey]) -> tuple[int, ...]:
        """The devices behind which a workload is, in the order of its addresses."""
        addresses = [str(key.value) for key in keys if key.map in ADDRESS_MAPS.values()]
        found = (self.observed.routes.device(address) for address in addresses)
        return tuple(dict.fromkeys(device for device in found if device))

    def _led(self, behind: tuple[int, ...], keys: Iterable[ElementKey]) -> Iterator[str]:
        """The redirects by which the devices lead to the IFB; at a bridge those of its ports."""
        for device in behind:
            ways = exits(device, self.observed.devices, uplinks=frozenset(self.uplinks))
            own = own_ways((str(key.value) for key in keys), ways, self.observed)
            led = sum(self._is_led(one) for one in own)
            if len(own) == 1 and (own != ways or device in own):
                name = self.observed.device_name(min(own))
                yield f"redirect at {name}" if led else f"no redirect at {name}"
            else:
                yield f"redirects at {led} of {len(own)} ports of {self.observed.device_name(device)}"

    def _is_led(self, device: int) -> bool:
        spec = self.observed.specs.get(RedirectKey(device))
        return isinstance(spec, RedirectSpec) and spec.target == handles.IFB_INDEX


def _element(key: ElementKey) -> str:
    if key.map is ElementMap.NC:
        return f"net_cls.classid of {key.value}"
    what = "cgroup " if key.map.depth is not None else ""
    return f"{key.map.value} {what}{key.value}"


def _parent(one: HtbClass) -> str:
    """The level whose class is the parent, by what the kernel says."""
    minor = handles.minor_of(one.spec.parent)
    return describe.Names().leaf(minor) or handles.text(one.spec.parent)


class _Leaf(NamedTuple):
    """Whose a leaf is; `item` is the rule inside the workload that it belongs to, None for the rest."""

    uid: PodUid
    owner: str
    item: int | None


class LeafCounts:
    """Of the leaves that were observed, on the devices that have a tree."""

    def __init__(self, observed: TcObserved, uplinks: tuple[int, ...], uids: Mapping[str, PodUid]) -> None:
        """`uplinks` by index; `uids` by the names of owners."""
        leaves = {
            minor: _Leaf(uids.get(owner_in(name), PodUid(owner_in(name))), owner_in(name), item_in(name))
            for name, minor in names_of(observed.specs).items()
            if handles.is_pod_minor(minor)
        }
        ways = Ways(observed, uplinks)
        self._has_tbf = any(
            isinstance(spec, LeafQueueSpec) and spec.kind == TBF for spec in observed.specs.values()
        )
        self._trees = {
            ifindex: Reading(partial(_read, leaves=leaves, ways=ways, device=IfName(name)))
            for ifindex, name in observed.names.items()
        }

    def read(self, route: Channel) -> Mapping[PodUid, tuple[LeafCounters, ...]]:
        """By workload, in the order of the kernel's answers."""
        found: dict[PodUid, tuple[LeafCounters, ...]] = {}
        tbf_drops = _tbf_drops(route) if self._has_tbf else {}
        for ifindex, reading in self._trees.items():
            for uid, classid, of_class in filter(None, reading.all(route.dump(tc.dump_classes(ifindex)))):
                drops = tbf_drops.get((ifindex, classid))
                counters = of_class if drops is None else replace(of_class, drops=drops)
                found[uid] = (*found.get(uid, ()), counters)
        return found


def _tbf_drops(route: Channel) -> dict[tuple[int, int], int]:
    """Read the drops of every tbf, by device index and parent classid."""
    qdiscs = map(tc.read_qdisc, route.dump(tc.dump_qdiscs()))
    return {(one.ifindex, one.parent): one.counters.drops for one in qdiscs if one.kind == TBF}


def _read(
    message: Message, *, leaves: Mapping[int, _Leaf], ways: Ways, device: IfName
) -> tuple[PodUid, int, LeafCounters] | None:
    """None for a class that is no workload's."""
    _family, ifindex, handle, _parent, _info = netlink.TCMSG.unpack_from(message.body)
    leaf = leaves.get(handles.minor_of(handle))
    if leaf is None:
        return None
    sent_bytes, sent_packets, drops, backlog_bytes = sampler.leaf(message.body)
    counters = LeafCounters(
        direction=handles.kind_on(ifindex).direction,
        sent_bytes=sent_bytes,
        sent_packets=sent_packets,
        drops=drops,
        backlog_bytes=backlog_bytes,
        where=f"class {handles.text(handle)} on {device}",
        rule=leaf.item,
        way=lambda: ways.way(tc.read_class(message), device, leaf.owner, leaf.item),
    )
    return leaf.uid, handle, counters
