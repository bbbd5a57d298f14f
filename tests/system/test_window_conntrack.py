"""Neither the node nor a NAT gateway resets a download for a late packet that it would pass without netqos.

Only the conntrack of a kernel before Linux 6.1 resets any, so tests/vm runs this under Linux 5.10.
"""

import contextlib
import json
import socket
from functools import partial

import pytest

from netqos.linux.bpf import kernel_version
from netqos.rig.networks import UPLINK, Network
from netqos.rig.node import Rig
from testbed.checks.keep_alives import count_keep_alives
from testbed.namespaces.checked_download import checked_download
from testbed.waiting import wait_until
from tests.system.window_node import (
    CHART_RIGHTS,
    LEVELS,
    LOW_BYTES,
    daemon_on,
    expect_low_window,
    lowered_download,
    node,
    on_both,
    on_both_hooks,
    wait_until_lowered,
)

pytestmark = pytest.mark.kernel("htb", "nft", "ifb", "tbf", "bpf")

LIBERAL = "net/netfilter/nf_conntrack_tcp_be_liberal"
MASQUERADE = """
table inet gateway {
    chain out {
        type nat hook postrouting priority srcnat; oifname wire2 masquerade
    }
}
"""
LOSE_KEEP_ALIVES = """
table inet lose_keep_alives {
    chain before_conntrack {
        type filter hook prerouting priority raw; tcp flags == ack tcp window 65535 drop
    }
}
"""
SOL_PACKET, PACKET_VNET_HDR, ALL_PROTOCOLS = 263, 15, 3
LATE_BYTES = 100_000
"""More than a SYN's window, and less than that of a checked download's socket."""
TOO_LATE_BYTES = 500_000


def resets_from(host):
    return json.loads(host.run(["nstat", "-asjz", "TcpOutRsts"]).stdout)["kernel"]["TcpOutRsts"]


def repeat_late(download, server, late_bytes, device=UPLINK):
    """Repeat a packet after `late_bytes`, as if it had been delayed and retransmitted. Return the window."""
    with server.entered():
        tap = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
    with tap:
        download.window_after(500_000)
        tap.setsockopt(SOL_PACKET, PACKET_VNET_HDR, 1)  # keeps the packet's checksum offload
        tap.settimeout(60)
        tap.bind((device, ALL_PROTOCOLS))
        download.window_after(1000)
        while len(packet := tap.recv(2000)) < 1000:
            pass
        download.window_after(late_bytes)
        tap.send(packet)
        return download.window_after(300_000)


def download_with_late_packet(receiver, server, address, late_bytes, *, device=UPLINK):
    with checked_download(receiver, server, address) as download:
        return repeat_late(download, server, late_bytes, device)


@pytest.mark.real_clock
@pytest.mark.parametrize("backend", ["tc", pytest.param("ebpf", marks=pytest.mark.kernel("fq"))])
def test_a_strict_node_passes_a_late_packet_only_thanks_to_the_keep_alive(backend):
    """Before Linux 5.11, the maps also need the right that the chart grants with `memlock=true`."""
    with (
        Rig(tuple(LEVELS), network=Network(masquerade=True)) as rig,
        daemon_on(rig, backend, "clsact", rights=f"{CHART_RIGHTS},+sys_resource") as daemon,
    ):
        job, server = rig.pod("job"), rig.wire
        rig.node.set_sysctls({LIBERAL: 0})
        with checked_download(job, server, server.address) as adopted:
            daemon.start(timeout_s=120)
            wait_until_lowered(adopted)
            assert repeat_late(adopted, server, LATE_BYTES, "wire0") < LOW_BYTES
        for address in (server.address, server.address6):
            assert download_with_late_packet(job, server, address, LATE_BYTES, device="wire0") < LOW_BYTES
        assert resets_from(rig.node) == 0
        assert rig.node.run(["cat", f"/proc/sys/{LIBERAL}"]).stdout.strip() == "0"

        rig.node.run(["nft", "-f", "-"], text=LOSE_KEEP_ALIVES)
        with contextlib.suppress(ConnectionError):
            download_with_late_packet(job, server, server.address, LATE_BYTES, device="wire0")
        assert (resets_from(rig.node) > 0) == (kernel_version() < (6, 1))


def test_a_strict_gateway_passes_a_late_packet_of_a_lowered_connection():
    with (
        Rig(tuple(LEVELS), network=Network(masquerade=True)) as rig,
        daemon_on(rig, "tc", rights=f"{CHART_RIGHTS},+sys_resource") as daemon,
    ):
        job, gateway, server = rig.pod("job"), rig.wire, rig.add_distant_peer()
        addresses = (server.address, server.address6)
        gateway.run(["nft", "-f", "-"], text=MASQUERADE)
        gateway.set_sysctls({LIBERAL: 0})

        # Without netqos, the gateway resets a download only if the packet is later than the socket's window.
        for address in addresses:
            assert download_with_late_packet(job, server, address, LATE_BYTES) > LATE_BYTES
        assert resets_from(gateway) == 0
        with contextlib.suppress(ConnectionError):
            download_with_late_packet(job, server, server.address, TOO_LATE_BYTES)
        resets = resets_from(gateway)
        assert (resets > 0) == (kernel_version() < (6, 1))

        daemon.configure(daemon.settings | {"node": daemon.settings["node"] | {"hostIngress": "auto"}})
        daemon.start(timeout_s=120)
        for address in addresses:
            expect_low_window(job, server, address)
            assert download_with_late_packet(job, server, address, LATE_BYTES) < LOW_BYTES
        for address in addresses:
            expect_low_window(rig.node, server, address)
            download = partial(download_with_late_packet, rig.node, server, address, LATE_BYTES)
            # On a busy machine the reader pauses, for which the host gets a large window.
            wait_until(lambda download=download: download() < LOW_BYTES)
        assert resets_from(gateway) == resets


@on_both
@on_both_hooks
def test_the_keep_alive_reaches_the_sender_and_leaves_its_window_low(backend, hook):
    """A checked download fails if its sender has taken the large window, because the next ACK would retract it."""
    with (
        node(backend, hook, network=Network(hop=True, masquerade=True)) as (rig, _daemon),
        lowered_download(rig) as download,
    ):
        keep_alives = count_keep_alives(rig.wire)
        assert download.window_after(4 << 20) < LOW_BYTES
        assert keep_alives() == 1
