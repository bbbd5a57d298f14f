"""Real connections under the daemon's receive windows: which ones get lower windows, and when that ends."""

import contextlib
import ctypes
import fcntl
import json
import socket
import struct

import pytest

from netqos.host.windows.programs import MAX_POD_CONNECTIONS
from netqos.model.levels import Level
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import document, netqosctl, workload
from netqos.rig.networks import NETWORKS, OUTSIDE, SERVICES, WIRE, Network
from netqos.rig.node import Rig
from testbed.namespaces.batch_jobs import Job, batch_job
from testbed.namespaces.checked_download import checked_download
from testbed.namespaces.hop_line import set_path_mtu
from testbed.namespaces.thin_flows import HEARTBEAT, thin_flow
from testbed.setups.confined import RIGHTS, ConfinedDaemon
from testbed.waiting import pause, wait_until
from tests.system.edgenode import datapaths

pytestmark = pytest.mark.kernel("htb", "nft", "ifb", "tbf", "bpf", "bridge")

LEVELS = {"service": Level.L1, "job": Level.L2, "other": Level.L2}
LOW_BYTES = 40_000
"""The bound is about 8 kB at this total, and a socket offers at least 64 kB."""
ON = {"receiveWindows": True}
on_both = pytest.mark.parametrize("backend", datapaths("tc", "ebpf"))
on_both_hooks = pytest.mark.parametrize(
    "hook", [pytest.param("tcx", marks=pytest.mark.kernel("tcx")), "clsact"]
)


@contextlib.contextmanager
def node(backend="tc", hook="tcx", *, network=None, rights=""):
    with (
        Rig(tuple(LEVELS), network=network or Network(hop=True)) as rig,
        backend_sections(backend) as sections,
    ):
        settings = document(rig, LEVELS, node={"bandwidth": {"tx": "30M", "rx": "30M"}}, loop=ON, **sections)
        daemon = ConfinedDaemon(rig, settings)
        daemon.rights, daemon.hook, daemon.settings = rights or RIGHTS[backend], hook, settings
        daemon.start(timeout_s=120)
        with thin_flow(rig.pod("service"), rig.wire, rig.wire.address, HEARTBEAT) as ask:
            daemon.service = ask(170)
            yield rig, daemon


def window_of(pod, peer, address, **options):
    with checked_download(pod, peer, address, **options) as download:
        return download.window_after()


def expect_low_window(pod, peer, address, **options):
    wait_until(lambda: window_of(pod, peer, address, **options) < LOW_BYTES)


@contextlib.contextmanager
def lowered_download(rig):
    """Provide a connection with a low window. The programs may not yet have been there for the first ones."""
    with contextlib.ExitStack() as stack:
        downloads = []

        def is_lowered():
            downloads.append(
                stack.enter_context(checked_download(rig.pod("job"), rig.wire, rig.wire.address))
            )
            return downloads[-1].window_after() < LOW_BYTES

        wait_until(is_lowered)
        yield downloads[-1]


def filters(rig):
    shown = [["tc", "filter", "show", "dev", rig.pod("job").link, hook] for hook in ("ingress", "egress")]
    return "".join(rig.node.run(command).stdout for command in shown)


def sign(end):
    """Set a TCP-MD5 key for all IPv4 peers, with TCP_MD5SIG_EXT."""
    end.setsockopt(socket.IPPROTO_TCP, 32, struct.pack("H126xBBH4x80s", socket.AF_INET, 1, 0, 3, b"key"))


def turn_off_checksum_offloads(namespace, device):
    with namespace.entered(), socket.socket() as handle:
        for command in (0x15, 0x17):  # ETHTOOL_SRXCSUM, ETHTOOL_STXCSUM
            value = (ctypes.c_uint32 * 2)(command, 0)
            fcntl.ioctl(handle, 0x8946, struct.pack("16sP16x", device.encode(), ctypes.addressof(value)))


@on_both
@on_both_hooks
def test_only_a_batch_pods_remote_connections_get_low_windows(backend, hook):
    with node(backend, hook) as (rig, daemon):
        job, wire = rig.pod("job"), rig.wire
        for family, own_address in zip((4, 6), rig.addresses("job"), strict=True):
            expect_low_window(job, wire, WIRE.host(OUTSIDE, family))
            expect_low_window(job, wire, own_address, is_accepted=True)
        assert window_of(job, rig.pod("other"), rig.pod("other").address) > LOW_BYTES
        assert window_of(job, rig.node, rig.node.address) > LOW_BYTES
        assert window_of(rig.node, wire, wire.address) > LOW_BYTES
        assert window_of(rig.pod("service"), wire, wire.address) > LOW_BYTES
        status = daemon.client.get("/v1/status")
        assert status["backends"][backend]["repairs"] == 0
        assert status["backends"][backend]["state"] == "ok"


@pytest.mark.parametrize("name", ["services", pytest.param("vxlan", marks=pytest.mark.kernel("vxlan"))])
def test_windows_are_lowered_behind_nat_and_in_an_overlay(name):
    with node(network=NETWORKS[name]) as (rig, _):
        address = rig.remote.address if rig.remote else SERVICES.host(OUTSIDE, 4)
        expect_low_window(rig.pod("job"), rig.remote or rig.wire, address)


def test_jumbo_frames_and_peers_without_scaling_or_sack():
    with node() as (rig, _):
        ends = (rig.pod("job"), rig.wire, rig.wire.address)
        rig.wire.set_sysctls({"net/ipv4/tcp_window_scaling": 0})
        expect_low_window(*ends)
        rig.wire.set_sysctls({"net/ipv4/tcp_window_scaling": 1, "net/ipv4/tcp_sack": 0})
        assert window_of(*ends) > LOW_BYTES
        rig.wire.set_sysctls({"net/ipv4/tcp_sack": 1})
        set_path_mtu(rig, 9001)
        expect_low_window(*ends)
        assert window_of(*ends) >= 2 * 8949


def test_a_signed_connection_is_left_alone():
    with socket.socket() as probe:
        try:
            sign(probe)
        except OSError:
            pytest.skip("the kernel lacks CONFIG_TCP_MD5SIG")
    with node() as (rig, _), lowered_download(rig):
        assert window_of(rig.pod("job"), rig.wire, rig.wire.address, prepare=sign) > LOW_BYTES


def test_checksums_are_right_whether_the_pod_or_the_node_computes_them():
    with node() as (rig, _):
        turn_off_checksum_offloads(rig.wire, "wire0")
        for namespace, device in ((rig.node, rig.uplink), (rig.pod("job"), "eth0")):
            turn_off_checksum_offloads(namespace, device)
            for family in (4, 6):
                expect_low_window(rig.pod("job"), rig.wire, WIRE.host(OUTSIDE, family))
        counters = json.loads(rig.wire.run(["nstat", "-asjz", "TcpInCsumErrors"]).stdout)
        assert counters["kernel"] == {"TcpInCsumErrors": 0}


def test_a_pod_that_opens_connections_without_end_costs_no_other_pod_an_entry():
    with node() as (rig, _), lowered_download(rig) as earlier:
        rule = "type filter hook input priority 0; tcp dport < 100 drop;"
        rig.wire.run(["nft", f"table ip silent {{ chain in {{ {rule} }}; }}"])
        with rig.pod("other").entered():
            for number in range(10 * MAX_POD_CONNECTIONS):
                with socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as client:
                    client.connect_ex((rig.wire.address, 1 + number % 99))
        with checked_download(rig.pod("job"), rig.wire, rig.wire.address) as later:
            wait_until(lambda: max(earlier.window_after(), later.window_after()) < LOW_BYTES)


@on_both
def test_a_job_that_only_its_windows_hold_back_is_throttled_by_its_level(backend):
    with (
        node(backend) as (rig, daemon),
        lowered_download(rig),
        batch_job(Job(1), [rig.pod("other")], rig.wire),
    ):

        def causes():
            pods = daemon.client.get("/v1/pods")["pods"]
            return {pod["name"]: pod["limits"]["ingress"]["held_by"] for pod in pods}

        wait_until(lambda: causes() == {"service": "", "job": "", "other": "level"})


def test_each_switch_gives_the_sockets_their_windows_back():
    with node(hook="clsact") as (rig, daemon):
        promoted = [workload(rig, name, level) for name, level in (LEVELS | {"job": Level.L1}).items()]
        for change in (
            {"workloads": promoted},
            {"loop": {"receiveWindows": False}},
            {"loop": ON | {"ingressHeadroom": 0}},
            {"node": daemon.settings["node"] | {"mode": "observe"}},
        ):
            daemon.configure(daemon.settings)
            with lowered_download(rig) as download:
                assert "0x4ec1" in filters(rig)
                daemon.configure(daemon.settings | change)
                wait_until(lambda: "0x4ec1" not in filters(rig))
                assert download.window_after(10_000) > LOW_BYTES, change


def test_windows_are_lowered_only_while_a_service_is_active():
    with node() as (rig, daemon), lowered_download(rig) as download:
        daemon.service.kill()
        wait_until(lambda: download.window_after() > 5 * LOW_BYTES)
        with thin_flow(rig.pod("service"), rig.wire, rig.wire.address, HEARTBEAT) as ask:
            ask(120)
            wait_until(lambda: download.window_after() < LOW_BYTES)


@on_both_hooks
def test_rewriting_ends_within_five_seconds_of_a_kill_and_cleanup_removes_the_rest(hook):
    with node(hook=hook) as (rig, daemon), lowered_download(rig) as download:
        daemon.kill()
        pause(5)
        assert download.window_after(10_000) > LOW_BYTES
        assert ("0x4ec1" in filters(rig)) == (hook == "clsact")
        rig.node.run(netqosctl(daemon, ["cleanup", "--config", str(daemon.paths.config)]), timeout_s=120)
        assert not filters(rig)


def test_without_cap_bpf_the_node_works_and_doctor_says_why_it_has_no_windows():
    rights = "+net_admin,+dac_override"
    with node(rights=rights) as (rig, daemon):
        wait_until(lambda: daemon.client.get("/v1/node")["window_problems"])
        assert window_of(rig.pod("job"), rig.wire, rig.wire.address) > LOW_BYTES
        doctor = netqosctl(daemon, ["doctor", "--json", "--config", str(daemon.paths.config)])
        checks = json.loads(rig.node.run(doctor, check=False, timeout_s=120).stdout)["checks"]
        (check,) = (check for check in checks if check["name"] == "receive windows")
        assert check["verdict"] == "warn"
        assert "CAP_BPF" in check["text"]


def test_a_backend_that_only_polices_reports_that_it_has_no_windows():
    with node("ebpf") as (_, daemon):
        daemon.settings["backendOptions"]["ebpf"]["ingress"] = "police"
        daemon.configure(daemon.settings)
        wait_until(lambda: "queue" in str(daemon.client.get("/v1/node")["window_problems"]))
