"""Shaping that works stays through the ordinary events of a node, with the chart's capabilities."""

import contextlib
import http.client
import json
import shutil
import threading
import time

import pytest

from netqos.rig.daemon import DEADLINE_S, netqosctl
from netqos.rig.node import Rig
from testbed.pod_networks.catalog import Peer
from testbed.rates import at_most
from testbed.waiting import wait_until
from tests.system.podnetworks.installation import LIMIT_BPS, installed, limited
from tests.system.podnetworks.streams import Streams

pytestmark = pytest.mark.kernel("veth", "bpf", "htb", "ifb", "nft-fib")

SWITCHES = [("tc", "ebpf"), ("ebpf", "tc")]


@pytest.fixture
def rig():
    with Rig(["web"]) as rig:
        yield rig


@pytest.fixture
def daemon(rig):
    with installed(rig) as daemon:
        yield daemon


def start(rig, daemon, backend, **sections):
    daemon.configure({"workloads": [limited(rig, "web")], "backends": [backend], **sections})
    return daemon.start()


def streams(rig):
    return Streams(rig, {"web": Peer(rig.wire, rig.wire.address)})


def assert_limited(rig):
    with streams(rig) as flows:
        flows.assert_each(at_most(1.05 * LIMIT_BPS, burst_bytes=4000))


def assert_unlimited(rig):
    with streams(rig) as flows:

        def passes_twice_the_limit():
            before = flows.counters()
            time.sleep(1)
            return all(8 * (count - before[name]) > 2 * LIMIT_BPS for name, count in flows.counters().items())

        wait_until(passes_twice_the_limit, 30)


@pytest.mark.parametrize("backend", ["tc", "ebpf"])
def test_limits_stay_without_a_default_route_also_through_a_restart(rig, daemon, backend):
    start(rig, daemon, backend)
    for family in ("-4", "-6"):
        rig.node.run(["ip", family, "route", "delete", "default"])
    wait_until(lambda: "no-uplink" in daemon.problems())
    daemon.stop()
    daemon.start()
    assert_limited(rig)


@pytest.mark.parametrize(("old", "new"), SWITCHES)
def test_a_switch_without_a_default_route_waits_for_it(rig, daemon, old, new):
    start(rig, daemon, old)
    daemon.stop()
    for family in ("-4", "-6"):
        rig.node.run(["ip", family, "route", "delete", "default"])
    start(rig, daemon, new)
    assert "backend-stands-in" in daemon.problems()
    assert_limited(rig)
    rig.node.run(["ip", "route", "add", "default", "via", rig.wire.address])
    wait_until(lambda: daemon.runs(new))


@pytest.mark.kernel("tbf")
def test_ebpf_stays_while_a_foreign_root_qdisc_keeps_tc_from_the_uplink(rig, daemon):
    root = ["tc", "qdisc", "add", "dev", rig.uplink, "root"]
    rig.node.run([*root, "tbf", "rate", "1gbit", "burst", "1mb", "limit", "2mb"])
    start(rig, daemon, "ebpf")
    daemon.configure({"workloads": [limited(rig, "web")], "backends": ["tc"]})
    wait_until(lambda: {"backend-stands-in", "foreign-root-qdisc"} <= daemon.problems().keys())
    assert_limited(rig)
    rig.node.run(["tc", "qdisc", "delete", "dev", rig.uplink, "root"])
    wait_until(lambda: daemon.runs("tc"))


def test_a_backend_that_only_the_state_folder_lists_is_not_built_again(rig, daemon):
    start(rig, daemon, "ebpf", onExit="restore")
    daemon.stop()
    for family in ("-4", "-6"):
        rig.node.run(["ip", family, "route", "delete", "default"])
    assert set(start(rig, daemon, "tc")["backends"]) == {"tc", "files"}


@pytest.mark.kernel("nft-egress")
def test_every_firewall_reload_is_repaired_at_once(rig, daemon):
    node = {"bandwidth": {"tx": "30M", "rx": "30M"}, "hostIngress": "l1"}
    start(rig, daemon, "tc", node=node)

    def has_tables():
        tables = rig.node.run(["nft", "list", "tables"]).stdout.splitlines()
        return {"table inet netqos", "table netdev netqos_edge"} <= set(tables)

    for _ in range(5):
        rig.node.run(["nft", "flush", "ruleset"])
        wait_until(lambda: has_tables() and daemon.runs("tc"))
    assert "repair-backoff" not in daemon.paths.log.read_text()
    assert_limited(rig)


@pytest.mark.parametrize("mode", ["enforce", "observe"])
@pytest.mark.parametrize(("old", "new"), SWITCHES)
def test_the_old_backend_is_removed_although_the_state_folder_was_lost(rig, daemon, *, old, new, mode):
    start(rig, daemon, old)
    daemon.kill()
    shutil.rmtree(daemon.paths.state)
    start(rig, daemon, new, workloads=[], node={"bandwidth": {"tx": "30M", "rx": "30M"}, "mode": mode})
    wait_until(lambda: old not in daemon.status()["backends"])
    assert_unlimited(rig)


@pytest.mark.kernel("fq")
def test_ebpf_keeps_its_programs_until_tc_has_the_uplinks_root(rig, daemon):
    start(rig, daemon, "ebpf", log={"level": "debug"})
    daemon.configure({"workloads": [limited(rig, "web")], "backends": ["tc"], "log": {"level": "debug"}})
    wait_until(lambda: daemon.runs("tc"))
    events = [json.loads(line) for line in daemon.paths.log.read_text().splitlines()]
    changes = [(event.get("backend"), event["event"], event.get("subject", "")) for event in events]
    created = next(
        at for at, change in enumerate(changes) if change[:2] == ("tc", "create") and "up0" in change[2]
    )
    detached = next(
        at for at, change in enumerate(changes) if change[1] == "delete" and "to_wire" in change[2]
    )
    assert created < detached


@pytest.mark.kernel("tcx")
def test_doctor_knows_the_counting_programs(rig, daemon):
    start(rig, daemon, "tc")
    rig.add_pod("peer")
    command = daemon.confined(netqosctl(daemon, ["doctor", "--json", "--config", str(daemon.paths.config)]))
    # Traffic within the node passes no class, so the daemon counts where it goes.
    with Streams(rig, {"web": Peer(rig.pod("peer"), rig.pod("peer").address)}):
        wait_until(lambda: daemon.client.get("/v1/node")["counting_programs"])
        checks = json.loads(rig.node.run(command, check=False, timeout_s=DEADLINE_S).stdout)["checks"]
    (neighbours,) = (check["text"] for check in checks if check["name"] == "neighbours")
    assert neighbours.startswith("no foreign")


@contextlib.contextmanager
def probed(rig):
    """Request /healthz again and again during the block, and yield the list of the answers' durations."""
    durations_s, stop = [], threading.Event()

    def probe():
        while not stop.wait(0.02):
            began_s = time.monotonic()
            with (
                rig.node.entered(),
                contextlib.closing(http.client.HTTPConnection("127.0.0.1", 9469)) as client,
            ):
                client.request("GET", "/healthz")
                is_healthy = client.getresponse().status == 200
            durations_s.append(time.monotonic() - began_s if is_healthy else float("inf"))

    thread = threading.Thread(target=probe)
    thread.start()
    try:
        yield durations_s
    finally:
        stop.set()
        thread.join()


@pytest.mark.serial
@pytest.mark.real_clock
def test_healthz_answers_throughout_a_switch_and_a_back_out_of_110_pods():
    names = [f"pod-{number}" for number in range(110)]
    with Rig(names) as rig, installed(rig) as daemon:
        common = {
            "workloads": [limited(rig, name) for name in names],
            "metrics": {"listen": "127.0.0.1:9469"},
        }
        daemon.configure({**common, "backends": ["tc"]})
        daemon.start()
        with probed(rig) as durations_s:
            for backend in ("ebpf", "tc"):
                daemon.configure({**common, "backends": [backend]})
                wait_until(lambda backend=backend: daemon.runs(backend))
        assert max(durations_s) < 2  # the timeout of the startup and readiness probes
