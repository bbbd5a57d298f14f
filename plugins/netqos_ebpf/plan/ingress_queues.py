"""Give fq to the devices of the pods whose ingress is likely to wait, so that it waits in a real queue.

Mode hold only slows a sender that reacts to delay, and lets its window arrive at once. A queue has neither limit. But
fq on a pod's device is a lock that all its packets take, so a pod of L0 or L1 without a limit gets none. Mode hold also
serves until a new device has its fq, and for the packets that a CNI hands past that device.
"""

from __future__ import annotations

from collections.abc import Iterable

from netqos.backend.new_devices import NewDevices
from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.levels import Direction, Level
from netqos.model.rules import level_of
from netqos_ebpf.plan.locations import Locations
from netqos_ebpf.plan.objects import PRESENT, FqDeviceKey
from netqos_ebpf.plan.queues import QueuePlanner


def add_queues(desired: DesiredState, locations: Locations, new: NewDevices, queues: QueuePlanner) -> None:
    """Add fq and its entry for each such device. One with another program's root qdisc keeps that, and mode hold."""
    layout = queues.layout
    has_levels = desired.directions.rx.levels is not None
    for ifindex, slots in sorted(locations.slots.items()):
        pods: Iterable[DesiredPod]
        if (
            ifindex in locations.shared
        ):  # any pod of its bridge may be behind it, so go by the addresses there
            pods = new.pods.get(ifindex, ())
        else:
            pods = (layout.pods[slot] for slot in slots)
        is_held_back = any(_is_held_back(pod, has_levels=has_levels) for pod in pods)
        if is_held_back and queues.is_free(ifindex):
            queues.add(ifindex)
            layout.add(FqDeviceKey(ifindex), PRESENT)


def _is_held_back(pod: DesiredPod, *, has_levels: bool) -> bool:
    """Check whether any of a pod's ingress has a limit, or is in L2."""
    rules = pod.rules.rx
    if pod.has_limit(Direction.RX) or pod.shared_bps(Direction.RX) is not None:
        return True
    if any(rule.maximum_bps is not None for rule in rules):
        return True
    rule_levels = [level_of(rule, pod.level, pod.limits_bps.rx) for rule in rules]
    return has_levels and Level.L2 in {pod.level, *rule_levels}
