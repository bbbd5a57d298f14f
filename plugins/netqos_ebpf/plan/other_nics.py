"""Lay out the pods' ingress limits on the NICs that are no uplinks. That traffic counts towards no level."""

from __future__ import annotations

from netqos.backend import other_links
from netqos.backend.identity import subject_of
from netqos.backend.new_devices import NewDevices
from netqos.linux.network.link_kinds import leads_out
from netqos.model.desired import DesiredState
from netqos.model.levels import Direction
from netqos_ebpf.kernel.values import Mode, Tunnel, Uplink
from netqos_ebpf.plan.ingress_queues import held_back_devices
from netqos_ebpf.plan.locations import Locations
from netqos_ebpf.plan.objects import UplinkKey
from netqos_ebpf.plan.queues import QueuePlanner


def add_limits(desired: DesiredState, locations: Locations, new: NewDevices, queues: QueuePlanner) -> None:
    """Mark the NICs, and let packets wait on the limited pods' devices, because no fq holds their ACKs."""
    layout = queues.layout
    limited = {slot: subject_of(pod) for slot, pod in layout.pods.items() if pod.is_held(Direction.RX)}
    nics = other_links.find(desired, queues.observed.network).nics if limited else ()
    devices = queues.observed.network.devices
    bridges = {ifindex for ifindex in nics if devices[ifindex].kind == "bridge"}
    # A frame that a bridge switches to a pod has the port as its origin, and a routed one has the bridge.
    ports = (
        port
        for port, device in devices.items()
        if device.master in bridges and leads_out(device.kind, device.lower)
    )
    for ifindex in (*nics, *ports):
        layout.add(UplinkKey(ifindex), Uplink(tunnel=Tunnel.OTHER_NIC), *limited.values())
    if not nics or layout.modes[Direction.RX] is not Mode.HOLD:
        return
    for ifindex in held_back_devices(locations, new, queues, has_levels=False):
        # Without fq, the packets above the limit are dropped.
        if queues.obstacle(ifindex) is None:
            queues.add(ifindex)
