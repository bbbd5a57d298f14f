"""Configure the packet path on a rig's node directly, without the backend."""

import socket

from netqos.model.levels import Direction
from netqos_ebpf.kernel.values import FIRST_SLOT, Program, Uplink


def ifindex(namespace, device):
    with namespace.entered():
        return socket.if_nametoindex(device)


def attach_all(rig, datapath):
    """Attach the programs to the uplink and to every pod's veth. Return each pod's slot number."""
    numbers = {name: FIRST_SLOT + position for position, name in enumerate(rig.pods)}
    with rig.node.entered():
        uplink = socket.if_nametoindex(rig.uplink)
        datapath.uplinks.set(uplink, Uplink())
        datapath.hooks.attach(uplink, Program.FROM_WIRE)
        datapath.hooks.attach(uplink, Program.TO_WIRE)
        for name, number in numbers.items():
            for address in rig.addresses(name):
                datapath.addresses.set(address, number)
            if rig.network.attachment.value in {"macvlan", "ipvlan"}:
                continue
            veth = socket.if_nametoindex(rig.pod(name).link)
            datapath.devices.set(veth, number)
            datapath.hooks.attach(veth, Program.FROM_POD)
            datapath.hooks.attach(veth, Program.TO_POD)
    return numbers


def add_fq(rig, device):
    limits = ["limit", "20000", "flow_limit", "10000", "orphan_mask", "65535"]
    rig.node.run(["tc", "qdisc", "replace", "dev", device, "root", "fq", *limits])


def counted(datapath, number, direction=Direction.TX):
    """Return the packets that a slot passed or dropped."""
    counters = datapath.counters().get((number, direction))
    return counters.packets + counters.drops if counters else 0


def deliver(sender, receiver, count=20, *, address=None, payload=1000):
    """Send datagrams one at a time, and assert that each arrives."""
    address = address or receiver.address
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with receiver.entered():
        sink = socket.socket(family, socket.SOCK_DGRAM)
    with sender.entered():
        source = socket.socket(family, socket.SOCK_DGRAM)
    with sink, source:
        sink.bind((address, 0))
        sink.settimeout(20)
        for _ in range(count):
            source.sendto(bytes(payload), sink.getsockname())
            assert len(sink.recv(2000)) == payload
