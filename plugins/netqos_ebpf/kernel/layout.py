"""Encode and decode the structures of bpf/maps.h. No I/O.

Encoders raise `Rejected` for a value that the programs cannot represent.
"""

from __future__ import annotations

import ipaddress
import struct
from functools import lru_cache
from typing import Final, NamedTuple

from netqos.backend.marks import Mark
from netqos.errors import Rejected
from netqos.linux.ebpf.syscall import ARRAY, HASH, LPM_TRIE, LRU_HASH, PERCPU_ARRAY, MapShape
from netqos.model.desired import Band
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.model.quantities import MAX_BPS, MAX_BURST_BYTES, MAX_PACKET_RATE, MIN_BPS, MIN_PACKET_RATE
from netqos_ebpf.kernel.values import (
    DOMAINS,
    FIRST_SLOT,
    HOST_SLOT,
    MAX_RULES,
    SLOTS,
    Counters,
    Lending,
    Mode,
    Policy,
    Slot,
    Tunnel,
    Uplink,
)

LAYOUT_VERSION: Final = 1
"""Names the folder of the pins. Raise it when maps that an earlier release wrote would be misread."""

U32: Final = struct.Struct("=I")
U64: Final = struct.Struct("=Q")
COUNTERS: Final = struct.Struct("=5Q")
QUEUE: Final = struct.Struct("=112xQ8x")
"""Of a `struct queue`, user space reads only `limit_hits`."""
TOTALS: Final = struct.Struct("=15Qqq")
RULE_SET: Final = struct.Struct(f"=QQ16s{4 * MAX_RULES}s")
MATCH_KEY: Final = struct.Struct("=IHH16s")
SIBLING: Final = struct.Struct("=H?x")
HEADROOM: Final = struct.Struct("=qq")
_POLICY: Final = struct.Struct("=10Q10Q")
_SLOT: Final = struct.Struct("=QqQHBB???BQQ")
_IS_USED = 1
_IS_OVERLOADING = 2
_EXTRAS: Final = struct.Struct("=QqqQQ")
_SHARED_LIMIT: Final = struct.Struct("=QqQQ")
_UPLINK: Final = struct.Struct("=4B")
# The bits above the ingress domain.
_HAS_FLOWS = DOMAINS
_HAS_SIBLINGS = DOMAINS << 1
_HAS_PULLS = DOMAINS << 2
_HAS_MARKS = DOMAINS << 3
_MARK: Final = struct.Struct("=QB?6x")
_MAX_DSCP: Final = 63
_KEEP_DSCP: Final = 0xFF
_POINT: Final = struct.Struct("=q120xq120xq120x128x128x8xq24x3q3q8xq")
_OWNER_BYTES: Final = 64

MAPS: Final = {
    "nq_policies": MapShape(ARRAY, 4, _POLICY.size, DOMAINS * 2),
    "nq_headroom": MapShape(ARRAY, 4, HEADROOM.size, DOMAINS * 2),
    "nq_points": MapShape(ARRAY, 4, _POINT.size, DOMAINS * 2),
    "nq_totals": MapShape(PERCPU_ARRAY, 4, TOTALS.size, DOMAINS * 2),
    "nq_slots": MapShape(ARRAY, 4, _SLOT.size, SLOTS * 2),
    "nq_extras": MapShape(ARRAY, 4, _EXTRAS.size, SLOTS * 2),
    "nq_queues": MapShape(ARRAY, 4, QUEUE.size, SLOTS * 2),
    "nq_shared": MapShape(ARRAY, 4, _SHARED_LIMIT.size, SLOTS * 2),
    "nq_weights": MapShape(ARRAY, 4, 4, SLOTS * 2),
    "nq_marks": MapShape(ARRAY, 4, _MARK.size, SLOTS),
    "nq_fair_queues": MapShape(ARRAY, 4, 768, DOMAINS * 8 + SLOTS * 2),
    "nq_calendars": MapShape(ARRAY, 4, 2048, DOMAINS * 8 + SLOTS * 2),
    "nq_members": MapShape(ARRAY, 4, 48, (DOMAINS * 2 + 2) * SLOTS),
    "nq_bursts": MapShape(ARRAY, 4, 8, DOMAINS * 8 * SLOTS),
    "nq_counters": MapShape(PERCPU_ARRAY, 4, COUNTERS.size, SLOTS * 2),
    "nq_rule_ids": MapShape(ARRAY, 4, 4, SLOTS * 2),
    "nq_uplinks": MapShape(HASH, 4, _UPLINK.size, 64),
    "nq_devices": MapShape(HASH, 4, 4, 2048),
    "nq_addresses": MapShape(HASH, 16, 4, 4096),
    "nq_cgroups": MapShape(HASH, 8, 4, 4096),
    "nq_siblings": MapShape(HASH, 16, SIBLING.size, 4096),
    "nq_flows": MapShape(LRU_HASH, 40, 32, 65536),
    "nq_senders": MapShape(ARRAY, 4, 8, 32768),
    "nq_waiting": MapShape(ARRAY, 4, 16, 32768),
    "nq_bulk_ends": MapShape(ARRAY, 4, 8, 32768),
    "nq_fq_devices": MapShape(HASH, 4, 4, 2048),
    "nq_connections": MapShape(ARRAY, 4, 16, 32768),
    "nq_noted_hold": MapShape(PERCPU_ARRAY, 4, 16, 1),
    "nq_blocks": MapShape(ARRAY, 4, 24, SLOTS * 4),
    "nq_tickets": MapShape(ARRAY, 4, 8, DOMAINS * 2 * 96),
    "nq_pod_tickets": MapShape(ARRAY, 4, 8, SLOTS * 96),
    "nq_rule_sets": MapShape(HASH, 4, RULE_SET.size, SLOTS * 4),
    "nq_matches": MapShape(LPM_TRIE, MATCH_KEY.size, 8, 262144),
    "nq_owners": MapShape(HASH, 4, _OWNER_BYTES, SLOTS),
}

ADDED_MAPS: Final = frozenset(
    {
        "nq_siblings",
        "nq_flows",
        "nq_extras",
        "nq_senders",
        "nq_headroom",
        "nq_shared",
        "nq_weights",
        "nq_marks",
        "nq_fair_queues",
        "nq_calendars",
        "nq_members",
        "nq_bursts",
        "nq_waiting",
        "nq_bulk_ends",
        "nq_fq_devices",
        "nq_connections",
        "nq_noted_hold",
        "nq_blocks",
        "nq_tickets",
        "nq_pod_tickets",
    }
)
"""The maps that the first release of this layout lacks. Its pins are complete without them."""

IPV4_MAPPED: Final = bytes(10) + b"\xff\xff"

_MODES: Final = (Mode.OFF, Mode.EDT, Mode.HOLD, Mode.POLICE)
_DIRECTIONS: Final = (Direction.TX, Direction.RX)
_MS: Final = 1_000_000
_SECOND: Final = 1000 * _MS
_COST_SHIFT: Final = 20
_ETHERNET_HEADER_BYTES: Final = 14

_HORIZON_NS: Final = 40 * _MS
"""Long enough for TCP to fill a path with 10 ms of delay. One greedy pod queues half of it."""

_POLICE_HORIZON_NS: Final = 500 * _MS
"""A policer slows TCP only through its 200 ms timeout, so its bucket must outlast that."""

_MIN_QUEUED_BYTES: Final = 3 << 20
"""After a pause BBR overestimates the path and sends about 350 kB at once. A pod may queue half of its level's part of
this. With less, the tail of that burst is dropped, and the flow waits 200 ms for its retransmission timer."""

_MIN_HORIZON_NS: Final = 5 * _MS
_MAX_HORIZON_NS: Final = 120 * _MS
_MAX_QUEUED_BYTES: Final = 64 << 20  # bounds the memory in fq
_MIN_LIMIT_QUEUE_BYTES: Final = 128 << 10  # two GSO packets
_MIN_PACKET_QUEUE: Final = 90  # the segments of two GSO packets
_PROTECTED_PART: Final = 32  # of the total, for control frames and again for critical services
_FLOOR_PART: Final = 1000  # of the total, for a level without a guarantee
_IDLE_NS: Final = 50 * _MS


def check_range(name: str, value: int, low: int, high: int) -> int:
    """Return `value`, or raise `Rejected` if it is outside the inclusive range."""
    if not low <= value <= high:
        raise Rejected(f"{name} is {value}; allowed: {low} to {high}")
    return value


def index_of(number: int, direction: Direction) -> int:
    """Return the array index of a slot or a domain in one direction."""
    return number * 2 + _DIRECTIONS.index(direction)


def split_index(key: bytes) -> tuple[int, Direction]:
    """Return the slot or domain and the direction of an array's key."""
    (index,) = U32.unpack(key)
    return index // 2, _DIRECTIONS[index % 2]


def effective_horizon_ns(policy: Policy) -> int:
    """Return the longest wait in a level. The default grows on slow links, and shrinks on fast ones."""
    if policy.horizon_ns is not None:
        return check_range("the horizon in nanoseconds", policy.horizon_ns, _MS, _SECOND)
    if policy.mode is Mode.POLICE:
        return _POLICE_HORIZON_NS
    if not policy.total_bps:
        return _HORIZON_NS
    horizon = _horizon_holding(policy.total_bps, min_bytes=_MIN_QUEUED_BYTES, max_bytes=_MAX_QUEUED_BYTES)
    return min(max(_MIN_HORIZON_NS, horizon), _MAX_HORIZON_NS)


def _horizon_holding(rate_bps: int, *, min_bytes: int, max_bytes: int) -> int:
    """Return the default horizon in nanoseconds, adjusted so that the bytes it holds at a rate are in a range."""
    shortest_ns, longest_ns = (size * 8 * _SECOND // rate_bps for size in (min_bytes, max_bytes))
    return min(max(_HORIZON_NS, shortest_ns), longest_ns)


def encode_policy(policy: Policy, direction: Direction) -> bytes:
    """Encode a `struct policy`."""
    if policy.mode is Mode.HOLD and direction is Direction.TX:
        raise Rejected("mode hold is for ingress; allowed for egress: edt, police, off")
    total_bps = check_range("the total in bit/s", policy.total_bps or 0, 0, MAX_BPS)
    bands = tuple(policy.levels or ())
    for band in bands:
        check_range("a guarantee in bit/s", band.guarantee_bps, 0, band.ceiling_bps)
        check_range("a ceiling in bit/s", band.ceiling_bps, 0, MAX_BPS)
    rates = [0] * 8
    if bands and total_bps:
        # At a rate of zero, one packet would block its level for ever.
        ceilings = [max(band.ceiling_bps, MIN_BPS) for band in bands]
        guarantees = [band.guarantee_bps or total_bps // _FLOOR_PART for band in bands]
        guarantees = [min(max(low, MIN_BPS), high) for low, high in zip(guarantees, ceilings, strict=True)]
        rates = [rate // 8 for rate in (total_bps, *guarantees, *ceilings)]
        rates.append(_cost(max(total_bps // _PROTECTED_PART, MIN_BPS)))
    requested = [rate for band in bands for rate in (band.guarantee_bps, band.ceiling_bps)] or [0] * 6
    enabled = sum(band.enabled << position for position, band in enumerate(bands))
    return _POLICY.pack(
        *(_MODES.index(policy.mode), effective_horizon_ns(policy), *rates),
        *(total_bps, policy.horizon_ns or 0, len(bands), enabled, *requested),
    )


def decode_policy(value: bytes) -> Policy | None:
    """Decode a `struct policy`, or return None if it was never set."""
    fields = _POLICY.unpack(value)
    total_bps, horizon, has_levels, enabled, *rates = fields[10:]
    if not fields[1]:
        return None
    bands = [
        Band(guarantee_bps=rates[2 * i], ceiling_bps=rates[2 * i + 1], enabled=bool(enabled >> i & 1))
        for i in range(3)
    ]
    return Policy(
        mode=_MODES[fields[0] % len(_MODES)],
        total_bps=total_bps or None,
        levels=PerLevel(*bands) if has_levels else None,
        horizon_ns=horizon or None,
    )


def encode_slot(slot: Slot, direction: Direction) -> bytes:
    """Encode one direction as a `struct slot`."""
    limit_bps = slot.limit_bps[direction]
    minimum_bps = slot.minimum_bps[direction]
    for name, rate in (("limit", limit_bps), ("minimum", minimum_bps)):
        if rate is not None:
            check_range(f"the {name} of {slot.owner} in bit/s", rate, 1, MAX_BPS)
    if slot.parent not in {0, HOST_SLOT}:
        check_range(f"the parent slot of {slot.owner}", slot.parent, FIRST_SLOT, SLOTS - 1)
    horizon = min(_MIN_LIMIT_QUEUE_BYTES * 8 * _SECOND // limit_bps, _SECOND) if limit_bps else 0
    flags = _IS_USED | _IS_OVERLOADING * slot.is_overloading if slot.direction in {None, direction} else 0
    return _SLOT.pack(
        *(_cost(limit_bps), horizon, _cost(minimum_bps), slot.parent),
        *(slot.level[direction].value, flags, slot.limits_local, slot.by_flow),
        bool(slot.packet_rate[direction] or slot.burst_bytes[direction]),
        bool(slot.shared_bps[direction]),
        *(limit_bps or 0, minimum_bps or 0),
    )


def encode_extras(slot: Slot, direction: Direction) -> bytes:
    """Encode one direction as a `struct extras`."""
    rate = slot.packet_rate[direction]
    size = slot.burst_bytes[direction] or 0
    limit_bps = slot.limit_bps[direction]
    cost = horizon = 0
    if rate is not None:
        check_range(f"the packet rate of {slot.owner}", rate, MIN_PACKET_RATE, MAX_PACKET_RATE)
        cost = (_SECOND << _COST_SHIFT) // rate
        horizon = min(_MIN_PACKET_QUEUE * _SECOND // rate, _SECOND)
    check_range(f"the burst of {slot.owner} in bytes", size, 0, MAX_BURST_BYTES)
    return _EXTRAS.pack(cost, horizon, size * _cost(limit_bps) >> _COST_SHIFT, rate or 0, size)


def has_extras(value: bytes) -> bool:
    """Check whether a `struct slot` has a valid `struct extras`."""
    return bool(_SLOT.unpack(value)[8])


def encode_shared_limit(slot: Slot, direction: Direction) -> bytes:
    """Encode one direction as a `struct shared_limit`."""
    limit_bps = check_range(
        f"the shared limit of {slot.owner} in bit/s", slot.shared_bps[direction] or 0, 1, MAX_BPS
    )
    queue = check_range(f"the shared queue of {slot.owner}", slot.shared_queue, 1, SLOTS - 1)
    horizon = _shared_horizon(limit_bps)
    return _SHARED_LIMIT.pack(_cost(limit_bps), horizon, index_of(queue, direction), limit_bps)


def _shared_horizon(rate_bps: int) -> int:
    """Return the horizon of a shared limit. One pod may fill half of it.

    The level's horizon is too short on a fast link: a pod with many flows would fill it, and the others lose packets.
    """
    horizon = _horizon_holding(rate_bps, min_bytes=2 * _MIN_LIMIT_QUEUE_BYTES, max_bytes=_MIN_QUEUED_BYTES)
    return min(horizon, _SECOND)


def has_shared_limit(value: bytes) -> bool:
    """Check whether a `struct slot` has a valid `struct shared_limit`."""
    return bool(_SLOT.unpack(value)[9])


def encode_dscp(dscp: int | None) -> int:
    """Encode the DSCP of a rule or a mark."""
    return _KEEP_DSCP if dscp is None else check_range("a DSCP", dscp, 0, _MAX_DSCP)


def encode_mark(mark: Mark | None) -> bytes:
    """Encode a `struct mark`."""
    if mark is None:
        return bytes(_MARK.size)
    kept_bits = sum(1 << encode_dscp(dscp) for dscp in mark.kept)
    return _MARK.pack(kept_bits, encode_dscp(mark.dscp), True)  # noqa: FBT003 - a field


def _decode_mark(value: bytes) -> Mark | None:
    if not any(value):
        return None
    kept_bits, dscp, is_used = _MARK.unpack(value)
    kept = frozenset(number for number in range(_MAX_DSCP + 1) if kept_bits >> number & 1)
    return Mark(dscp=None if dscp == _KEEP_DSCP else dscp, kept=kept) if is_used else None


class SlotSettings(NamedTuple):
    """One direction's entries of `nq_slots`, `nq_extras` and `nq_shared`. The last two are empty unless in use."""

    value: bytes
    extras: bytes
    shared: bytes


@lru_cache(maxsize=SLOTS)  # every observation decodes all slots
def decode_slot(owner: bytes, tx: SlotSettings, rx: SlotSettings, mark: bytes = b"") -> Slot:
    """Decode a `struct owner`, each direction's structures and a `struct mark`."""
    both = PerDirection(tx=tx, rx=rx)
    sharing = both.map(lambda raw: _SHARED_LIMIT.unpack(raw.shared)[2:] if raw.shared else (0, 0))
    requested = both.map(lambda raw: _EXTRAS.unpack(raw.extras)[3:] if raw.extras else (0, 0))
    fields = both.map(lambda raw: _SLOT.unpack(raw.value))
    used = [direction for direction in Direction if fields[direction][5]]
    return Slot(
        owner=owner.rstrip(b"\0").decode(errors="replace"),
        level=fields.map(lambda slot_fields: Level(min(slot_fields[4], 2))),
        limit_bps=fields.map(lambda slot_fields: slot_fields[10] if slot_fields[0] else None),
        minimum_bps=fields.map(lambda slot_fields: slot_fields[11] if slot_fields[2] else None),
        packet_rate=requested.map(lambda pair: pair[0] or None),
        burst_bytes=requested.map(lambda pair: pair[1] or None),
        parent=fields.tx[3],
        direction=used[0] if len(used) == 1 else None,
        limits_local=fields.tx[6],
        by_flow=fields.rx[7],
        shared_bps=sharing.map(lambda pair: pair[1] or None),
        shared_queue=(sharing.tx[0] or sharing.rx[0]) // 2,
        is_overloading=bool((fields.tx[5] | fields.rx[5]) & _IS_OVERLOADING),
        mark=_decode_mark(mark),
    )


def encode_owner(owner: str) -> bytes:
    """Encode a `struct owner`."""
    check_range(f"the length of the owner {owner!r} in bytes", len(owner.encode()), 0, _OWNER_BYTES)
    return owner.encode()


def encode_uplink(uplink: Uplink) -> bytes:
    """Encode a `struct uplink`."""
    tx, rx = (
        check_range("a domain", domain, 0, DOMAINS - 1) for domain in (uplink.tx_domain, uplink.rx_domain)
    )
    header_bytes = _ETHERNET_HEADER_BYTES if uplink.is_ethernet else 0
    flags = (
        _HAS_FLOWS * uplink.has_flows | _HAS_SIBLINGS * uplink.has_siblings | _HAS_PULLS * uplink.has_pulls
    )
    flags |= _HAS_MARKS * uplink.has_marks
    return _UPLINK.pack(tx, rx | flags, header_bytes, uplink.tunnel.value if uplink.tunnel else 0)


def decode_uplink(value: bytes) -> Uplink:
    """Decode a `struct uplink`."""
    tx, rx, header_bytes, kind = _UPLINK.unpack(value)
    tunnel = next((candidate for candidate in Tunnel if candidate.value == kind), None)
    return Uplink(
        tx_domain=tx,
        rx_domain=rx % DOMAINS,
        is_ethernet=bool(header_bytes),
        tunnel=tunnel,
        has_flows=bool(rx & _HAS_FLOWS),
        has_siblings=bool(rx & _HAS_SIBLINGS),
        has_pulls=bool(rx & _HAS_PULLS),
        has_marks=bool(rx & _HAS_MARKS),
    )


def encode_address(text: str) -> bytes:
    """Encode a `struct address`."""
    try:
        packed = ipaddress.ip_address(text).packed
    except ValueError as error:
        raise Rejected(f"{text!r} is not an IPv4 or IPv6 address") from error
    return packed if len(packed) == 16 else IPV4_MAPPED + packed


@lru_cache(maxsize=4096)
def decode_address(key: bytes) -> str:
    """Decode a `struct address` into canonical text."""
    return str(ipaddress.ip_address(key.removeprefix(IPV4_MAPPED)))


def sum_cpus(layout: struct.Struct, value: bytes) -> list[int]:
    """Add up each field of a per-CPU value."""
    return list(map(sum, zip(*layout.iter_unpack(value), strict=True)))


def decode_counters(fields: list[int]) -> Counters:
    """Convert the fields of a `struct counters`."""
    return Counters(
        bytes=fields[0], packets=fields[1], drops=fields[2], dropped_bytes=fields[3], delayed=fields[4]
    )


def decode_lending(policy: bytes, point: bytes, now_ns: int) -> Lending | None:
    """Decode a `struct point`, or return None if its policy has no levels.

    Only packets update a point. One that has seen none for a while is reported as its next packet will find it.
    """
    settings = _POLICY.unpack(policy)
    fields = _POINT.unpack(point)
    total = settings[2]
    guarantees = settings[3:6]
    ceilings = settings[6:9]
    if not total or _MODES[settings[0] % len(_MODES)] is Mode.OFF:
        return None
    clocks = fields[:3]
    updated = fields[3]
    rates = fields[4:7]
    uses = fields[7:10]
    host_use = fields[10]
    if now_ns - max(updated, *clocks) > _IDLE_NS:
        rates = (total,) * 3
        uses = (0,) * 3
        host_use = 0
    bounded = (min(max(rate, low), high) for rate, low, high in zip(rates, guarantees, ceilings, strict=True))
    return Lending(
        ceiling_bps=PerLevel(*(rate * 8 for rate in bounded)),
        use_bps=PerLevel(*(use * 8 for use in uses)),
        backlog_ns=PerLevel(*(max(clock - now_ns, 0) for clock in clocks)),
        host_bps=host_use * 8,
    )


def _cost(rate_bps: int | None) -> int:
    """Return the nanoseconds per byte as a fixed-point number, or 0 for no rate. Below MIN_BPS it would overflow."""
    return max((8 * _SECOND << _COST_SHIFT) // max(rate_bps, MIN_BPS), 1) if rate_bps else 0
