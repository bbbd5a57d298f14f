"""The counters of workloads' leaves: one dump of classes for each tree, of which nothing but four numbers is taken.

They are asked for twice a second while the path behind an uplink is watched for losses, with hundreds of leaves; a leaf
that has been silent since is not taken apart again. Where a leaf has a tbf, its drops are read from that qdisc:
HTB does not count the segments that a tbf drops from a GSO packet of which it accepts a part.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from netqos.backend import LeafCounters
from netqos.model.ids import IfName, PodUid
from netqos_tc import answers, counts, numbers, uapi, wire
from netqos_tc.netlink import Channel
from netqos_tc.netmsg import Message
from netqos_tc.observed import TcObserved
from netqos_tc.paths import Ways
from netqos_tc.reading import Reading
from netqos_tc.register import item_in, names_of, owner_in
from netqos_tc.spec import TBF, LeafQueueSpec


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
            if numbers.is_pod_minor(minor)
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
            for uid, classid, of_class in filter(None, reading.all(route.dump(wire.dump_classes(ifindex)))):
                drops = tbf_drops.get((ifindex, classid))
                counters = of_class if drops is None else replace(of_class, drops=drops)
                found[uid] = (*found.get(uid, ()), counters)
        return found


def _tbf_drops(route: Channel) -> dict[tuple[int, int], int]:
    """Read the drops of every tbf, by device index and parent classid."""
    qdiscs = map(answers.read_qdisc, route.dump(wire.dump_qdiscs()))
    return {(one.ifindex, one.parent): one.counters.drops for one in qdiscs if one.kind == TBF}


def _read(
    message: Message, *, leaves: Mapping[int, _Leaf], ways: Ways, device: IfName
) -> tuple[PodUid, int, LeafCounters] | None:
    """None for a class that is no workload's."""
    _family, ifindex, handle, _parent, _info = uapi.TCMSG.unpack_from(message.body)
    leaf = leaves.get(numbers.minor_of(handle))
    if leaf is None:
        return None
    sent_bytes, sent_packets, drops, backlog_bytes = counts.leaf(message.body)
    counters = LeafCounters(
        direction=numbers.kind_on(ifindex).direction,
        sent_bytes=sent_bytes,
        sent_packets=sent_packets,
        drops=drops,
        backlog_bytes=backlog_bytes,
        where=f"class {numbers.text(handle)} on {device}",
        rule=leaf.item,
        way=lambda: ways.way(answers.read_class(message), device, leaf.owner, leaf.item),
    )
    return leaf.uid, handle, counters
