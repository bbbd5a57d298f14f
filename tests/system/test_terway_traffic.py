"""netqosd beside the stand-in for terway-qos, with real traffic on a line that carries little more than the total."""

import contextlib
import json
import shutil
import time

import pytest

from netqos.cli.kubectl.commands.health import findings_of
from netqos.model.levels import Direction, Level
from netqos.rig import daemon as daemons
from netqos.rig.devices import set_bottleneck
from netqos.rig.meter import Meter, Source, udp_framing
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic, arriving
from testbed.rates import about, assert_rates, at_least
from testbed.terway import daemon as terway_qos
from testbed.waiting import wait_until

pytestmark = pytest.mark.kernel("veth", "nft", "bpf", "cls-bpf", "tbf", "bridge", "tool:iperf3")

M = 1_000_000
LEVELS = {"web": Level.L0, "db": Level.L1, "batch": Level.L2}


@contextlib.contextmanager
def node(*, line_bps=82 * M, masquerade=False, **batch):
    with Rig(list(LEVELS), network=Network(families=(4,), hop=True, masquerade=masquerade)) as rig:
        set_bottleneck(rig.hop, Direction.TX, line_bps)
        net_cls = rig.folder / "cgroup" / "net_cls"
        net_cls.mkdir(parents=True)
        (net_cls / "net_cls.classid").write_text("0\n")
        document = daemons.document(
            rig,
            LEVELS,
            node={"bandwidth": {"tx": "80M", "rx": "80M"}},
            backends=["terway"],
            backendOptions={"terway": {"folder": str(rig.folder / "qos")}},
            paths={"cgroup": str(rig.folder / "cgroup")},
        )
        document["workloads"][-1] |= batch
        # A pod of Kubernetes has addresses, by which netqos counts, and a cgroup, by which terway-qos finds it.
        # A workload has only one of them, so each pod takes two workloads.
        document["workloads"][:0] = [
            {**pod, "name": f"{pod['name']}-cgroup", "match": {"cgroup": terway_qos.cgroup_of(pod["name"])}}
            for pod in document["workloads"]
        ]
        with terway_qos.running(rig, rig.folder / "qos"), daemons.running(rig, document) as daemon:
            yield rig, daemon


def problems(daemon, code):
    return {
        finding["subject"]: finding
        for finding in findings_of(daemon.client.get("/v1/status"))
        if finding["code"] == code
    }


def other_agents(rig, daemon):
    doctor = daemons.netqosctl(daemon, ["doctor", "--json", "--config", str(daemon.paths.config)])
    checks = json.loads(rig.node.run(doctor, check=False, timeout_s=daemons.DEADLINE_S).stdout)["checks"]
    (agents_check,) = (check for check in checks if check["name"] == "other agents")
    return agents_check


def escaped_limits(daemon):
    pods = daemon.client.get("/v1/pods")["pods"]
    return [
        pod["name"] for pod in pods if any(finding["code"] == "limit-escaped" for finding in pod["findings"])
    ]


@pytest.mark.serial
def test_an_l0_flow_that_joins_sixteen_others_gets_its_guarantee():
    with node() as (rig, _daemon), Traffic(rig) as traffic:
        time.sleep(3.5)  # terway-qos's rates start at 0, and reach their ceilings while the link is idle
        for name in ("db", "batch"):
            traffic.tcp(name, streams=8, congestion="cubic").start()
        web = traffic.tcp("web", congestion="cubic")
        with Meter(rig.wire, {"web": arriving(rig, "web", Direction.TX)}) as meter:
            time.sleep(4)  # L1 and L2 fill the line's queue before L0 joins
            web.start()
            assert_rates(meter, {"web": at_least(0.9 * 32 * M)}, settle_s=5, windows=1, window_s=3)


@pytest.mark.serial
def test_a_limit_and_a_level_that_masquerade_hides_are_reported():
    with (
        node(line_bps=100 * M, masquerade=True, limits={"egress": "16M"}) as (rig, daemon),
        Traffic(rig) as traffic,
    ):
        policy = {"enable": True, "levels": {"l2": {"txMax": "32M"}}}
        daemon.configure(json.loads(daemon.paths.config.read_text()) | {"policy": policy})
        traffic.tcp("batch", streams=4, congestion="cubic").start()
        wait_until(lambda: escaped_limits(daemon) and "egress L2" in problems(daemon, "limit-escaped"), 60)
        assert escaped_limits(daemon) == ["batch"]
        assert "masquerade" in problems(daemon, "limit-escaped")["egress L2"]["hint"]


@pytest.mark.serial
def test_a_flood_that_terway_qos_drops_is_not_reported():
    flood = Datagrams(rate_bps=50 * M, payload=1300, segments=4)
    with node(limits={"egress": "16M"}) as (rig, daemon), Traffic(rig) as traffic:
        traffic.udp("batch", flood).start()
        source = Source(address=rig.pod("batch").address, framing=udp_framing(flood.payload))
        with Meter(rig.wire, {"batch": source}) as meter:
            assert_rates(meter, {"batch": about(16 * M)}, settle_s=25, windows=1, window_s=3)
        assert (escaped_limits(daemon), problems(daemon, "limit-escaped")) == ([], {})
        assert problems(daemon, "class-set-by-others") == {}


@pytest.mark.kernel("htb", "ifb")
def test_a_filter_that_outlives_terway_qos_is_named_with_the_command_that_deletes_it():
    with Rig(["web"]) as rig:
        with terway_qos.attached(rig):
            pass
        with daemons.running(rig, daemons.document(rig, {"web": Level.L1})) as daemon:
            finding = problems(daemon, "class-set-by-others")[rig.uplink]
            others = other_agents(rig, daemon)
            assert "terway_qos" in finding["message"]
            assert (others["verdict"], others["hint"]) == ("warn", finding["hint"])
            rig.node.run(["sh", "-c", finding["hint"].split("`")[-2]])
            wait_until(lambda: not problems(daemon, "class-set-by-others"))


@pytest.mark.kernel("htb", "ifb")
def test_the_wait_for_terway_qos_after_a_switch_delays_no_change():
    with node() as (rig, daemon):
        document = json.loads(daemon.paths.config.read_text()) | {"backends": ["tc"]}
        daemon.configure(document)
        wait_until(lambda: "terway" not in daemon.client.get("/v1/status")["backends"])
        document["workloads"][-1]["limits"] = {"egress": "7M"}
        daemon.configure(document)
        wait_until(lambda: "ceil 7Mbit" in rig.node.run(["tc", "class", "show", "dev", rig.uplink]).stdout)
        assert (rig.folder / "qos" / "global_bps_config").exists()
        wait_until(lambda: not (rig.folder / "qos" / "global_bps_config").exists())


@pytest.mark.kernel("htb", "ifb")
def test_terway_is_removed_after_a_move_to_cgroup_v2():
    with node() as (rig, daemon):
        daemon.stop()
        shutil.rmtree(rig.folder / "cgroup" / "net_cls")
        daemon.configure(json.loads(daemon.paths.config.read_text()) | {"backends": ["tc"]})
        daemon.start()
        wait_until(lambda: not (rig.folder / "qos" / "global_bps_config").exists(), 30)
        assert set(daemon.client.get("/v1/status")["backends"]) == {"tc", "files"}


def test_doctor_looks_for_the_filter_that_the_terway_backend_needs():
    with node() as (rig, daemon):
        assert other_agents(rig, daemon)["verdict"] == "ok"
        rig.node.run(["tc", "filter", "delete", "dev", rig.uplink, "egress"])
        assert other_agents(rig, daemon)["verdict"] == "warn"
