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
from netqos.rig.bpffs import private_bpffs
from netqos.rig.daemon import netqosctl, workload
from netqos.rig.networks import NETWORKS, OUTSIDE, SERVICES, WIRE
from testbed.bpf.programs import compiled
from testbed.bpf.stand_ins import StandIns
from testbed.namespaces.batch_jobs import Job, batch_job
from testbed.namespaces.checked_download import checked_download
from testbed.namespaces.hop_line import set_path_mtu
from testbed.namespaces.thin_flows import HEARTBEAT, thin_flow
from testbed.setups.metrics import LISTEN, scrape_samples
from testbed.waiting import pause, wait_until
from tests.system.window_node import (
    LEVELS,
    LOW_BYTES,
    expect_low_window,
    filters,
    lowered_download,
    node,
    on_both,
    on_both_hooks,
    require_signatures,
    sign,
    wait_until_lowered,
    window_of,
    windows_of,
)

pytestmark = pytest.mark.kernel("htb", "nft", "ifb", "tbf", "bpf", "bridge")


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
    require_signatures()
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
            {"workloads": promoted, "loop": {"receiveWindows": "l2"}},
            {"loop": {"receiveWindows": False}},
            {"loop": {"ingressHeadroom": 0}},
            {"node": daemon.settings["node"] | {"mode": "observe"}},
        ):
            daemon.configure(daemon.settings)
            with lowered_download(rig) as download:
                assert "0x4ec1" in filters(rig)
                daemon.configure(daemon.settings | change)
                wait_until(lambda: "0x4ec1" not in filters(rig))
                assert download.window_after(10_000) > LOW_BYTES, change
                if "workloads" not in change:
                    wait_until(lambda: daemon.client.get("/v1/status")["receive_windows"]["state"] == "off")


def test_windows_are_lowered_only_while_a_service_is_active():
    with node() as (rig, daemon), lowered_download(rig) as download:
        daemon.service.kill()
        wait_until(lambda: download.window_after() > 5 * LOW_BYTES)
        with thin_flow(rig.pod("service"), rig.wire, rig.wire.address, HEARTBEAT) as ask:
            ask(120)
            wait_until_lowered(download)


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
        assert check["verdict"] == "ok"
        assert "CAP_BPF" in check["text"]
        with checked_download(rig.pod("job"), rig.wire, rig.wire.address) as download:
            wait_until(lambda: download.window_after(1_000_000) and windows_of(daemon)["left_alone"])
        explained = " ".join(rig.node.run(netqosctl(daemon, ["explain", "job"])).stdout.split())
        assert "receive windows unavailable: cannot use BPF programs without CAP_BPF" in explained
        status = daemon.client.get("/v1/status")
        assert status["receive_windows"]["state"] == "unavailable"
        assert not [finding for finding in status["findings"] if "window" in finding["message"]]


def test_the_status_says_that_network_qos_is_off():
    with node() as (_, daemon):
        daemon.configure({**daemon.settings, "policy": {"enable": False}})
        wait_until(lambda: "QoS" in daemon.client.get("/v1/status")["receive_windows"]["reason"])


def test_a_backend_that_only_polices_reports_that_it_has_no_windows():
    with node("ebpf") as (_, daemon):
        daemon.settings["backendOptions"]["ebpf"]["ingress"] = "police"
        daemon.configure(daemon.settings)
        wait_until(lambda: "queue" in str(daemon.client.get("/v1/node")["window_problems"]))


def test_status_explain_and_the_metric_say_how_much_is_bounded():
    with node(metrics={"listen": LISTEN}) as (rig, daemon), lowered_download(rig) as bounded:
        rig.wire.set_sysctls({"net/ipv4/tcp_sack": 0})
        with checked_download(rig.pod("job"), rig.wire, rig.wire.address) as left_alone:

            def shows_a_quarter_left_alone():
                bounded.window_after(1_500_000)
                left_alone.window_after(500_000)
                shares = {part["cause"]: part["share"] for part in windows_of(daemon)["left_alone"]}
                return shares.get("options") == pytest.approx(0.25, abs=0.1) and sum(shares.values()) < 0.35

            wait_until(shows_a_quarter_left_alone)
        (ratio,) = (
            sample.value
            for sample in scrape_samples(rig, None)
            if sample.name == "netqos_receive_windows_bounded_ratio"
        )
        assert 0.5 < ratio < 0.95
        assert windows_of(daemon, "service") is None
        assert "receive windows active" in rig.node.run(netqosctl(daemon, ["status"])).stdout
        explained = rig.node.run(netqosctl(daemon, ["explain", "job"])).stdout
        assert "receive windows cover" in explained
        assert "SACK" in explained


@on_both_hooks
def test_the_programs_go_first_again_after_a_cni_has_overtaken_them(hook):
    with node(hook=hook) as (rig, _), private_bpffs() as bpffs:
        ends = (rig.pod("job"), rig.wire, rig.wire.address)
        expect_low_window(*ends)
        with contextlib.closing(StandIns(compiled("stand_ins.bpf.c", rig.folder), bpffs)) as cni:
            cni.attach(rig.node, "cni_accept", (rig.pod("job").link, "ingress"), hook, first=True)
            expect_low_window(*ends)
            assert cni.packets > 0
