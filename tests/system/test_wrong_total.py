"""A line that is far slower than the total: what the agent says about it, and what `measure` finds."""

import contextlib
import re
from dataclasses import replace

import pytest

from netqos.host.network.loss_counter import LossCounter
from netqos.linux.nftables import Nftables
from netqos.model.levels import Direction, Level
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import netqosctl, running, workload
from netqos.rig.networks import NETWORKS, Network
from netqos.rig.node import Rig
from netqos.rig.processes import run_tool
from netqos.rig.traffic import Datagrams, Traffic
from testbed.bpf.programs import compiled
from testbed.namespaces.batch_jobs import Job, batch_job
from testbed.namespaces.hop_line import add_line
from testbed.namespaces.line import limit_line
from testbed.namespaces.thin_flows import HEARTBEAT, thin_flow
from testbed.pod_networks import cilium
from testbed.setups.burstable_line import set_line
from testbed.setups.measure_steps import Case, measured
from testbed.waiting import pause, wait_until
from tests.system.edgenode import M, datapaths

pytestmark = [
    pytest.mark.kernel("veth", "tbf", "bridge", "u32", "nft"),
    pytest.mark.serial,
    pytest.mark.timeout(240),
]

LINE_BPS = 60 * M
LEVELS = {"service": Level.L1, "batch": Level.L2}


@contextlib.contextmanager
def agent(rig, backend="tc", *, limits=None, **node):
    workloads = [workload(rig, name, level) for name, level in LEVELS.items()]
    workloads[-1] |= {"limits": limits} if limits else {}
    with backend_sections(backend) as sections:
        document = {"node": node, "policy": {"enable": True}, "workloads": workloads, **sections}
        with running(rig, document) as daemon:
            yield daemon


@contextlib.contextmanager
def behind_line():
    with Rig(tuple(LEVELS), network=Network(hop=True)) as rig:
        add_line(rig, LINE_BPS, queue_ms=50)
        with thin_flow(rig.wire, rig.pod("service"), rig.pod("service").address, HEARTBEAT) as ask:
            ask(120)
            yield rig


def both(total):
    return {"tx": total, "rx": total}


def status(daemon):
    return daemon.client.get("/v1/status")


def shortfalls(daemon):
    return [finding for finding in status(daemon)["findings"] if finding["code"] == "total-not-reached"]


def status_text(daemon):
    return " ".join(run_tool(netqosctl(daemon, ["status"])).stdout.split())


@pytest.mark.parametrize("datapath", datapaths("tc", "ebpf"))
@pytest.mark.parametrize(("total", "direction"), [("10G", Direction.TX), ("150M", Direction.RX)])
def test_one_batch_pod_on_a_slow_line_gives_a_warning_and_lowers_nothing(datapath, total, direction):
    job = Job(1, is_upload=direction is Direction.TX)
    with (
        behind_line() as rig,
        agent(rig, datapath, bandwidth=both(total)) as daemon,
        batch_job(job, [rig.pod("batch")], rig.wire),
    ):
        wait_until(lambda: shortfalls(daemon), timeout_s=60)
        (finding,) = shortfalls(daemon)
        assert finding["subject"] == direction.value
        assert 57 <= float(re.search(r"stays at (\S+)M", finding["message"])[1]) <= 63
        assert all(cause in finding["message"] for cause in ("link", "peer"))
        assert "kubectl netqos measure" in finding["hint"]
        assert not any(path["steps"] for path in status(daemon)["paths"])
        link = status(daemon)["directions"][direction.value]
        assert (link["sustained_bps"], link["sustained_s"] >= 10) == (pytest.approx(LINE_BPS, rel=0.05), True)
        assert "highest sustained rate" in status_text(daemon)


def protection(daemon, direction):
    return status(daemon)["directions"][direction.value]["protection"]


@pytest.mark.parametrize("datapath", datapaths("tc"))
@pytest.mark.parametrize("direction", Direction)
@pytest.mark.parametrize("mode", ["observe", "enforce"])
def test_no_output_gives_an_all_clear_behind_a_line_of_60m_with_a_total_of_100m(datapath, mode, direction):
    def output(*words):
        return " ".join(run_tool(netqosctl(daemon, list(words)), check=False).stdout.split())

    with behind_line() as rig, agent(rig, datapath, mode=mode, bandwidth=both("100M")) as daemon:
        wait_until(lambda: status(daemon)["directions"][direction.value]["recently_full"])
        with batch_job(Job(4, is_upload=direction is Direction.TX), [rig.pod("batch")], rig.wire):
            wait_until(lambda: status(daemon)["directions"][direction.value]["sustained_s"] > 12)
            if mode == "enforce":
                wait_until(lambda: shortfalls(daemon), timeout_s=60)
            texts = [output("status"), output("explain", "service"), output("doctor")]
        doubt = rf"{direction.pod_word}:? steady at (\S+)M, below the total of 100M, so the link may be full"
        for text in texts:
            assert 57 <= float(re.search(doubt, text)[1]) <= 63, text
            assert "slow server" in text
            assert ("in which case services get no priority" in text) == (mode == "enforce")
        assert "kubectl" not in texts[1], "a plain host has no `measure`"
        assert re.match(f"The node's {doubt}", texts[1])
        assert [text for text in ("No limit", "no limit", "never full") if text in texts[0] + texts[1]] == []
        states = {way: protection(daemon, way)["state"] for way in Direction}
        assert states == dict.fromkeys(Direction, "not-full") | {direction: "unknown"}


@pytest.mark.parametrize("datapath", datapaths("tc"))
@pytest.mark.parametrize("mode", ["observe", "enforce"])
def test_the_time_at_a_true_total_does_not_vouch_for_a_raised_one(datapath, mode):
    with (
        behind_line() as rig,
        agent(rig, datapath, mode=mode, bandwidth=both("58M")) as daemon,
        batch_job(Job(4, is_upload=True), [rig.pod("batch")], rig.wire),
    ):
        wait_until(lambda: status(daemon)["directions"]["tx"]["sustained_s"] > 8)
        assert protection(daemon, Direction.TX)["message"].startswith("full")
        config = daemon.paths.config
        config.write_text(config.read_text().replace("58M", "100M"))
        wait_until(lambda: protection(daemon, Direction.TX)["reason"] == "steady-rate", timeout_s=30)
        assert status(daemon)["directions"]["tx"]["recently_full"]["full_share"] == 0


@pytest.mark.parametrize("datapath", datapaths("tc", "ebpf"))
@pytest.mark.parametrize(("pod", "reason"), [("batch", "lower-level"), ("service", "same-level")])
def test_under_a_true_total_the_level_of_the_download_decides(datapath, pod, reason):
    with (
        behind_line() as rig,
        agent(rig, datapath, bandwidth=both("58M")) as daemon,
        batch_job(Job(4), [rig.pod(pod)], rig.wire),
    ):
        wait_until(lambda: status(daemon)["directions"]["rx"]["sustained_s"] > 12)
        answer = protection(daemon, Direction.RX)
        assert (answer["reason"], f"filled by {pod} " in answer["message"]) == (reason, True), answer


@pytest.mark.kernel("bpf", "tool:iperf3")
@pytest.mark.parametrize("datapath", datapaths("tc"))
def test_a_download_over_udp_is_named_because_receive_windows_miss_it(datapath):
    with behind_line() as rig, agent(rig, datapath, bandwidth=both("30M")) as daemon, Traffic(rig) as traffic:
        traffic.udp("batch", Datagrams(rate_bps=35 * M), towards_pod=True).start()
        wait_until(lambda: "a large download of batch (it uses another" in status_text(daemon), timeout_s=60)
        assert protection(daemon, Direction.RX)["state"] == "priority"


@pytest.mark.parametrize("datapath", datapaths("tc", "ebpf"))
def test_a_pod_that_is_steady_at_its_limit_leaves_the_link_room(datapath):
    with (
        behind_line() as rig,
        agent(rig, datapath, bandwidth=both("100M"), limits={"egress": "30M"}) as daemon,
        batch_job(Job(4, is_upload=True), [rig.pod("batch")], rig.wire),
    ):
        wait_until(lambda: status(daemon)["directions"]["tx"]["sustained_s"] > 12)
        assert protection(daemon, Direction.TX)["state"] == "not-full"


@pytest.mark.kernel("tool:iperf3")
@pytest.mark.parametrize("datapath", datapaths("tc", "ebpf"))
def test_steady_traffic_and_a_pod_at_its_limit_give_no_warning(datapath):
    """The limited pod also loses a few packets on its way, as on a path through the internet."""
    lossy = "add table ip loss; add chain ip loss in { type filter hook input priority 0; }; "
    lossy += "add rule ip loss in meta l4proto tcp meta length > 1000 numgen inc mod 500 0 drop"
    with (
        behind_line() as rig,
        agent(rig, datapath, bandwidth=both("10G"), limits={"egress": "15M"}) as daemon,
        Traffic(rig) as traffic,
        batch_job(Job(2, is_upload=True), [rig.pod("batch")], rig.wire),
    ):
        rig.wire.run(["nft", lossy])
        traffic.udp("service", Datagrams(rate_bps=12 * M), towards_pod=True).start()
        pause(28)
        assert shortfalls(daemon) == []
        assert all(link["sustained_bps"] > 11 * M for link in status(daemon)["directions"].values())


@pytest.mark.parametrize("datapath", datapaths("tc"))
def test_a_slow_peer_gives_no_warning_if_the_link_was_faster_while_an_earlier_agent_observed(datapath):
    with behind_line() as rig, batch_job(Job(4, is_upload=True), [rig.pod("batch")], rig.wire):
        with agent(rig, datapath, mode="observe", bandwidth=both("10G")) as daemon:
            wait_until(lambda: status(daemon)["directions"]["tx"]["sustained_s"] > 8)
        set_line(rig, Direction.TX, LINE_BPS // 3)
        with agent(rig, datapath, mode="enforce", bandwidth=both("10G")) as daemon:
            pause(35)
            assert shortfalls(daemon) == []
            assert status(daemon)["directions"]["tx"]["sustained_bps"] < LINE_BPS / 2


@pytest.mark.parametrize("datapath", datapaths("tc"))
def test_a_fall_to_the_baseline_beside_a_service_with_small_answers_gives_a_warning(datapath):
    with Rig(tuple(LEVELS), network=Network(hop=True)) as rig, contextlib.ExitStack() as stack:
        add_line(rig, 400 * M)
        daemon = stack.enter_context(agent(rig, datapath, bandwidth=both("200M"), baseline="60M"))
        service = rig.pod("service")
        stack.enter_context(thin_flow(rig.wire, service, service.address, HEARTBEAT))(120)
        stack.enter_context(batch_job(Job(2, is_upload=True), [rig.pod("batch")], rig.wire))
        wait_until(lambda: (status(daemon)["directions"]["tx"]["sustained_bps"] or 0) > 150 * M)
        set_line(rig, Direction.TX, LINE_BPS)
        wait_until(lambda: shortfalls(daemon), timeout_s=30)
        assert "ceiling" in shortfalls(daemon)[0]["hint"]
        assert status(daemon)["directions"]["tx"]["total_bps"] == 200 * M


@pytest.mark.kernel("vxlan")
@pytest.mark.parametrize("datapath", datapaths("tc"))
def test_the_fall_to_the_baseline_is_followed_on_an_overlay(datapath):
    with Rig(tuple(LEVELS), network=replace(NETWORKS["vxlan-masquerade"], hop=True)) as rig:
        add_line(rig, LINE_BPS, queue_ms=50)
        with (
            agent(rig, datapath, bandwidth=both("200M"), baseline="60M") as daemon,
            batch_job(Job(1, is_upload=True), [rig.pod("service")], rig.remote),
            batch_job(Job(8, is_upload=True), [rig.pod("batch")], rig.remote),
        ):
            wait_until(lambda: status(daemon)["directions"]["tx"]["total_bps"] <= LINE_BPS, timeout_s=10)


def test_an_observing_agent_shows_the_highest_rate_and_the_time_at_the_baseline():
    with (
        behind_line() as rig,
        agent(rig, mode="observe", bandwidth=both("10G"), baseline="60M") as daemon,
        batch_job(Job(2, is_upload=True), [rig.pod("batch")], rig.wire),
    ):
        # The usage monitor counts the time at the baseline, in steps of up to 1.15 s.
        wait_until(lambda: status(daemon)["directions"]["tx"]["sustained_s"] > 7.2)
        pattern = r"egress never at its total; highest sustained rate (\S+) Mbit/s, for \S+; "
        pattern += r"at the baseline for (\S+)s "
        rate, seconds = map(float, re.search(pattern, status_text(daemon)).groups())
        assert (rate * M, seconds > 6) == (pytest.approx(LINE_BPS, rel=0.05), True)


@pytest.mark.kernel("bpf", "vxlan")
@pytest.mark.parametrize("host_routing", [False, True])
def test_ingress_that_skips_the_pods_devices_is_not_measured(host_routing):
    with (
        Rig(tuple(LEVELS), network=Network(masquerade=True, services=True)) as rig,
        cilium.installed(rig, compiled(cilium.SOURCE, rig.folder), kind="clsact", host_routing=host_routing),
    ):
        limit_line(rig.wire, "wire0", LINE_BPS)
        with (
            agent(rig, "ebpf", mode="observe", bandwidth=both("10G")) as daemon,
            batch_job(Job(2), [rig.pod("batch")], rig.wire),
        ):
            wait_until(lambda: (status(daemon)["directions"]["rx"]["sustained_bps"] or 0) > LINE_BPS / 2)
            (batch, _) = daemon.client.get("/v1/pods?counters=true")["pods"]
            counted = {counter["direction"] for counter in batch["counters"]}
            assert counted == ({"tx"} if host_routing else {"tx", "rx"})
            assert ("not measured the pods' ingress" in status_text(daemon)) == host_routing
            assert status(daemon)["observation"]["links"]["rx"]["has_levels"] != host_routing


@pytest.mark.parametrize("case", [Case(50 * M, is_busy=True), Case(1000 * M)], ids=str)
def test_measure_finds_the_rate_of_the_whole_uplink(case):
    measurements = [(result["limited_by"], result["carried_bps"]) for result in measured(case).values()]
    assert measurements == [("link", pytest.approx(case.line_bps, rel=0.05))] * 2


@pytest.mark.kernel("vxlan")
@pytest.mark.parametrize("direction", Direction)
def test_losses_are_counted_on_an_overlay(direction):
    with Rig(("batch",), network=replace(NETWORKS["vxlan-masquerade"], hop=True)) as rig:
        add_line(rig, LINE_BPS)
        with rig.node.entered():
            nft = Nftables()
        with contextlib.closing(nft):
            counter, pod = LossCounter(nft), rig.pod("batch")
            assert counter.arm([rig.uplink])
            with batch_job(Job(8, is_upload=direction is Direction.TX), [pod], rig.remote):
                wait_until(lambda: counter.read()[direction].get(pod.address), timeout_s=5)
