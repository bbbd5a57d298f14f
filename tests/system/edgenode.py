"""A node for the tests of shaping at the uplink's edge: the host's ingress, and macvlan and ipvlan pods."""

import contextlib

import pytest

from netqos.model.levels import Direction, Level
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import Daemon
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from testbed.namespaces.line import MAX_PACKET_BYTES, limit_line
from testbed.rates import about

M = 1_000_000
TX, RX = Direction
TOTAL_BPS = {TX: 64 * M, RX: 60 * M}
GUARANTEES_BPS = {
    TX: {Level.L0: 32 * M, Level.L1: 16 * M, Level.L2: 16 * M},
    RX: {Level.L0: 30 * M, Level.L1: 15 * M, Level.L2: 15 * M},
}
"""A level's ACKs use 2.5% of its rate in the opposite direction, so the two directions are similar."""
HELD_BYTES = 128 << 10
"""The most data that waits for its ACKs under a low ingress limit in `hold` mode."""
POLICY = {
    "enable": True,
    "levels": {"l1": {"txMin": "25%", "rxMin": "25%"}, "l2": {"txMin": "25%", "rxMin": "25%"}},
}

NEEDS = {
    "tc": pytest.mark.kernel("htb", "u32", "ifb", "nft-fib", "nft-socket", "nft-egress"),
    "ebpf": pytest.mark.kernel("bpf", "fq"),
    "ebpf-police": pytest.mark.kernel("bpf"),
}
"""The kernel features of each datapath. `ebpf` has its default modes; `ebpf-police` enforces no guarantees."""


def datapaths(*names):
    """Return pytest parameters for these datapaths."""
    return [pytest.param(name, marks=NEEDS[name]) for name in names]


def ingress_mode(client):
    """Return the ebpf backend's ingress mode, or None if the daemon that `client` queries does not use it."""
    backends = client.get("/v1/status")["backends"]
    return backends["ebpf"]["modes"]["rx"] if "ebpf" in backends else None


def tcp_limit(client, limit_bps):
    """Return the bounds of TCP under an ingress limit of the daemon that `client` queries (docs/ebpf.md).

    A policer saves up to half a second of its rate while the sender waits for a timeout. In `hold` mode, data arrives
    ahead of the limit by the sender's window.
    """
    bursts = {"police": limit_bps / 8 / 2, "hold": HELD_BYTES}
    return about(limit_bps, burst_bytes=bursts.get(ingress_mode(client), MAX_PACKET_BYTES))


class EdgeDaemon(Daemon):
    """netqosd in the cgroup of the host pod `critical`, which makes that pod's connections critical.

    As in the default DaemonSet, it has no real-time priority. With it, each poll would stall the emulator's only CPU.
    """

    def __init__(self, rig, datapath, backend):
        super().__init__(rig, {})
        self.rig, self.datapath, self._backend = rig, datapath, backend

    @property
    def command(self):
        return self.rig.host_pods["critical"].joining(
            ["setpriv", "--bounding-set=-sys_nice", *super().command]
        )

    def set_workloads(self, workloads, **node):
        """Write the configuration, with further keys of its `node` section."""
        bandwidth = {direction.value: f"{bps // M}M" for direction, bps in TOTAL_BPS.items()}
        node = {"bandwidth": bandwidth, **node}
        self.configure({"node": node, "policy": POLICY, "workloads": workloads, **self._backend})

    def unenforced(self, name):
        """Return the entries of `explain` for a workload's level and limits that are not enforced."""
        entries = self.client.get(f"/v1/explain/workload:{name}")["enforcement"]
        assert entries
        return [entry for entry in entries if not entry["enforced"]]


@contextlib.contextmanager
def edge_node(datapath, *, pods=(), host_pods=()):
    """Yield a daemon, not yet started, on a node with Services behind a line 10% above its ingress total."""
    name, _, mode = datapath.partition("-")
    network = Network(services=True)
    with (
        backend_sections(name) as backend,
        Rig(pods, host_pods=("critical", *host_pods), network=network) as rig,
    ):
        if mode:
            backend["backendOptions"][name] |= {"egress": mode, "ingress": mode}
        limit_line(rig.wire, "wire0", int(1.1 * TOTAL_BPS[RX]))
        yield EdgeDaemon(rig, datapath, backend)
