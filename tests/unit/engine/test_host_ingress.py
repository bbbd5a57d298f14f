"""`node.hostIngress` from the file to the desired state, and which of the host's sockets get an ingress class."""

import math
from dataclasses import replace

import pytest

from netqos.backend import LeafCounters
from netqos.engine.node.pulls import with_pulls
from netqos.model.desired import UNSHAPED
from netqos.model.host_ingress import DOWNLOADS_UID, downloads_level, is_shaped
from netqos.model.inputs import Tunnel
from netqos.model.levels import Direction, Level
from netqos.parsing.issues import InvalidConfiguration
from netqos.runtime.monitors.evidence.escapes import classes_of
from netqos.settings.loader import parse_documents
from netqos.simulation.predict import predict
from netqos.simulation.scenario import read_scenario
from netqos.status.rates.reading import Reading
from netqos.testing import states
from tests.unit.engine.given import NODE, M, composed, pod, workload


def settings(value, *, enable=True):
    text = f"{{node: {{hostIngress: {value}, bandwidth: {{tx: 1G, rx: 1G}}}}, policy: {{enable: {enable}}}}}"
    return parse_documents([("netqos.yaml", text)])


@pytest.mark.parametrize(
    ("value", "level"),
    [("off", None), ('"OFF"', None), ("false", None), ("null", None), ("l1", Level.L1), ("L2", Level.L2)],
)
def test_the_key_gives_the_downloads_a_level_while_there_are_levels(value, level):
    assert downloads_level(composed(settings=settings(value)).desired) is level
    assert downloads_level(composed(settings=settings(value, enable=False)).desired) is None


@pytest.mark.parametrize("value", ["auto", "AUTO"])
def test_auto_shapes_only_pulls(value):
    parsed = settings(value)
    desired = with_pulls(composed(settings=parsed), {"tc": 1000 * M}).desired
    assert (parsed.host_ingress, downloads_level(desired), desired.has_only_pulls) == ("auto", Level.L1, True)


def test_auto_shapes_the_runtime_but_not_the_kubelet():
    cgroups = (("/system.slice/containerd.service", 1), ("/system.slice/kubelet.service", 2))
    composition = composed(settings=settings("auto"), node=replace(NODE, critical_cgroups=cgroups))
    assert with_pulls(composition, {"tc": math.inf}).desired.critical_cgroups == cgroups[1:]
    assert with_pulls(composition, {"tc": 0}).desired.critical_cgroups == cgroups
    composition = composed(
        settings=settings("auto", enable=False), node=replace(NODE, critical_cgroups=cgroups)
    )
    assert with_pulls(composition, {"tc": math.inf}).desired.critical_cgroups == cgroups


@pytest.mark.parametrize(
    ("max_totals_bps", "kind", "obstacle"),
    [
        ({"ebpf": math.inf}, "wireguard", ""),
        ({"ebpf": math.inf}, "tun", "a process carries the tunnel vpn0"),
        ({"tc": 999 * M}, "wireguard", "tc shapes pulls only up to a total of 999M"),
        ({"tc": 1000 * M, "terway": 0}, "wireguard", "terway cannot shape pulls on this node"),
    ],
)
def test_auto_is_off_where_it_cannot_work_or_would_harm(max_totals_bps, kind, obstacle):
    node = replace(NODE, tunnels=(Tunnel(name="vpn0", index=9, mtu=1400, kind=kind),))
    composition = with_pulls(composed(settings=settings("auto"), node=node), max_totals_bps)
    assert (composition.pulls_obstacle, downloads_level(composition.desired)) == (
        obstacle,
        None if obstacle else Level.L1,
    )


@pytest.mark.parametrize("value", ["l0", "true", "on", "0", "[l1]", '""'])
def test_other_values_are_rejected(value):
    with pytest.raises(InvalidConfiguration, match=r"node\.hostIngress.*allowed: auto, off, l1 or l2"):
        settings(value)


@pytest.mark.parametrize(
    ("level", "limit_bps", "with_levels", "without_levels"),
    [(Level.L0, None, False, False), (Level.L0, M, True, True), (Level.L1, None, True, False)],
)
def test_a_host_workload_is_shaped_for_a_limit_or_a_lower_level(
    level, limit_bps, with_levels, without_levels
):
    job = states.pod("job", level, host_network=True, rx_bps=limit_bps)
    desired = states.node((job,))
    assert is_shaped(job, desired) is with_levels
    assert (
        is_shaped(job, replace(desired, directions=replace(desired.directions, rx=UNSHAPED)))
        is without_levels
    )
    assert not is_shaped(replace(job, host_network=False), desired)


@pytest.mark.parametrize(
    ("claimant", "critical"),
    [
        (workload(cgroup_id=1), [2, 3]),
        (workload(cgroup_id=2), [1, 2, 3]),
        (workload(cgroup_id=3), [1, 2, 3]),
        (pod(cgroup_id=1), [1, 2, 3]),
    ],
)
def test_a_workload_takes_only_the_container_runtime_out_of_the_critical_class(claimant, critical):
    units = enumerate(("containerd", "k3s", "kubelet"), 1)
    node = replace(
        NODE, critical_cgroups=tuple((f"/system.slice/{name}.service", number) for number, name in units)
    )
    assert [number for _, number in composed([claimant], node=node).desired.critical_cgroups] == critical


def test_neither_the_downloads_nor_a_host_network_workload_hide_an_escape_through_a_proxy():
    leaf = LeafCounters(direction=Direction.RX, sent_bytes=9, sent_packets=1, drops=0, backlog_bytes=0)
    web, proxy = states.pod("web", Level.L1, addresses=("10.0.0.1",)), states.pod("proxy", Level.L1)
    counters = dict.fromkeys((DOWNLOADS_UID, web.uid, proxy.uid), (leaf,))
    assert list(classes_of([web, proxy], Reading(at_s=0, leaves=counters), Direction.RX)) == [web.uid]


@pytest.mark.parametrize(("value", "l0_mbit"), [("off", 400), ("l1", 700)])
def test_a_simulation_puts_the_hosts_traffic_in_its_level(value, l0_mbit):
    text = f"""
node: {{bandwidth: {{rx: 1G}}, hostIngress: {value}}}
policy: {{enable: true, levels: {{l1: {{rxMin: 30%}}, l2: {{rxMin: 1%}}}}}}
beside: {{rx: 600M}}
length: 1s
workloads: [{{name: web, level: l0, ingress: [greedy]}}]
"""
    (prediction,) = predict(read_scenario(text, "s.yaml"))
    assert prediction.phases[-1].levels_bps.l0 == pytest.approx(l0_mbit * M, rel=0.05)
