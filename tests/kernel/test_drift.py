"""Every foreign change to a managed object is detected, and only that change is repaired."""

from __future__ import annotations

import re
import socket
import subprocess
import time
from collections.abc import Iterator
from dataclasses import replace

import pytest

from netqos.model.desired import NOTHING
from netqos.model.levels import Level
from netqos.rig.daemon import Daemon, document, running, workload
from netqos.rig.node import Rig
from netqos.rig.probes import start_echo
from netqos.testing import states
from netqos.testing.harness import converge
from netqos.testing.states import M
from netqos_tc.classifier.unnamed import cgroup_key
from netqos_tc.model.keys import ElementKey, ElementMap, TableKey
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.specs import ElementSpec, TableSpec
from testbed.faults.link_storm import flaps, storm
from testbed.namespaces.ruleset import without_flows
from testbed.namespaces.tc_host import UPLINK, UplinkHost
from testbed.namespaces.tc_node import connect
from testbed.waiting import eventually
from tests.kernel.drifts import TX_DRIFTS

SO_RCVBUFFORCE = 33

pytestmark = pytest.mark.kernel("veth", "htb", "u32", "nft", "nft-fib", "nft-socket")

POD = "10.88.0.10"
DESIRED = states.node(
    (
        states.pod("prod/web", Level.L0, addresses=(POD, "fd00:88::10"), tx_bps=80 * M, cgroup=None),
        states.pod("prod/db", Level.L1, addresses=("10.88.0.11",), cgroup=None),
        states.pod("batch/crunch", Level.L2, addresses=("10.88.0.12",), cgroup=None),
    ),
    uplinks=(UPLINK,),
)


@pytest.fixture(scope="module")
def host() -> Iterator[UplinkHost]:
    made = UplinkHost()
    yield made
    made.close()


@pytest.mark.parametrize("name", TX_DRIFTS)
async def test_each_kind_of_drift_is_detected_and_repaired_minimally(host: UplinkHost, name: str) -> None:
    backend = host.backend()
    await converge(backend, DESIRED)
    before = (await backend.observe()).ours
    element = before[ElementKey(ElementMap.TX4, POD)]
    assert isinstance(element, ElementSpec)
    names = {"up": UPLINK.name, "leaf": f"{element.minor:x}", "pod": POD}
    assert await backend.is_untouched()
    drift = TX_DRIFTS[name]
    for line in drift.lines(**names):
        host.namespace.run(line)
    assert not await backend.is_untouched()
    plan = await converge(backend, DESIRED)
    allowed = [pattern.format(**names) for pattern in drift.repairs]
    unexpected = [
        operation.subject
        for operation in plan.operations
        if not any(re.fullmatch(pattern, operation.subject) for pattern in allowed)
    ]
    assert unexpected == []
    assert host.comparable((await backend.observe()).ours) == host.comparable(before)
    assert not backend.plan(DESIRED, await backend.observe())
    await backend.close()


@pytest.mark.kernel("flowtable")
async def test_a_foreign_flowtable_in_the_table_is_removed(host: UplinkHost) -> None:
    backend = host.backend()
    await converge(backend, DESIRED)
    before = (await backend.observe()).ours
    flows = "{ hook ingress priority 0; devices = { up0 }; }"
    host.namespace.run(
        ["nft", f"add flowtable inet netqos f {flows}; insert rule inet netqos forward flow add @f"]
    )
    assert not await backend.is_untouched()
    await converge(backend, DESIRED)
    assert host.comparable((await backend.observe()).ours) == host.comparable(before)
    assert "flowtable" not in host.namespace.run(["nft", "list", "ruleset"]).stdout
    await backend.close()


async def test_cleanup_removes_foreign_objects_in_the_table_and_tree(host: UplinkHost) -> None:
    backend = host.backend()
    await converge(backend, DESIRED)
    names = (
        "foreign map that jumps to a foreign chain",
        "foreign quota and limit",
        "foreign hash table",
    )
    for line in (line for name in names for line in TX_DRIFTS[name].lines(up=UPLINK.name, pod=POD)):
        host.namespace.run(line)
    await converge(backend, NOTHING)
    assert not (await host.backend().observe()).specs
    assert "netqos" not in host.namespace.run(["nft", "list", "ruleset"]).stdout
    await backend.close()


async def test_cgroup_elements_follow_the_support_for_cgroup_matches(
    host: UplinkHost,
) -> None:
    """A daemon moves from the host into a container that cannot match other cgroups, and back."""
    backend = host.backend()
    features = backend._features
    service = replace(states.pod("prod/host", Level.L1, cgroup="/a.slice", host_network=True), cgroup_id=4711)
    desired = states.node((*DESIRED.pods, service), uplinks=(UPLINK,))
    await converge(backend, desired)
    element = ElementKey(ElementMap.CG1, cgroup_key(4711))
    assert element in (await backend.observe()).ours
    for cgroups in (False, True):
        backend._features = replace(features, cgroups=cgroups)
        await converge(backend, desired)
        actual = await backend.observe()
        assert not backend.plan(desired, actual)
        assert (element in actual.ours, "cg1" in table_of(actual).maps) == (cgroups, cgroups)
    await backend.close()


def table_of(actual: TcObserved) -> TableSpec:
    table = actual.specs[TableKey()]
    assert isinstance(table, TableSpec)
    return table


async def test_an_event_storm_is_no_drift_and_lost_events_force_a_full_read(
    host: UplinkHost,
) -> None:
    backend = host.backend()
    await converge(backend, DESIRED)
    await backend.observe()
    host.namespace.call(storm, "wire0", seconds=0.1)
    assert await backend.is_untouched()
    assert backend._kernel is not None
    events = backend._kernel.monitor._socket
    size = events.getsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF) // 2  # the kernel doubles it
    events.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)
    host.namespace.call(storm, "wire0", seconds=0.1)
    assert not await backend.is_untouched()
    events.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, size)
    assert not await converge(backend, DESIRED)
    assert await backend.is_untouched()
    await backend.close()


@pytest.mark.serial
@pytest.mark.real_clock
def test_the_daemon_repairs_each_kind_of_drift_within_a_second() -> None:
    """One daemon repairs them all. Each affects a different object, so no repair is deferred."""
    with Rig(pods=("web", "batch")) as rig:
        web = workload(rig, "web", Level.L0, limits={"egress": "30M"})
        daemon = Daemon(rig, document(rig, {}, workloads=[web, workload(rig, "batch", Level.L2)]))
        daemon.start()
        took = [
            _repair_time_s(rig, daemon, name) for name in ("level changed", "leaf deleted", "element deleted")
        ]
        took += [
            _repair_time_s(rig, daemon, name)
            for name in ("filter deleted", "chain emptied", "queue replaced")
        ]
        daemon.stop()
    assert max(took) < 2, "drift is polled every 0.3 s; the rest is for a busy machine"
    assert sorted(took)[len(took) // 2] < 1


@pytest.mark.serial
@pytest.mark.real_clock
def test_drift_is_repaired_while_the_uplink_flaps() -> None:
    with Rig(pods=("web",)) as rig:
        daemon = Daemon(rig, document(rig, {"web": Level.L0}))
        daemon.start()

        def is_down() -> bool:
            return "uplink-down" in {
                finding["code"] for finding in daemon.client.get("/v1/status")["findings"]
            }

        flapping = rig.node.fork(flaps, rig.uplink, seconds=2.5)
        assert eventually(is_down, 2)
        took_s = [_repair_time_s(rig, daemon, name) for name in ("level changed", "element deleted")]
        assert flapping.result() == 2500
        assert eventually(lambda: not is_down(), 1)
        daemon.stop()
    assert max(took_s) < 2, "drift is polled every 0.3 s; the rest is for a busy machine"


def test_a_foreign_ceiling_within_the_loops_range_is_repaired() -> None:
    """The drift check accepts it as a value of the loop, and an idle loop would not overwrite it for hours."""
    with Rig(pods=("web",)) as rig:
        daemon = Daemon(rig, document(rig, {}))
        daemon.start()
        before = _level_l0(rig)
        drift = f"tc class change dev {rig.uplink} parent 4e51:1 classid 4e51:10 htb rate 80mbit ceil 160mbit"
        rig.node.run([*drift.split(), "burst", "50000b", "cburst", "100000b"])
        began_s = time.monotonic()
        while _level_l0(rig) != before and time.monotonic() - began_s < 5:
            time.sleep(0.03)
        assert _level_l0(rig) == before
        assert eventually(lambda: "class 4e51:10" in daemon.log_end())
        daemon.stop()


def _level_l0(rig: Rig) -> str:
    classes = rig.node.run(["tc", "class", "show", "dev", rig.uplink]).stdout
    return next(line for line in classes.splitlines() if line.startswith("class htb 4e51:10 "))


def _repair_time_s(rig: Rig, daemon: Daemon, name: str) -> float:
    """Cause one kind of drift and return the time until it is repaired."""
    before = _listed(rig)
    elements = rig.node.run(["nft", "list", "map", "inet", "netqos", "tx4"]).stdout
    address = rig.pod("web").address
    (leaf,) = re.findall(rf"{re.escape(address)} .*?: 4e51:(\w+)", elements)
    for line in TX_DRIFTS[name].lines(up=rig.uplink, leaf=leaf, pod=address):
        rig.node.run(line)
    began_s = time.monotonic()
    while _listed(rig) != before and time.monotonic() - began_s < 5:
        time.sleep(0.03)
    daemon.check()
    return time.monotonic() - began_s


def _listed(rig: Rig) -> list[str]:
    classes = rig.node.run(["tc", "class", "show", "dev", rig.uplink]).stdout
    others = rig.node.run(["tc", "filter", "show", "dev", rig.uplink, "parent", "4e51:"]).stdout
    queues = rig.node.run(["tc", "qdisc", "show", "dev", rig.uplink]).stdout
    table = without_flows(rig.node.run(["nft", "-s", "list", "table", "inet", "netqos"]).stdout)
    kept = [
        line
        for line in classes.splitlines()
        if not line.startswith(("class htb 4e51:10 ", "class tbf ", "class fq_codel "))
    ]
    lines = [re.sub(r"(?<= )[89a-f][0-9a-f]{3}:", "", line) for line in (*kept, *queues.splitlines())]
    filters = [re.sub(r"fh \S+|key ht \S+", "", line) for line in others.splitlines()]
    return sorted([*lines, *filters, *table.splitlines()])


def test_a_throttled_host_leaf_has_no_token_debt_after_its_repair() -> None:
    """HTB keeps a class's token debt for up to a minute, which would cut the node off long after the repair."""
    with Rig(pods=("web",)) as rig:
        daemon = Daemon(rig, document(rig, {}))
        daemon.start()
        drift = f"tc class change dev {rig.uplink} parent 4e51:10 classid 4e51:10f htb rate 8kbit"
        before = _listed(rig)
        for _ in range(3):
            sink = rig.wire.fork(_take, rig.wire.address)
            rig.node.call(_send, rig.wire.address, drift.split())
            sink.kill()
            began_s = time.monotonic()
            while _listed(rig) != before and time.monotonic() - began_s < 5:
                time.sleep(0.03)
        echo = start_echo(rig.node, rig.wire.address, count=20)
        assert echo.result().lost == 0
        daemon.stop()


def _send(address: str, drift: list[str]) -> None:
    """An established connection sends its initial window, 14 KB at once, through the throttled class."""
    with connect(address, 9) as sender:
        subprocess.run(drift, check=True)
        sender.setblocking(False)
        sender.send(bytes(100_000))


def _take(address: str) -> None:
    with socket.create_server((address, 9)) as server:
        server.accept()
        time.sleep(20)


def test_backend_findings_are_logged() -> None:
    with Rig(pods=("web",)) as rig, running(rig, document(rig, {"web": Level.L0})) as daemon:
        rig.node.run(f"tc qdisc replace dev {rig.uplink} root handle 5: htb".split())
        assert eventually(lambda: "foreign-root-qdisc" in daemon.log_end())
