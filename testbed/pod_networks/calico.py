"""Turn a routed rig into a node of Calico's eBPF mode: Felix's devices, qdiscs and pins, and calico.bpf.c.

Connect-time load balancing is off. The only Service is `SERVICE`, and the policy denies `DENIED_PORT` on every pod.
"""

import contextlib
import ipaddress
import struct
from pathlib import Path

from netqos.linux.ebpf.syscall import Map
from netqos.rig.bpffs import private_bpffs
from netqos.rig.devices import batch
from netqos.rig.networks import OUTSIDE, REMOTE_POD, REMOTE_PODS, SERVICES
from testbed.bpf.node import ifindex
from testbed.bpf.programs import compiled
from testbed.bpf.stand_ins import Programs
from testbed.namespaces.foreign import limit_as_calico

SERVICE = SERVICES.host(OUTSIDE, 4)
DENIED_PORT = 666

_SERVICE_PAIR = ("bpfin.cali", "bpfout.cali")
_SERVICE_GATEWAY = "169.254.1.1"
_SERVICE_MAC = "02:00:00:00:ca:11"


class Felix:
    """The installed mode. `backend` is the address behind `SERVICE`: the overlay's remote pod, or the rig's peer."""

    def __init__(self, rig, programs):
        self._rig = rig
        self._programs = programs
        self.backend = REMOTE_PODS.host(REMOTE_POD, 4) if rig.remote else rig.wire.address
        self._set("backends", _packed(SERVICE), _packed(self.backend))
        for name in rig.pods:
            self._set_pod(name, has_ingress_limit=False)
        self.redirect_to_peer(is_enabled=True)

    def redirect_to_peer(self, *, is_enabled):
        """Set bpfRedirectToPeer."""
        self._set("to_peer", bytes(4), struct.pack("=I", is_enabled))

    def limit_ingress(self, name, rate):
        """Act on a pod's ingressBandwidth: add the tbf, and send the pod's new connections through it."""
        assert limit_as_calico(self._rig, name, rx=rate)
        self._set_pod(name, has_ingress_limit=True)

    def _set_pod(self, name, *, has_ingress_limit):
        pod = self._rig.pod(name)
        device = ifindex(self._rig.node, pod.link)
        self._set("pods", _packed(pod.address), struct.pack("=II", device, has_ingress_limit))

    def _set(self, name, key, value):
        Map(self._programs.descriptors[name]).set(key, value)


@contextlib.contextmanager
def installed(rig, *, kind, has_service_pair=True):
    """Install the mode for the block, and yield its `Felix`. `rig.folder / "netns"` has the pods' namespaces.

    `kind` is bpfAttachType, and `has_service_pair` is bpfHostNetworkedNATWithoutCTLB.
    """
    tunnels = rig.node.run(["ip", "-br", "link", "show", "type", "vxlan"]).stdout.splitlines()
    wires = [rig.uplink, *(line.split()[0].partition("@")[0] for line in tunnels)]
    programs_by_device = dict.fromkeys(wires, ("from_wire", "to_wire"))
    (rig.folder / "netns").mkdir()
    for name, pod in rig.pods.items():
        programs_by_device[pod.link] = ("from_pod", "to_pod")
        (rig.folder / "netns" / name).symlink_to(pod.path)
    if has_service_pair:
        _add_service_pair(rig, wires)
        programs_by_device[_SERVICE_PAIR[1]] = ("from_host", "to_wire")
    object_file = compiled(Path(__file__).with_name("calico.bpf.c"), rig.folder)
    with private_bpffs() as bpffs, contextlib.closing(Programs(object_file, bpffs)) as programs:
        felix = Felix(rig, programs)
        (bpffs / "tcx").mkdir()
        for device, names in programs_by_device.items():
            for hook, name in zip(("ingress", "egress"), names, strict=True):
                link = programs.attach(
                    rig.node, f"cali_tc_preamble_{name}", (device, hook), kind, preference=0
                )
                if kind == "tcx":
                    link.pin(bpffs / "tcx" / f"{device.replace('.', '')}_{hook}")
                    rig.node.run(["tc", "qdisc", "del", "dev", device, "clsact"], check=False)
        yield felix


def _add_service_pair(rig, wires):
    """Route the host's packets for the Service through a veth pair, whose far end has a program for NAT."""
    near, far = _SERVICE_PAIR
    batch(
        rig.node,
        [
            f"link add {near} type veth peer name {far} address {_SERVICE_MAC}",
            *(f"link set {end} up" for end in _SERVICE_PAIR),
            f"neigh add {_SERVICE_GATEWAY} lladdr {_SERVICE_MAC} dev {near} nud permanent",
            f"route add {SERVICE} via {_SERVICE_GATEWAY} dev {near} onlink src {rig.node.address}",
        ],
    )
    rig.node.set_sysctls({f"net/ipv4/conf/{name}/rp_filter": 0 for name in ("all", *wires, *_SERVICE_PAIR)})


def _packed(address):
    return ipaddress.ip_address(address).packed
