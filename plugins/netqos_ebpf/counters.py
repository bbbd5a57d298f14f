"""Read the counters of each pod and rule, and describe their packet paths for `netqosctl explain`."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import Final

from netqos.backend import LeafCounters, PacketWay
from netqos.backend.identity import subject_of
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.ids import PodUid
from netqos.model.levels import Direction, Level
from netqos_ebpf.kernel.values import DOWNLOADS_SLOT, Counters, Downloads, Program, Slot
from netqos_ebpf.plan.objects import (
    DOWNLOADS,
    DeviceKey,
    FqDeviceKey,
    HookKey,
    IngressPlace,
    Layout,
    Observed,
    SlotKey,
)

_UNUSED: Final = Counters()


def by_pod(
    counters: Mapping[tuple[int, Direction], Counters], layout: Layout, observed: Observed
) -> dict[PodUid, tuple[LeafCounters, ...]]:
    """Assign the counters of the slots that exist as planned to their pods. Packets wait in fq, not in a slot."""
    leaves_by_pod: dict[PodUid, list[LeafCounters]] = {}
    existing = observed.slots
    for number in (*layout.pods, *layout.rule_slots):
        pod_slot, rule = layout.rule_slots.get(number, (number, None))
        slot = existing.get(number)
        planned = layout.specs[SlotKey(number)]
        pod = layout.pods[pod_slot]
        if slot is None or not isinstance(planned, Slot) or slot.owner != planned.owner:
            continue
        has_ingress = bool(pod.addresses) or pod_slot in layout.ingress_places
        for direction in Direction if has_ingress else (Direction.TX,):
            if slot.direction in {None, direction}:
                way = partial(_packet_path, pod_slot, direction, layout, observed) if rule is None else None
                leaf = _leaf(counters, number, direction, level=slot.level[direction], rule=rule, way=way)
                if direction is Direction.RX and layout.ingress_places.get(pod_slot) is IngressPlace.POD:
                    leaf = replace(leaf, is_inside_pod=True)
                leaves_by_pod.setdefault(pod.uid, []).append(leaf)
    return {uid: tuple(leaves) for uid, leaves in leaves_by_pod.items()}


def downloads(
    counters: Mapping[tuple[int, Direction], Counters], layout: Layout, observed: Observed
) -> dict[PodUid, tuple[LeafCounters, ...]]:
    """Return the counters of the host's downloads, if they are shaped."""
    spec = observed.specs.get(DOWNLOADS)
    if not isinstance(spec, Downloads) or DOWNLOADS not in layout.specs:
        return {}
    level = spec.level
    shaping = f"slot {DOWNLOADS_SLOT} in {level.name} ({layout.modes[Direction.RX].value}) {IngressPlace.FLOW.value}"
    way = PacketWay(
        (", ".join(layout.uplinks.values()), shaping, "the host"), ("the host's other TCP connections",)
    )
    return {
        DOWNLOADS_UID: (
            _leaf(counters, DOWNLOADS_SLOT, Direction.RX, level=level, rule=None, way=lambda: way),
        )
    }


def _leaf(
    counters: Mapping[tuple[int, Direction], Counters],
    number: int,
    direction: Direction,
    *,
    level: Level,
    rule: int | None,
    way: Callable[[], PacketWay] | None,
) -> LeafCounters:
    slot_counters = counters.get((number, direction), _UNUSED)
    return LeafCounters(
        direction=direction,
        sent_bytes=slot_counters.bytes,
        sent_packets=slot_counters.packets,
        drops=slot_counters.drops,
        backlog_bytes=0,
        delays=slot_counters.delayed,
        limit_hits=slot_counters.limit_hits,
        where=f"slot {number} {direction.pod_word}",
        level=level,
        rule=rule,
        way=way,
    )


def _packet_path(number: int, direction: Direction, layout: Layout, observed: Observed) -> PacketWay:
    pod = layout.pods[number]
    ifindexes = [
        key.ifindex for key, slot in observed.specs.items() if isinstance(key, DeviceKey) and slot == number
    ]
    devices = [observed.network.device_name(ifindex) for ifindex in ifindexes]
    claims = [f"device {device}" for device in devices] + [f"address {address}" for address in pod.addresses]
    shaping = f"slot {number} in {pod.level.name} ({layout.modes[direction].value})"
    if direction is Direction.RX and (place := layout.ingress_places.get(number)):
        state = "" if _has_ingress_programs(subject_of(pod), layout, observed) else ", not attached"
        shaping += f" {place.value}{state}"
        if any(FqDeviceKey(ifindex) in observed.specs for ifindex in ifindexes):
            shaping += ", queued in its fq"
    source = ", ".join(devices) or "the pod"
    uplinks = ", ".join(layout.uplinks.values())
    steps = (source, shaping, uplinks) if direction is Direction.TX else (uplinks, shaping, source)
    return PacketWay(steps, tuple(claims) or (f"cgroup {pod.cgroup}",))


def _has_ingress_programs(subject: str, layout: Layout, observed: Observed) -> bool:
    return all(
        key in observed.specs
        for key, subjects in layout.concerns.items()
        if isinstance(key, HookKey)
        and key.program in {Program.TO_POD, Program.IN_POD, Program.TO_SIBLING}
        and subject in subjects
    )
