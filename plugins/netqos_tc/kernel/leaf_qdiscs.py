"""The queues of leaves as the kernel's options: `bfifo`, `tbf` under a low ceiling, or `fq_codel` by option. Pure.

A tbf is used only because it splits GSO packets that exceed its burst (tbf_segment in net/sched/sch_tbf.c). Its rate
refills the bucket in one nanosecond, so it never delays a packet. The kernel reports a burst as a time in ticks of
64 ns, here 0, so the burst is read back from the rate.

What fq_codel does not allow: the number of flows is fixed when it is made (fq_codel_change in
net/sched/sch_fq_codel.c), so a change names it no more, and another number takes another queue. It keeps times in
units of 1.024 us and gives them back rounded down, so specs hold those units.
"""

from __future__ import annotations

import struct
import sys
from functools import lru_cache
from typing import Final

from netqos.linux.netlink import Request, attribute, attributes
from netqos_tc.htb.queue_lengths import codel_us
from netqos_tc.kernel import tc
from netqos_tc.model.handles import class_id
from netqos_tc.model.specs import FQ_CODEL, TBF, FairSpec, LeafQueueSpec

PACKETS: Final = 10_240
"""The kernel's own limit of packets; the limit by memory bites first."""

# TCA_FQ_CODEL_* of include/uapi/linux/pkt_sched.h
_TARGET: Final = 1
_LIMIT: Final = 2
_INTERVAL: Final = 3
_ECN: Final = 4
_FLOWS: Final = 5
_QUANTUM: Final = 6
_CE_THRESHOLD: Final = 7
_MEMORY: Final = 9

# TCA_TBF_* and struct tc_tbf_qopt: two tc_ratespec (rate, peak rate), then limit, buffer and mtu
_TBF_PARMS: Final = 1
_TBF_RATE64: Final = 4
_TBF_BURST: Final = 6
_TBF_QOPT: Final = struct.Struct("=xB6xI8xII8x")
"""Link layer, rate, peak rate, limit."""
_LINKLAYER_ETHERNET: Final = 1
_REFILLS_PER_S: Final = 10**9


def options(spec: LeafQueueSpec, *, is_new: bool = True) -> bytes:
    """The options of a queue, in the order in which tc gives them; of one that is there without what cannot change."""
    if spec.kind == TBF:
        return _tbf_options(spec)
    if spec.fair is None:
        return struct.pack("=I", spec.limit)
    fair = spec.fair
    numbers = [(_LIMIT, PACKETS)]
    numbers += [(_FLOWS, fair.flows)] if is_new else []
    numbers += [
        (_QUANTUM, fair.quantum),
        (_TARGET, codel_us(fair.target_ticks)),
        (_ECN, int(fair.ecn)),
        (_MEMORY, spec.limit),
    ]
    return b"".join(attribute(kind, struct.pack("=I", number)) for kind, number in numbers)


def _tbf_options(spec: LeafQueueSpec) -> bytes:
    return (
        attribute(_TBF_PARMS, _TBF_QOPT.pack(_LINKLAYER_ETHERNET, 2**32 - 1, 0, spec.limit))
        + attribute(_TBF_RATE64, struct.pack("=Q", spec.split_bytes * _REFILLS_PER_S))
        + attribute(_TBF_BURST, struct.pack("=I", spec.split_bytes))
    )


def _read_tbf(found: bytes) -> LeafQueueSpec:
    """Decode a tbf; one that shapes, which netqos never creates, has `split_bytes` 0."""
    parts = attributes(found)
    _linklayer, _rate, peak_rate, limit = _TBF_QOPT.unpack_from(parts[_TBF_PARMS])
    burst, rest = divmod(int.from_bytes(parts.get(_TBF_RATE64, b""), sys.byteorder), _REFILLS_PER_S)
    return LeafQueueSpec(kind=TBF, limit=limit, split_bytes=0 if rest or peak_rate else burst)


@lru_cache(maxsize=4096)
def read(kind: str, found: bytes) -> LeafQueueSpec:
    """A queue; a kind that is not ours has the limit that its first number says. Equal queues are one object."""
    if kind == TBF:
        return _read_tbf(found)
    if kind != FQ_CODEL:
        limit = struct.unpack_from("=I", found)[0] if len(found) >= 4 else 0
        return LeafQueueSpec(kind=kind, limit=limit)
    parts = {
        one: int(struct.unpack("=I", value)[0]) for one, value in attributes(found).items() if len(value) == 4
    }
    fair = FairSpec(
        flows=parts.get(_FLOWS, 0),
        quantum=parts.get(_QUANTUM, 0),
        target_ticks=_dumped_ticks(parts.get(_TARGET, 0)),
        ecn=bool(parts.get(_ECN, 0)),
    )
    return LeafQueueSpec(kind=kind, limit=parts.get(_MEMORY, 0), fair=fair)


def as_given(kind: str, dumped: bytes) -> bytes:
    """The options that make a qdisc again as it was dumped: fq_codel would round its times down a second time."""
    if kind != FQ_CODEL:
        return dumped
    parts = dict(attributes(dumped))
    for time in parts.keys() & {_TARGET, _INTERVAL, _CE_THRESHOLD}:
        ticks = _dumped_ticks(int.from_bytes(parts[time], sys.byteorder))
        parts[time] = struct.pack("=I", codel_us(ticks))
    return b"".join(attribute(number, value) for number, value in parts.items())


def _dumped_ticks(microseconds: int) -> int:
    """The units of which the kernel says so many microseconds."""
    return -(-microseconds * 1000 // 1024)


def requests(ifindex: int, minor: int, before: object, after: LeafQueueSpec) -> list[Request]:
    """What makes a leaf's queue as it should be. A kind that is there is changed in place, any other replaced."""
    met = before.fair if isinstance(before, LeafQueueSpec) and before.kind == after.kind else None
    if met is None or after.fair is None:
        return [make(ifindex, minor, after)]
    if met.flows == after.fair.flows:
        return [make(ifindex, minor, after, is_new=False)]
    return [make(ifindex, minor, LeafQueueSpec(limit=after.limit)), make(ifindex, minor, after)]


def make(ifindex: int, minor: int, spec: LeafQueueSpec, *, is_new: bool = True) -> Request:
    """Set the queue of a leaf; without a handle, so that one of the same kind is changed and any other replaced."""
    return tc.make_qdisc(
        ifindex,
        parent=class_id(minor, ifindex),
        handle=0,
        kind=spec.kind,
        options=options(spec, is_new=is_new),
    )


def impossible() -> bytes:
    """Options that fq_codel refuses with EINVAL before it does anything: no flows."""
    return attribute(_FLOWS, struct.pack("=I", 0))
