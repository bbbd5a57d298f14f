"""The real daemon and real traffic, on an uplink that counts like a real NIC. `VETH` is the control."""

import contextlib
import time

import pytest

from netqos.model.levels import Direction, Level
from netqos.rig.daemon import document, running
from netqos.rig.meter import Meter
from netqos.rig.networks import ROUTED, Network
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic, arriving
from netqos.testing.states import M
from testbed.nic_counters.drivers import BNXT, ENA, IAVF, IDPF, VETH, counting_like, refresh
from testbed.rates import about, assert_rates, shares
from testbed.waiting import eventually, wait_until, wait_until_applied

pytestmark = [pytest.mark.kernel("virtual-time", "tool:iperf3"), pytest.mark.serial]

LEVELS = {"web": Level.L0, "api": Level.L1, "job": Level.L2}
TOTAL_BPS = 196 * M
VLAN = Network(resolves=True, stack=("vlan",))
WITH_EDGE = "auto"
WITHOUT_EDGE = "off"
"""Values of `node.hostIngress`. A kernel before 5.16 has no edge table either."""


@contextlib.contextmanager
def node(driver, total_bps=TOTAL_BPS, network=ROUTED, **settings):
    with refreshable_node(driver, total_bps, network, **settings) as (rig, daemon, traffic, _env):
        yield rig, daemon, traffic


@contextlib.contextmanager
def refreshable_node(driver, total_bps, network=ROUTED, **settings):
    with Rig(tuple(LEVELS), host_pods=["host"], network=network) as rig, counting_like(driver, rig) as env:
        config = document(rig, LEVELS, node={"bandwidth": {"tx": total_bps, "rx": total_bps}, **settings})
        with running(rig, config, env=env) as daemon, Traffic(rig) as traffic:
            wait_until_applied(daemon)
            yield rig, daemon, traffic, env


def downloads(rig):
    return Meter(rig.wire, {name: arriving(rig, name, Direction.RX) for name in LEVELS})


@pytest.mark.parametrize(
    ("driver", "host_ingress"), [(VETH, WITH_EDGE), (BNXT, WITH_EDGE), (IAVF, WITHOUT_EDGE)], ids=str
)
def test_beside_an_idle_host_the_levels_get_their_guarantees(driver, host_ingress):
    expected = shares({"web": 0.4 * TOTAL_BPS, "api": 0.3 * TOTAL_BPS, "job": 0.3 * TOTAL_BPS})
    with node(driver, hostIngress=host_ingress) as (rig, _daemon, traffic), downloads(rig) as meter:
        for name in LEVELS:
            traffic.download(name, streams=2).start()
        assert_rates(meter, expected, settle_s=2, windows=5)


@pytest.mark.parametrize(
    ("driver", "host_ingress", "settle_s"),
    [(VETH, WITH_EDGE, 1), (IAVF, WITH_EDGE, 1), (BNXT, WITHOUT_EDGE, 12)],
    ids=str,
)
def test_a_pod_gets_what_the_hosts_traffic_leaves(driver, host_ingress, settle_s):
    """The loop times each move of a slow counter to 0.1 s, so n periods of bnxt give up to 20 / n percent too little.

    The bound leaves 3.4% of the link for that, which takes six periods. Four more pass until the rate applies.
    """
    total_bps = 96 * M
    with (
        node(driver, total_bps, hostIngress=host_ingress) as (rig, _daemon, traffic),
        downloads(rig) as meter,
    ):
        # Without GSO, a veth counts the headers of every segment, as a NIC does.
        rig.wire.run(["ip", "link", "set", "wire0", "gso_max_segs", "1"])
        traffic.download("job", streams=2).start()
        traffic.download("host").start(rate_bps=15 * M)
        host_bps = 15 * M * 1514 / 1448
        assert_rates(meter, {"job": about(total_bps - host_bps)}, settle_s=settle_s, windows=5)


@pytest.mark.parametrize("driver", [VETH, IAVF], ids=str)
def test_an_observed_link_is_full_only_when_a_job_fills_it(driver):
    with refreshable_node(driver, 50 * M, mode="observe") as (_rig, daemon, traffic, env):

        def link():
            return daemon.client.get("/v1/status")["observation"]["links"]["rx"]

        traffic.udp("job", Datagrams(rate_bps=30 * M), towards_pod=True).start()
        time.sleep(3 + 2 * driver.period_s)
        assert link()["full_s"] == 0

        for _ in range(5):
            refresh(env)
            time.sleep(0.1)
        time.sleep(3 * driver.period_s)
        assert link()["full_s"] == 0

        traffic.udp("job", Datagrams(rate_bps=40 * M), towards_pod=True).start()
        wait_until(lambda: link()["full_s"] > 2)
        traffic.stop()
        time.sleep(1 + driver.period_s)
        assert link()["shares"]["L2"] > 0.9


@pytest.mark.parametrize(
    ("driver", "network"),
    [
        *(pytest.param(driver, ROUTED, id=driver.name) for driver in (VETH, ENA, IDPF)),
        pytest.param(VETH, VLAN, id="real-vlan"),
    ],
)
def test_the_counters_agree_on_small_datagrams(driver, network):
    with node(driver, network=network) as (_rig, daemon, traffic):

        def disagrees():
            findings = daemon.client.get("/v1/status")["backends"]["tc"]["findings"]
            return any(finding["code"] == "counters-disagree" for finding in findings)

        traffic.udp("web", Datagrams(rate_bps=12 * M, payload=200, segments=1), towards_pod=True).start()
        assert not eventually(disagrees, 8)
