"""Read an HTB tree's counters for the control loop.

A sample reads the three level classes and the root qdisc. For the IFB it also reads the uplinks' receive counters, once
in `DEVICE_WINDOW_S`, because not all packets for the node itself reach the IFB. Only the cost of `OtherNicQueues`
depends on the number of leaves.
"""

from __future__ import annotations

import math
import socket
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from netqos.errors import Retryable
from netqos.linux.netlink import Message
from netqos.linux.network import links
from netqos.linux.traffic_control import tc
from netqos.model.counter_rate import Count
from netqos.model.ids import IfName
from netqos.model.levels import Level, PerLevel
from netqos.model.quantities import bits_per_s
from netqos.model.traffic import DEVICE_WINDOW_S, Unit, UnitSample
from netqos_tc.classifier import edge_table
from netqos_tc.htb import rounds
from netqos_tc.htb.adjustable import AdjustableClasses
from netqos_tc.htb.params import ETHERNET_BYTES
from netqos_tc.kernel.dropped_bytes import DroppedBytes, with_segment_headers
from netqos_tc.kernel.nftables import nft
from netqos_tc.kernel.nftables.edge_traffic import EdgeReading, EdgeTotals
from netqos_tc.kernel.other_nic_queues import OtherNicQueues
from netqos_tc.kernel.query import Query
from netqos_tc.kernel.received_bytes import ReceivedBytes
from netqos_tc.kernel.tc import htb, redirect
from netqos_tc.model import handles

SETTLED_S: Final = 0.4
"""How long a new sampler tolerates foreign changes, because replacing it costs a full observation."""

CHECK_S: Final = 0.2
"""The interval between checks for foreign changes to the loop's classes. A settled loop checks at every tick."""

_LEVELS: Final = tuple(handles.LEVELS[level] for level in Level)


@dataclass(frozen=True, slots=True, kw_only=True)
class Tree:
    """An HTB tree that the loop adjusts: its adjustable classes as `planned`, and as the kernel had them `initially`.

    For the IFB, `receivers` are the uplinks whose incoming packets it shapes.
    """

    ifindex: int
    name: IfName
    planned: AdjustableClasses
    initially: AdjustableClasses
    receivers: tuple[int, ...] = ()

    @property
    def unit(self) -> Unit:
        """The tree's shaping point."""
        return Unit(handles.kind_on(self.ifindex).direction, self.name)


@dataclass(frozen=True, slots=True, kw_only=True)
class IngressSources:
    """What the IFB's sampler needs beside the tree. The loop's thread calls `other_nic_leaves`."""

    other_nic_leaves: Callable[[], tuple[int, ...]]
    members_by_bond: Mapping[int, tuple[int, ...]]
    received: ReceivedBytes


def existing_trees(
    sock: socket.socket, planned: Mapping[int, AdjustableClasses], uplinks: tuple[int, ...]
) -> Iterator[Tree]:
    """Yield each planned tree whose device and adjustable classes all exist."""
    for ifindex, adjustable in sorted(planned.items()):
        try:
            classes = Query(sock, [htb.get_class(ifindex, minor) for minor in adjustable.classes]).run()
            (link,) = Query(sock, [links.get_link(ifindex)]).run()
        except Retryable:
            continue
        yield Tree(
            ifindex=ifindex,
            name=IfName(links.decode_link(link.body).name),
            planned=adjustable,
            initially=adjustable.adopt_loop_state(
                {htb_class.minor: htb_class.spec for htb_class in map(htb.read_class, classes)}
            ),
            receivers=uplinks if ifindex == handles.IFB_INDEX else (),
        )


class TreeSampler:
    """Samples one tree. Every call raises `Retryable` if the tree or a device is gone."""

    def __init__(
        self,
        sock: socket.socket,
        tree: Tree,
        monotonic: Callable[[], float],
        netfilter: socket.socket | None = None,
        *,
        ingress: IngressSources,
    ) -> None:
        """Encode the requests. Nothing is sent yet. With `netfilter`, the edge table's counters are read too."""
        self._tree = tree
        self._unit = tree.unit
        self._monotonic = monotonic
        self._settled_s = monotonic() + SETTLED_S
        self._window_end_s = self._check_due_s = -math.inf
        self._level_bytes = PerLevel(0, 0, 0)
        self._root = tc.Counters()
        self._local = tc.Counters()
        """The IFB's leaf for traffic within the node, which is not shaped. Zero on other devices."""
        self._mirred_bytes = 0
        self._beside_total_bytes = 0
        self._root_when_read: tc.Counters | None = None
        self._last_seen: dict[int, bytes] = {}
        # Unless the total is shared between uplinks, a foreign change to it does not matter to the loop.
        self._minors = (*_LEVELS, handles.TOTAL) if tree.planned.parts > 1 else _LEVELS
        requests = [
            *(htb.get_class(tree.ifindex, minor) for minor in self._minors),
            htb.get_root(tree.ifindex),
        ]
        if tree.receivers:
            requests.append(htb.get_class(tree.ifindex, handles.LOCAL))
        self._counters = Query(sock, requests)
        self._receivers = Query(sock, [links.get_traffic(ifindex) for ifindex in tree.receivers])
        self._bonds = ingress.members_by_bond.keys() & tree.receivers
        members = [
            links.get_traffic(index) for bond in self._bonds for index in ingress.members_by_bond[bond]
        ]
        self._members = Query(sock, members, optional=True) if members else None
        self._actions = Query(sock, redirect.get_actions(), optional=True)
        self._other_nics = OtherNicQueues(sock, ingress.other_nic_leaves)
        counters = [nft.get_counter(name, nft.EDGE) for name in edge_table.COUNTERS]
        self._edge_counters = None if netfilter is None else Query(netfilter, counters, optional=True)
        self._edge_totals = EdgeTotals(ingress.received)
        mtu = tree.planned.mtu
        splits = any(rounds.must_split(bits_per_s(level.ceil), mtu=mtu) for level in tree.planned.levels)
        self._dropped = DroppedBytes(mtu, splits=splits)

    def sample(self, written: AdjustableClasses) -> UnitSample:
        """Read the counters. Also raises `Retryable`, within `CHECK_S`, if a class differs from `written`."""
        ends_window = bool(self._tree.receivers) and self._monotonic() >= self._window_end_s
        if ends_window:  # this can be slow, so it must not come between the readings of the byte counters
            self._other_nics.read_backlog()
        now_s = self._read_tree(written)
        arrived_bytes = self._read_arrived_bytes() if self._tree.receivers else None
        if ends_window:
            self._window_end_s = now_s + DEVICE_WINDOW_S
            self._read_window(now_s)
        return UnitSample(
            unit=self._unit,
            taken_at_s=now_s,
            level_bytes=self._level_bytes,
            backlogged=self._root.backlog_packets > self._local.backlog_packets,
            device_bytes=self._edge_totals.device_bytes if ends_window else None,
            offered_bytes=self._edge_totals.offered_bytes if self._tree.receivers else None,
            dropped=max(0, self._root.drops - self._local.drops),
            arrived_bytes=arrived_bytes,
        )

    def ceilings(self) -> PerLevel[int]:
        """Read the levels' ceilings, in bytes per second."""
        l0, l1, l2 = (htb.read_class(reply).spec.ceil for reply in self._counters.run()[: len(_LEVELS)])
        return PerLevel(l0, l1, l2)

    def _read_tree(self, written: AdjustableClasses) -> float:
        """Read the classes and the root qdisc, and return the time of the reading."""
        replies = self._counters.run()
        now_s = self._monotonic()
        count = len(self._minors)
        self._root = htb.read_counters(replies[count])
        self._level_bytes = PerLevel(*map(htb.read_sent_bytes, replies[: len(_LEVELS)]))
        if self._tree.receivers:
            self._local = htb.read_counters(replies[count + 1])
        if now_s >= self._check_due_s:
            self._check_classes(replies[:count], written, now_s)
            self._check_due_s = now_s + CHECK_S
        return now_s

    def _read_arrived_bytes(self) -> int:
        """Return the bytes that the levels sent, hold or dropped. Only possible drops cost a read."""
        if self._dropped.is_outdated(self._root):
            redirected = sum(map(redirect.read_action_bytes, self._actions.run()))
            forwarded = self._read_edge()[edge_table.REDIRECTED]
            redirected += with_segment_headers(*forwarded, mtu=self._tree.planned.mtu)
            self._dropped.add(self._root, redirected, other_nic_bytes=self._other_nics.sent_bytes())
        queued = self._root.backlog_bytes - self._local.backlog_bytes
        return sum(self._level_bytes) + queued + self._dropped.total

    def _bytes_beside_total(self) -> int:
        """Read the bytes that reached the IFB without crossing an uplink."""
        other_nic_bytes = self._other_nics.sent_bytes() + self._other_nics.backlog_bytes
        return self._local.sent_bytes + self._local.backlog_bytes + other_nic_bytes

    def _read_edge(self) -> dict[str, Count]:
        """Read the edge table's counters. A missing one is zero."""
        replies = self._edge_counters.run() if self._edge_counters is not None else []
        counts = {nft.read_counter_name(reply): Count(*nft.read_counter(reply)) for reply in replies}
        return dict.fromkeys(edge_table.COUNTERS, Count(0, 0)) | counts

    def _read_window(self, now_s: float) -> None:
        """Read the bytes that the uplinks received, and those that tc and the edge table redirected."""
        uplinks = _read_received(self._receivers)
        edge = self._read_edge()
        if self._root != self._root_when_read:  # otherwise no packet has reached the IFB
            self._mirred_bytes = sum(map(redirect.read_action_bytes, self._actions.run()))
            self._beside_total_bytes = self._bytes_beside_total()
            self._root_when_read = self._root
        nics = {index: count for index, count in uplinks.items() if index not in self._bonds}
        if self._members is not None:
            nics |= _read_received(self._members)
        # At the ingress hook, nftables counts a packet without its Ethernet header.
        edge_bytes = {name: count.bytes + ETHERNET_BYTES * count.packets for name, count in edge.items()}
        reading = EdgeReading(
            at_s=now_s,
            mirred=self._mirred_bytes,
            forwarded=edge_bytes[edge_table.REDIRECTED],
            accepted=self._root.sent_bytes + self._root.backlog_bytes - self._beside_total_bytes,
            thin=edge_bytes[edge_table.THIN],
            seen=edge_bytes[edge_table.RECEIVED],
            device=sum(count.bytes for count in uplinks.values()),
            beside_total=self._beside_total_bytes,
        )
        self._edge_totals.add(reading, nics)

    def _check_classes(self, replies: Sequence[Message], written: AdjustableClasses, now_s: float) -> None:
        """Detect a foreign change, which the drift check misses if the value is in the loop's range."""
        for minor, reply in zip(self._minors, replies, strict=True):
            options = tc.attribute_of(reply.body, tc.TCA_OPTIONS)
            if options == self._last_seen.setdefault(minor, options):
                continue
            if htb.read_class(reply).spec == written.classes[minor]:
                self._last_seen[minor] = options
            elif now_s >= self._settled_s:
                name = handles.text(handles.class_id(minor, self._tree.ifindex))
                raise Retryable(f"another process changed class {name} on {self._tree.name}")


def _read_received(query: Query) -> dict[int, Count]:
    """Read the links' receive counters, by ifindex."""
    counts = {}
    for reply in query.run():
        received, _sent = links.decode_traffic(reply.body)
        counts[links.link_index(reply.body)] = Count(*received)
    return counts
