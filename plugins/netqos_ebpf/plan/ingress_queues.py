"""Give fq to the devices of the pods whose ingress is likely to wait, so that it waits in a real queue.

Mode hold only slows a sender that reacts to delay, and lets its window arrive at once. A queue has neither limit. But
fq on a pod's device is a lock that all its packets take, so a pod of L0 or L1 without a limit gets none. Mode hold also
serves until a new device has its fq, and for the packets that a CNI hands past that device.
"""

from __future__ import annotations

from collections.abc import Iterator

from netqos.backend.new_devices import NewDevices
from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.levels import Direction, Level
from netqos.model.rules import level_of
from netqos_ebpf.plan.locations import Locations
from netqos_ebpf.plan.objects import PRESENT, FqDeviceKey, Layout
from netqos_ebpf.plan.queues import QueuePlanner


def add_queues(desired: DesiredState, locations: Locations, new: NewDevices, queues: QueuePlanner) -> None:
    """Add fq and its entry for each such device. One with another program's root qdisc keeps that, and mode hold."""
    has_levels = desired.directions.rx.levels is not None
    for ifindex in held_back_devices(locations, new, queues, has_levels=has_levels):
        if queues.is_free(ifindex):
            queues.add(ifindex)
            queues.layout.add(FqDeviceKey(ifindex), PRESENT)


def held_back_devices(
    locations: Locations, new: NewDevices, queues: QueuePlanner, *, has_levels: bool
) -> Iterator[int]:
    """Yield the devices of the pods whose ingress has a limit, or with `has_levels` is in L2."""
    for ifindex in sorted(locations.slots):
        pods = _pods_behind(ifindex, locations, new, queues.layout)
        if _is_left_to_calico(queues.observed.network.device_name(ifindex), pods):
            continue
        if any(_is_held_back(pod, has_levels=has_levels) for pod in pods):
            yield ifindex


def _pods_behind(ifindex: int, locations: Locations, new: NewDevices, layout: Layout) -> list[DesiredPod]:
    # A bridge's port has the slots of all the bridge's pods, so only the addresses behind it tell its own.
    if ifindex in locations.shared:
        return new.pods.get(ifindex, [])
    return [layout.pods[slot] for slot in locations.slots[ifindex]]


def _is_left_to_calico(device_name: str, pods: list[DesiredPod]) -> bool:
    """Calico also adds its limiter to running pods. It fails, and tries again, while the device has a root qdisc."""
    return device_name.startswith("cali") and any(pod.asks_cni_for_ingress_limit for pod in pods)


def _is_held_back(pod: DesiredPod, *, has_levels: bool) -> bool:
    """Check whether any of a pod's ingress has a limit, or is in L2."""
    rules = pod.rules.rx
    if pod.has_limit(Direction.RX) or pod.shared_bps(Direction.RX) is not None:
        return True
    if any(rule.maximum_bps is not None for rule in rules):
        return True
    rule_levels = [level_of(rule, pod.level, pod.limits_bps.rx) for rule in rules]
    return has_levels and Level.L2 in {pod.level, *rule_levels}
