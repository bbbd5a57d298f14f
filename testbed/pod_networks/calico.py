"""Turn a routed rig into a node of Calico's eBPF mode: Felix's veth pair, and the programs of calico.bpf.c."""

import contextlib
from pathlib import Path

from netqos.rig.bpffs import private_bpffs
from netqos.rig.devices import batch
from testbed.bpf.programs import compiled
from testbed.bpf.stand_ins import Programs


@contextlib.contextmanager
def installed(rig, *, kind):
    """Install the mode for the block. The folder `rig.folder / "netns"` has the pods' namespaces."""
    pair = ("bpfin.cali", "bpfout.cali")
    batch(
        rig.node,
        [f"link add {pair[0]} type veth peer name {pair[1]}", *(f"link set {end} up" for end in pair)],
    )
    (rig.folder / "netns").mkdir()
    programs = compiled(Path(__file__).with_name("calico.bpf.c"), rig.folder)
    with private_bpffs() as bpffs, contextlib.closing(Programs(programs, bpffs)) as felix:
        felix.attach(rig.node, "cali_from_hep", (rig.uplink, "ingress"), kind, preference=0)
        for name, pod in rig.pods.items():
            felix.attach(rig.node, "cali_from_wep", (pod.link, "ingress"), kind, preference=0)
            (rig.folder / "netns" / name).symlink_to(pod.path)
        yield
