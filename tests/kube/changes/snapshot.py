"""List a node's kernel objects, without the numbers that depend on the order in which they were created."""

import re
import socket
from dataclasses import replace

from netqos.linux import bpf
from netqos.linux.traffic_control.tc import HOOKS
from netqos_ebpf.kernel.datapath import Datapath

_LIST_TC = """
tc qdisc show
for device in $(ip -br link | cut -d' ' -f1 | cut -d@ -f1); do
    (echo class show dev $device; for place in ingress egress root; do echo filter show dev $device $place; done) |
        tc -force -batch - 2>/dev/null | sed "s/^/$device /"
done
"""
_TABLES = ("inet netqos", "netdev netqos_edge")
_ELEMENT = re.compile(r'(10\.88\.[\d.]+) comment "[^"]*" : 4e5[12]:([0-9a-f]+)')
_SHARED_CLASS = re.compile(r"(4e5[12]:)[c-f][0-9a-f]{2}\b")
_IGNORED = (
    r"(?<= )[89a-f][0-9a-f]{3}:",  # handles that the kernel chose
    r" refcnt \d+| direct_packets_stat \d+|\b(id|index) \d+| ref \d+ bind \d+",
    r'comment "netqos [^"]*"',  # digests of texts that have minors
    r"(?<=class htb 4e52:1 ).*|(?<=class htb 4e5[12]:1[012] ).*",  # the control loop's classes
    r".*class fq_codel.*",  # one for each active flow
    r".*netqos_count.*",  # the programs that come and go to verify a pod's traffic
)


def snapshot(node):
    """Return the qdiscs, classes, filters, managed tables, BPF maps, programs and published files, as sorted lines."""
    tables = [
        line
        for table in _TABLES
        for line in _table_lines(node.run(f"nft -s list table {table}", check=False))
    ]
    text = "\n".join([node.rig.node.run(["sh", "-c", _LIST_TC]).stdout, *tables])
    for address, minor in _ELEMENT.findall(text):
        text = re.sub(rf"(4e5[12]:|\br){minor}(?![0-9a-f])", rf"\1({address})", text)
    text = _SHARED_CLASS.sub(r"\1(shared limit)", text)
    for pattern in _IGNORED:
        text = re.sub(pattern, "", text, flags=re.MULTILINE)
    return sorted([*filter(None, map(str.strip, text.splitlines())), *_ebpf_lines(node), *_files(node)])


def remains(node):
    """Return what is left of netqos in the kernel. The walk's other programs add no clsact or fq."""
    listed = "\n".join(
        node.run(command) for command in ("tc qdisc show", "ip -brief link", "nft list tables")
    )
    with node.rig.node.entered():
        programs = [bpf.attached(ifindex, hook) for ifindex, _name in socket.if_nameindex() for hook in HOOKS]
    return [*re.findall(r".*(?:netqos|4e5\d:|clsact).*", listed), *filter(None, programs)]


def _files(node):
    return [f"{file.name}: {file.read_text()}" for file in node.daemon.paths.net.glob("[!.]*")]


def _table_lines(table):
    """Yield each rule and element with the name of its chain or set. Packets fill the dynamic sets."""
    for name, body in re.findall(r"^\t(\w+ \w+) \{\n(.*?)^\t\}", table, flags=re.MULTILINE | re.DOTALL):
        declaration, _, elements = body.partition("elements = {")
        yield from (f"{name}: {line.strip()}" for line in declaration.splitlines() if line.strip())
        if elements and "dynamic" not in declaration:
            yield from (f"{name}: {element.strip()}" for element in elements.rstrip().rstrip("}").split(","))


def _ebpf_lines(node):
    with node.rig.node.entered():
        datapath = Datapath.existing(node.daemon.bpffs / "netqos")
        if datapath is None:
            return []
        with datapath:
            slots = datapath.slots()
            tables = {"device": datapath.devices, "address": datapath.addresses, "cgroup": datapath.cgroups}
            sharing = {
                number: [other.owner for other in slots.values() if other.shared_queue == slot.shared_queue]
                for number, slot in slots.items()
            }
            return [
                *(
                    f"{replace(slot, shared_queue=0)} beside {sorted(sharing[number])}"
                    for number, slot in slots.items()
                ),
                *map(str, datapath.policies().items()),
                *map(str, datapath.uplinks.items().items()),
                *(
                    f"{name} {key}: {slots[number].owner if number in slots else number}"
                    for name, table in tables.items()
                    for key, number in table.items().items()
                ),
                *(f"sibling {address}" for address in datapath.siblings()),
                f"downloads {datapath.downloads()}",
                *(f"{hook.program} on {hook.ifindex} by {hook.kind}" for hook in datapath.hooks.attached()),
                *(f"pin {path.name}" for path in node.daemon.bpffs.glob("netqos/*/links/*")),
            ]
