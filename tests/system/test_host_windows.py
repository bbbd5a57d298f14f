"""The host's own downloads under the daemon's receive windows."""

import contextlib
import json

import pytest

from netqos.model.host_ingress import THIN_BURST_BYTES
from netqos.model.levels import Level
from netqos.rig.daemon import netqosctl, workload
from netqos.rig.networks import NETWORKS, NODE, OUTSIDE, SECOND_WIRE, WIRE, Network
from netqos.rig.node import Rig
from testbed.namespaces.batch_jobs import Job, batch_jobs
from testbed.namespaces.cgroup_sockets import InCgroup
from testbed.namespaces.checked_download import checked_download
from testbed.namespaces.hop_line import add_line
from testbed.waiting import pause, wait_until
from tests.system.pulls import shaped_bytes
from tests.system.window_node import (
    CHART_RIGHTS,
    LEVELS,
    LOW_BYTES,
    daemon_on,
    expect_low_window,
    on_both,
    on_both_hooks,
    wait_until_lowered,
    window_of,
)

pytestmark = pytest.mark.kernel("htb", "nft", "ifb", "tbf", "bpf", "bridge", "nft-egress", "nft-socket")

PULL, NFS = 443, 2049


def configure(daemon, *, workloads=(), **node):
    settings = daemon.settings
    daemon.configure(
        settings | {"node": settings["node"] | node, "workloads": [*settings["workloads"], *workloads]}
    )


@contextlib.contextmanager
def host_node(backend="tc", hook="tcx", *, network=None, **options):
    """Provide a daemon with `hostIngress: auto` that has not been started."""
    with (
        Rig(tuple(LEVELS), host_pods=("backup",), network=network or Network(hop=True)) as rig,
        daemon_on(rig, backend, hook, **options) as daemon,
    ):
        daemon.settings["node"]["hostIngress"] = "auto"
        configure(daemon)
        yield rig, daemon


def expect_bounded(rig, source=None, *, address=None, **options):
    expect_low_window(source or rig.node, rig.wire, address or rig.wire.address, **options)


def is_left_alone(rig, source=None, **options):
    return window_of(source or rig.node, rig.wire, rig.wire.address, **options) > LOW_BYTES


def uplinks_filters(rig):
    shown = [["tc", "filter", "show", "dev", rig.uplink, hook] for hook in ("ingress", "egress")]
    return "".join(rig.node.run(command).stdout for command in shown)


def uplinks_qdiscs(rig):
    return rig.node.run(["tc", "qdisc", "show", "dev", rig.uplink]).stdout


def doctors_complaints(rig, daemon):
    doctor = netqosctl(daemon, ["doctor", "--json", "--config", str(daemon.paths.config)])
    checks = json.loads(rig.node.run(doctor, check=False, timeout_s=120).stdout)["checks"]
    return {check["name"] for check in checks if check["verdict"] != "ok"}


@on_both
@on_both_hooks
def test_a_pull_and_a_volume_are_bounded_and_nothing_takes_the_programs_for_foreign(backend, hook):
    with host_node(backend, hook, network=Network(hop=True, masquerade=True)) as (rig, daemon):
        daemon.start(timeout_s=120)
        for family in (4, 6):
            for port in (PULL, NFS):
                expect_bounded(rig, address=WIRE.host(OUTSIDE, family), port=port)
            expect_bounded(rig, address=WIRE.host(NODE, family), is_accepted=True)
        assert is_left_alone(rig, port=6443)
        before = shaped_bytes(daemon)
        with checked_download(rig.node, rig.wire, rig.wire.address, port=PULL) as pull:
            assert pull.window_after(5_000_000) < LOW_BYTES
            wait_until(lambda: shaped_bytes(daemon) > before + 4_500_000)

        complaints = doctors_complaints(rig, daemon)
        status = daemon.client.get("/v1/status")
        assert status["backends"][backend]["repairs"] == 0
        assert status["backends"][backend]["state"] == "ok"
        assert not daemon.client.get("/v1/node")["window_problems"]
        daemon.configure(daemon.settings | {"loop": {"receiveWindows": False}})
        wait_until(lambda: is_left_alone(rig, port=NFS) and "netqos_count" not in uplinks_filters(rig))
        assert complaints <= doctors_complaints(rig, daemon)


@on_both
def test_a_bounded_pull_stays_in_its_class_although_its_keep_alives_have_no_socket(backend):
    """A connection that the backend forgets gets a new thin burst. There is a keep-alive for every 4 MB."""
    payload_bytes = 20_000_000
    with host_node(backend) as (rig, daemon):
        daemon.start(timeout_s=120)
        expect_bounded(rig, port=PULL)
        with checked_download(rig.node, rig.wire, rig.wire.address, port=PULL) as pull:
            assert pull.window_after() < LOW_BYTES
            pause(1)  # the daemon caches its counters
            before = shaped_bytes(daemon)
            assert pull.window_after(payload_bytes) < LOW_BYTES
            wait_until(
                lambda: shaped_bytes(daemon) - before > payload_bytes * 1514 / 1448 - 2 * THIN_BURST_BYTES
            )


def test_host_ingress_off_leaves_the_hosts_connections_alone():
    with host_node(hook="clsact") as (rig, daemon):
        daemon.start(timeout_s=120)
        expect_bounded(rig, port=NFS)
        with checked_download(rig.node, rig.wire, rig.wire.address, port=NFS) as mount:
            wait_until_lowered(mount)
            configure(daemon, hostIngress="off")
            wait_until(lambda: "clsact" not in uplinks_qdiscs(rig))
            assert mount.window_after(10_000) > LOW_BYTES
        expect_bounded(rig, rig.pod("job"))
        assert is_left_alone(rig, port=PULL)


def test_the_windows_are_unavailable_if_no_device_takes_the_programs():
    with host_node(hook="clsact", levels={"service": Level.L1}) as (rig, daemon):
        rig.node.run(["tc", "qdisc", "add", "dev", rig.uplink, "ingress"])
        daemon.start(timeout_s=120)
        # The first problem may be that the backend has not applied its plan yet.
        wait_until(lambda: "no clsact qdisc" in str(daemon.client.get("/v1/node")["window_problems"]))
        (problem,) = daemon.client.get("/v1/node")["window_problems"]
        windows = daemon.client.get("/v1/status")["receive_windows"]
        assert (windows["state"], windows["reason"]) == ("unavailable", problem)


def test_pulls_that_auto_does_not_shape_are_bounded_too():
    """With tc, `auto` shapes nothing above 10G. The bound is then 875 kB."""
    with host_node() as (rig, daemon):
        configure(daemon, bandwidth={"tx": "12G", "rx": "12G"})
        daemon.start(timeout_s=120)
        with checked_download(rig.node, rig.wire, rig.wire.address, port=PULL) as pull:

            def is_covered():
                pull.window_after()
                return daemon.client.get("/v1/status")["receive_windows"]["bounded_share"] is not None

            wait_until(is_covered)
        assert not shaped_bytes(daemon)


@pytest.mark.kernel("tun")
def test_the_host_is_left_alone_while_a_process_may_carry_the_pods_traffic():
    with host_node() as (rig, daemon):
        daemon.start(timeout_s=120)
        expect_bounded(rig, port=NFS)
        for command in ("tuntap add vpn0 mode tun", "link set vpn0 up", "route add 10.200.0.0/16 dev vpn0"):
            rig.node.run(["ip", *command.split()])
        wait_until(lambda: is_left_alone(rig, port=NFS))
        expect_bounded(rig, rig.pod("job"))


@pytest.mark.kernel("tun")
def test_a_download_in_l1_that_a_tun_device_leaves_unbounded_is_reported():
    with host_node(levels={"service": Level.L1}) as (rig, daemon):
        for command in ("tuntap add vpn0 mode tun", "link set vpn0 up", "route add 10.200.0.0/16 dev vpn0"):
            rig.node.run(["ip", *command.split()])
        configure(daemon, hostIngress="l1")
        daemon.start(timeout_s=120)

        def is_counted():
            assert is_left_alone(rig, port=NFS)
            return daemon.client.get("/v1/status")["receive_windows"]["bounded_share"] == 0

        wait_until(is_counted)
        windows = daemon.client.get("/v1/explain/host:downloads")["receive_windows"]
        assert [part["cause"] for part in windows["left_alone"]] == ["host"]
        assert "left alone" in windows["node"]["reason"]


@on_both
def test_a_host_network_pod_in_l2_is_a_receiver_of_its_own(backend):
    with host_node(backend) as (rig, daemon):
        configure(daemon, workloads=[workload(rig, "backup", Level.L2)])
        daemon.start(timeout_s=120)
        backup = InCgroup(rig, rig.host_pods["backup"].cgroup)

        def is_covered():
            expect_bounded(rig, backup, port=PULL)
            windows = daemon.client.get("/v1/explain/workload:backup")["receive_windows"]
            return windows and (windows["bounded_share"] or 0) > 0.8

        wait_until(is_covered)


@pytest.mark.kernel("virtual-time")
@on_both
@on_both_hooks
def test_a_pulls_window_stays_low_while_headroom_slows_it(backend, hook):
    """The pull gets less than its level's rate. Only its wait on the node shows that a larger window would not help.

    The job causes the headroom, because its connections are older than the daemon and this kernel cannot adopt them.
    The pull must neither wait nor lose packets on the link, because either would raise its window. So the link's queue
    is short, and has room for the packets that tc drops. ebpf drops few, and takes no headroom on so fast a link.
    """
    with host_node(backend, hook) as (rig, daemon), contextlib.ExitStack() as stack:
        add_line(rig, 35_000_000 if backend == "tc" else 30_600_000, queue_ms=2)
        stack.enter_context(batch_jobs([(Job(64), [rig.pod("job")])], rig.wire))
        daemon.start(timeout_s=120)
        expect_bounded(rig, port=PULL)

        def pull_window():
            return window_of(rig.node, rig.wire, rig.wire.address, port=PULL)

        def has_headroom():
            """A tenth of the total is three times the loss from which a window would grow."""
            pull_window()
            return daemon.client.get("/v1/status")["directions"]["rx"]["headroom_bps"] >= 3_000_000

        for _ in range(3):
            wait_until(has_headroom)
            assert pull_window() < LOW_BYTES / 2


def test_a_critical_service_is_left_alone():
    """The daemon's own cgroup is a critical one."""
    with host_node() as (rig, daemon):
        cgroup = rig.host_pods["backup"].cgroup
        daemon.start(timeout_s=120)
        expect_bounded(rig, InCgroup(rig, cgroup), port=PULL)
        (cgroup / "cgroup.procs").write_text(str(daemon.pid), encoding="ascii")
        wait_until(lambda: is_left_alone(rig, InCgroup(rig, cgroup), port=PULL))
        expect_bounded(rig, port=PULL)


@pytest.mark.kernel("vxlan")
def test_the_hosts_download_through_an_overlay_is_bounded():
    with host_node(network=NETWORKS["vxlan"]) as (rig, daemon):
        daemon.start(timeout_s=120)
        expect_low_window(rig.node, rig.remote, rig.remote.address, port=5000)


@pytest.mark.real_clock
def test_a_mount_that_is_older_than_the_agent_is_adopted():
    with (
        host_node(rights=CHART_RIGHTS) as (rig, daemon),
        checked_download(rig.node, rig.wire, rig.wire.address, port=NFS) as mount,
    ):
        assert mount.window_after() > LOW_BYTES
        daemon.start(timeout_s=120)
        wait_until_lowered(mount)


@on_both
@on_both_hooks
def test_the_hosts_windows_return_within_five_seconds_of_a_kill_and_cleanup_removes_the_rest(backend, hook):
    with host_node(backend, hook) as (rig, daemon):
        qdiscs = uplinks_qdiscs(rig)
        daemon.start(timeout_s=120)
        expect_bounded(rig, port=NFS)
        with checked_download(rig.node, rig.wire, rig.wire.address, port=NFS) as mount:
            wait_until_lowered(mount)
            daemon.kill()
            pause(5)
            assert mount.window_after(10_000) > LOW_BYTES
            assert ("netqos_count" in uplinks_filters(rig)) == (hook == "clsact")
            rig.node.run(netqosctl(daemon, ["cleanup", "--config", str(daemon.paths.config)]), timeout_s=120)
            assert mount.window_after() > LOW_BYTES
        assert uplinks_qdiscs(rig) == qdiscs


def test_a_restarted_daemon_replaces_the_filters_of_a_killed_one_and_removes_their_qdisc():
    with host_node(hook="clsact") as (rig, daemon):
        for end in (daemon.kill, daemon.stop):
            daemon.start(timeout_s=120)
            expect_bounded(rig, port=NFS)
            assert uplinks_filters(rig).count("netqos_count") == 2
            end()
        assert "clsact" not in uplinks_qdiscs(rig)


@on_both_hooks
def test_the_programs_follow_an_uplink_that_is_recreated(hook):
    outside = SECOND_WIRE.host(OUTSIDE, 4)
    with host_node(hook=hook, network=NETWORKS["second-uplink"]) as (rig, daemon):
        daemon.start(timeout_s=120)
        expect_bounded(rig, address=outside, port=NFS)
        rig.node.run(["ip", "link", "del", "up1"])
        rig.node.run(["ip", "link", "add", "up1", "type", "veth", "peer", "wire1", "netns", rig.wire.name])
        for namespace, device, number in ((rig.node, "up1", NODE), (rig.wire, "wire1", OUTSIDE)):
            namespace.run(["ip", "address", "add", SECOND_WIRE.with_length(number, 4), "dev", device])
            namespace.run(["ip", "link", "set", device, "up"])
        expect_bounded(rig, address=outside, port=NFS)
        expect_bounded(rig, port=NFS)
        assert not daemon.client.get("/v1/node")["window_problems"]
