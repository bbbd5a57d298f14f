"""Find the leaves and limiters that hold packets but have stopped sending, so that the next plan replaces their qdiscs.

A qdisc can have the right parameters and still never send again. A tbf does that once its first packet is larger than
its bucket. Only the counters show such a queue, so they are compared from one poll to the next.

A healthy queue can be silent too, and replacing it would drop its packets and refill its bucket. So a queue counts as
stuck only `STUCK_S` after the longest wait that its rates explain. For example, a leaf with a ceiling of 8 kbit/s that
has just sent a frame of 1,514 bytes must wait 1.5 s. It is stuck if it has still sent nothing after 4.5 s.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from typing import Final, NamedTuple

from netqos.linux.netlink import Message, NetlinkSocket, RequestFailed
from netqos.linux.traffic_control import tc
from netqos_tc.counters import ClassDump
from netqos_tc.htb.params import TICK_NS
from netqos_tc.htb.queue_lengths import gso_bytes
from netqos_tc.kernel import queue_drops
from netqos_tc.kernel.tc import htb
from netqos_tc.model import handles
from netqos_tc.model.keys import ClassKey, Key, LimiterKey, QueueKey
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.specs import ClassSpec, LeafQueueSpec, LimiterSpec, Spec

POLL_S: Final = 2.0
STUCK_S: Final = 3.0

_LARGEST_PACKET_BYTES: Final = 512 * 1024
"""The largest GSO packet with BIG TCP (GSO_MAX_SIZE in include/linux/netdevice.h)."""

_USUAL_PACKET_BYTES: Final = gso_bytes(1500)


class _Backlog(NamedTuple):
    """A queue that holds packets: the bytes that it has sent so far, and the longest wait that its rates explain."""

    sent_bytes: int
    wait_s: float


class _Silence(NamedTuple):
    """A queue with a backlog has had this count of sent bytes since this time."""

    sent_bytes: int
    since_s: float


class StuckQueues:
    """Polls the queues of one namespace. One task at a time may call it."""

    def __init__(self, route: NetlinkSocket, monotonic: Callable[[], float]) -> None:
        """The caller closes the socket."""
        self._route = route
        self._monotonic = monotonic
        self._polled_s = monotonic()
        self._silences: dict[Key, _Silence] = {}
        self._stuck: set[Key] = set()

    async def has_changed(self, observed: TcObserved, last_dump: ClassDump | None) -> bool:
        """Poll if that is due, and return whether other queues are stuck than before.

        `last_dump` saves a reading of the classes if it was taken since the last poll.
        """
        now_s = self._monotonic()
        if now_s - self._polled_s < POLL_S:
            return False
        dump = last_dump if last_dump is not None and last_dump.at_s > self._polled_s else None
        self._polled_s = now_s
        try:
            dump = dump or await ClassDump.read(
                self._route, await self._busy_trees(observed), self._monotonic
            )
            limiters = await self._limiter_backlogs(observed.specs)
        except RequestFailed:  # a device is gone, which the drift check finds
            return False
        silences: dict[Key, _Silence] = {}
        stuck: set[Key] = set()
        for backlogs, at_s in ((dict(_leaf_backlogs(dump, observed.specs)), dump.at_s), (limiters, now_s)):
            for key, backlog in backlogs.items():
                silence = self._silences.get(key)
                if silence is None or silence.sent_bytes != backlog.sent_bytes:
                    silence = _Silence(backlog.sent_bytes, at_s)
                silences[key] = silence
                if at_s - silence.since_s >= STUCK_S + backlog.wait_s:
                    stuck.add(key)
        has_changed = stuck != self._stuck
        self._silences = silences
        self._stuck = stuck
        return has_changed

    def mark(self, specs: dict[Key, Spec]) -> None:
        """Mark the stuck queues among the observed objects, which makes them differ from the desired ones."""
        for key in self._stuck:
            if isinstance(spec := specs.get(key), LeafQueueSpec | LimiterSpec):
                specs[key] = replace(spec, is_stuck=True)

    def forget(self, written: list[Key]) -> None:
        """Watch these queues from the beginning, because they are being written."""
        self._stuck.difference_update(written)
        for key in written:
            self._silences.pop(key, None)

    async def _busy_trees(self, observed: TcObserved) -> list[int]:
        roots = await queue_drops.read_each(self._route, [(ifindex, tc.ROOT) for ifindex in observed.names])
        return [ifindex for (ifindex, _parent), root in roots.items() if root.backlog_packets]

    async def _limiter_backlogs(self, specs: Mapping[Key, Spec]) -> dict[Key, _Backlog]:
        """A tbf waits until its bucket has the tokens for its first packet."""
        limiters = {
            (handles.limiter_device(key.ifindex, key.direction), tc.ROOT): (key, spec.rate)
            for key, spec in specs.items()
            if isinstance(key, LimiterKey) and isinstance(spec, LimiterSpec) and spec.rate
        }
        backlogs: dict[Key, _Backlog] = {}
        for parent, counted in (await queue_drops.read_each(self._route, limiters)).items():
            key, rate = limiters[parent]
            if counted.backlog_packets:
                first_packet_bytes = min(counted.backlog_bytes, _LARGEST_PACKET_BYTES)
                backlogs[key] = _Backlog(counted.sent_bytes, first_packet_bytes / rate)
        return backlogs


def _leaf_backlogs(dump: ClassDump, specs: Mapping[Key, Spec]) -> Iterator[tuple[Key, _Backlog]]:
    """Yield the leaves that hold packets.

    A leaf first pays off the debt at its ceiling. It then sends once it has also paid off the debt at its own rate, or
    once the other waiting leaves have had their turns. A debt that no single packet explains is itself a fault.
    """
    waiting = {
        key: spec
        for key, counted in dump.counters.items()
        if counted.backlog_packets and isinstance(spec := specs.get(key), ClassSpec) and spec.quantum
    }
    # A weight multiplies the planned quantum, so only the kernel has the real one.
    turn_bytes = {key: _quantum(dump.messages[key]) + _USUAL_PACKET_BYTES for key in waiting}
    round_bytes = dict.fromkeys((key.ifindex for key in waiting), 0)
    for key, size in turn_bytes.items():
        round_bytes[key.ifindex] += size
    for key, leaf in waiting.items():
        rate_debt_s, ceiling_debt_s = (
            max(-tokens, 0) * TICK_NS / 10**9 for tokens in htb.read_tokens(dump.messages[key])
        )
        parent = specs.get(ClassKey(key.ifindex, handles.minor_of(leaf.parent)))
        parent_rate = parent.rate if isinstance(parent, ClassSpec) else leaf.rate
        others_turns_s = (round_bytes[key.ifindex] - turn_bytes[key]) / parent_rate
        wait_s = min(ceiling_debt_s, _LARGEST_PACKET_BYTES / leaf.ceil) + min(rate_debt_s, others_turns_s)
        yield QueueKey(key.ifindex, key.minor), _Backlog(dump.counters[key].sent_bytes, wait_s)


def _quantum(message: Message) -> int:
    return htb.read_class(message).spec.quantum or 0
