"""Create the kernel objects that other software may have on a node, and list them."""

from __future__ import annotations

import hashlib
import re
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from pyroute2 import IPRoute

from netqos.linux import bpf
from netqos.rig.node import Rig
from testbed.faults.bpf import ForeignProgram
from testbed.features import find
from testbed.namespaces.ruleset import without_flows

NFT = """
table inet theirs {
    chain post { type filter hook postrouting priority mangle; policy accept; counter; }
    chain out { type filter hook output priority mangle; policy accept; meta mark set 0x7; }
}
table ip netqos_like {
    chain fwd1 { type filter hook forward priority 0; policy accept; }
}
"""
LIST = """
tc qdisc show
ip -d link show | grep -o 'prog/xdp id [0-9]*\\|^[0-9]*: [^:]*'
for device in $(ip -br link | cut -d' ' -f1 | cut -d@ -f1); do
    for place in ingress egress root; do
        tc filter show dev $device $place 2>/dev/null | sed "s/^/$device $place /"
    done
done
"""
PASS_ALL = "bytecode 1,6 0 0 4294967295,"
DROP_NONE = "u32 match u32 0 0xffffffff"


def limit_as_cni(rig: Rig, pod: str, *, tx: str = "", rx: str = "", ifb: str = "bwp0123456789a") -> None:
    """Limit a pod as the CNI bandwidth plugin does."""
    link = rig.pod(pod).link

    def tc(words: str) -> None:
        rig.node.run(["tc", *words.split()])

    if rx:
        tc(f"qdisc add dev {link} root handle 1: tbf rate {rx} burst 32kb latency 25ms")
    if tx:
        rig.node.run(["ip", "link", "add", ifb, "type", "ifb"])
        rig.node.run(["ip", "link", "set", ifb, "up"])
        tc(f"qdisc add dev {ifb} root handle 1: tbf rate {tx} burst 32kb latency 25ms")
        tc(f"qdisc add dev {link} ingress")
        tc(
            f"filter add dev {link} parent ffff: protocol all u32 match u32 0 0 "
            f"action mirred egress redirect dev {ifb}"
        )


def limit_as_calico(rig: Rig, pod: str, *, tx: str = "", rx: str = "", burst: str = "32kb") -> bool:
    """Repeat Felix's steps for a pod's bandwidth annotations until one fails. Return whether all succeeded."""
    link = rig.pod(pod).link
    ifb = "bwcali" + hashlib.sha512(link.encode()).hexdigest()[:9]
    bucket = f"root handle 1: tbf rate {{}} burst {burst} latency 25ms"
    steps = [f"tc qdisc add dev {link} {bucket.format(rx)}"] if rx else []
    if tx:
        steps += [
            f"ip link add {ifb} up type ifb",
            f"tc qdisc add dev {link} handle ffff: ingress",
            f"tc filter add dev {link} parent ffff: prio 1 u32 match u32 0 0 action mirred egress redirect dev {ifb}",
            f"tc qdisc add dev {ifb} {bucket.format(tx)}",
        ]
    return all(rig.node.run(step.split(), check=False).returncode == 0 for step in steps)


@contextmanager
def everything(rig: Rig, pod: str) -> Iterator[None]:
    """Install foreign qdiscs, filters, programs and tables on the uplink and a pod's device during the block."""
    link = rig.pod(pod).link
    for device in (rig.uplink, link):
        rig.node.run(["tc", *f"qdisc add dev {device} clsact".split()])
        for hook in ("ingress", "egress"):
            place = f"filter add dev {device} {hook} protocol all"
            rig.node.run(["tc", *f"{place} prio 1 handle 1 bpf da".split(), *PASS_ALL.split(" ", 1)])
            rig.node.run(["tc", *f"{place} prio 7 {DROP_NONE} at 0 flowid 1:1".split()])
    rig.node.run(["nft", "-f", "-"], text=NFT)
    with ExitStack() as stack, rig.node.entered():
        for device in (rig.uplink, link):
            index = socket.if_nametoindex(device)
            for kind, hook in (("tcx", "ingress"), ("tcx", "egress"), ("xdp", "ingress")):
                if kind != "tcx" or find("tcx").is_present:
                    stack.enter_context(ForeignProgram(kind, hook, index))
        yield


@contextmanager
def cilium(
    rig: Rig, kind: str, hook: str, device: str, *, redirect_to: int = 0, uses_map: str = ""
) -> Iterator[None]:
    """Attach a program as Cilium does during the block: with tcx, or with clsact as before Linux 6.6."""
    name = "cil_to_netdev" if hook == "egress" else "cil_from_cont"
    with ExitStack() as stack:
        with rig.node.entered():
            index = socket.if_nametoindex(device)
            program = ForeignProgram(kind, hook, index, name=name, redirect_to=redirect_to, uses_map=uses_map)
        stack.enter_context(program)
        if kind == "clsact":
            rig.node.run(["tc", "qdisc", "add", "dev", device, "clsact"])
            stack.callback(rig.node.run, ["tc", "qdisc", "del", "dev", device, "clsact"])
            rig.node.call(_add_filter, index, hook, program.descriptor, name)
        yield


def _add_filter(index: int, hook: str, program: int, name: str) -> None:
    parent = {"ingress": "ffff:fff2", "egress": "ffff:fff3"}[hook]
    with IPRoute() as route:
        route.tc("add-filter", "bpf", index, ":1", fd=program, name=name, parent=parent, direct_action=True)


def seen(rig: Rig) -> frozenset[str]:
    """List every network object that a plan could change, one per line, without counters."""
    listed = rig.node.run(["sh", "-c", LIST]).stdout
    object_lines = {re.sub(r" refcnt \d+", "", line.strip()) for line in listed.splitlines()}
    with rig.node.entered():
        for index, device in socket.if_nameindex():
            object_lines |= {
                f"{device} tcx {hook} {program}"
                for hook in ("ingress", "egress")
                for program in bpf.attached(index, hook)
            }
    ruleset = without_flows(rig.node.run(["nft", "-s", "list", "ruleset"]).stdout)
    return frozenset(object_lines | {table for table in re.split(r"(?m)^(?=table )", ruleset) if table})
