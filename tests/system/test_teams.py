"""With `policy.shareBy: namespace`, the namespaces of a full level share it. The clock is simulated."""

import contextlib
import json
import re
import statistics

import pytest

from bench.guarantees import teams
from bench.service.shapers import BACKENDS
from netqos.model.levels import Direction, Level
from netqos.rig.daemon import netqosctl
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic
from netqos.testing.states import G, M
from testbed.namespaces import open_loop
from testbed.namespaces.batch_jobs import Job, batch_jobs
from testbed.namespaces.hop_line import network_for
from testbed.namespaces.rack_lines import Line, add_rack_line
from testbed.rates import about, assert_rates, at_least, at_most
from testbed.setups.team_node import Pod, jobs, meter, team, team_daemon
from testbed.waiting import pause

pytestmark = [pytest.mark.kernel("virtual-time"), pytest.mark.serial]

TX, RX = Direction
TOTAL_BPS = 60 * M
LARGE, SMALL = team("large", 10), team("small", 1)
on_both = pytest.mark.parametrize("backend", BACKENDS.values())


@contextlib.contextmanager
def node(backend, pods, *, total_bps=TOTAL_BPS, **policy):
    line = Line(
        kind="line", rate_bps=total_bps * 102 // 100, round_trip_us=1000, buffer_bytes=total_bps // 200
    )
    with Rig(tuple(pods), network=network_for(total_bps)) as rig:
        add_rack_line(rig, line)
        with team_daemon(
            rig, pods, backend, total_bps=total_bps, policy={"shareBy": "namespace", **policy}
        ) as daemon:
            yield rig, daemon


def assert_after(seconds, counting, expected):
    assert_rates(counting, expected, settle_s=seconds, windows=1, window_s=2)


def halves(level_bps=TOTAL_BPS):
    half = about(level_bps / 2, 0.15)
    return {tuple(LARGE): half, tuple(SMALL): half, (*LARGE, *SMALL): at_least(0.93 * level_bps)}


BY_POD = {tuple(LARGE): at_least(0.8 * TOTAL_BPS)}


@pytest.mark.parametrize("shaper", BACKENDS)
@pytest.mark.parametrize("direction", Direction)
def test_a_small_team_gets_its_part_and_lends_what_it_does_not_need(direction, shaper):
    """Shared by pod, the small team gets 9%, its stream loses up to 80%, and the light pod's p99 is 2.3 to 9.5 ms."""
    result = teams.measure(teams.Case(TOTAL_BPS, direction, shaper, "namespace"))
    print(result)
    assert result.small_percent == pytest.approx(50, rel=0.15)
    assert min(result.both_percent, result.alone_percent, result.beside_stream_percent) >= 93
    assert result.stream_percent >= 99
    assert result.light_p99_ms <= 4
    if direction is RX:  # windows that grow too far when the small team stops make this 35 ms
        assert result.light_p99_after_stop_ms <= 20


@on_both
def test_weights_limits_and_the_other_levels_guarantee_hold_together(backend):
    heavy, limited, service = team("heavy", 2, Level.L1), team("limited", 6, Level.L1), team("batch", 1)
    large = team("large", 10, Level.L1)
    large["large0"] = Pod("large", Level.L1, {"koordinator.sh/egress-bandwidth": "500k"})
    entries = [
        {"match": ["heavy"], "weight": 2},
        {"match": ["limited"], "sharedLimits": {"l1": {"egress": "6M"}}},
    ]
    pods = heavy | limited | service | large
    with node(backend, pods, namespaces=entries) as (rig, _), meter(rig, TX) as counting, jobs(rig, pods, TX):
        expected = {
            tuple(service): about(18 * M),
            tuple(limited): about(6 * M),
            tuple(heavy): about(24 * M, 0.15),
            tuple(large): about(12 * M, 0.15),
            "large0": at_most(0.55 * M),
        }
        # In 2 s, one GSO packet more or less is over a tenth of what the limit of 500k allows.
        assert_rates(counting, expected, settle_s=5, windows=1, window_s=5)


@on_both
def test_the_teams_follow_their_levels_rate_which_changes_no_qdisc_and_moves_no_class(backend):
    service = team("service", 1, Level.L1)

    def structure():
        qdiscs = json.loads(rig.node.run(["tc", "-json", "qdisc", "show"]).stdout)
        classes = rig.node.run(["tc", "class", "show", "dev", rig.uplink]).stdout
        return (
            qdiscs,
            sorted(re.findall(r"htb \S+ parent \S+", classes)),
            daemon.client.get("/v1/status")["backends"][backend]["repairs"],
        )

    with (
        node(backend, LARGE | SMALL | service, total_bps=G) as (rig, daemon),
        meter(rig, TX) as counting,
        jobs(rig, LARGE | SMALL, TX),
    ):
        assert_after(3, counting, halves(G))
        before = structure()
        with jobs(rig, service, TX):
            assert_after(3, counting, halves(300 * M))
            assert structure() == before
        assert_after(3, counting, halves(G))
        assert structure() == before


@on_both
def test_a_team_that_fetches_now_and_then_leaves_the_level_used(backend):
    """A ceiling for the steady team would leave 40% of the link idle."""
    total_bps = 98 * M
    steady, fetching = team("steady", 4), team("fetching", 1)
    fetches = Job(1, object_bytes=2_500_000, every_s=2)
    with (
        node(backend, steady | fetching, total_bps=total_bps) as (rig, _),
        meter(rig, RX) as counting,
        jobs(rig, steady, RX),
        batch_jobs([(fetches, [rig.pod("fetching0")])], rig.wire),
    ):
        expected = {(*steady, *fetching): at_least(0.9 * total_bps)}
        assert_rates(counting, expected, settle_s=6, windows=2, window_s=4)


def with_rules(namespace, level, direction, *rules):
    """Return a team of one pod. Each rule is a port expression, an action and its value."""
    entries = [
        {"matchs": [{"type": "port", "expr": ports}], "actions": [{"action": action, "value": value}]}
        for ports, action, value in rules
    ]
    annotations = {"koordinator.sh/qos-config": json.dumps({direction.pod_word: entries})}
    return {f"{namespace}0": Pod(namespace, level, annotations)}


def test_with_tc_the_shares_of_a_pods_rules_gain_its_team_nothing():
    ports = range(5000, 5008)
    ruled = with_rules("ruled", Level.L2, RX, *((f"={port}", "bandwidth_max", "1G") for port in ports))
    other = team("other", 2)
    with (
        node("tc", ruled | other) as (rig, _),
        meter(rig, RX) as counting,
        jobs(rig, other, RX),
        batch_jobs([(Job(1, port=port), [rig.pod("ruled0")]) for port in ports], rig.wire),
    ):
        assert_after(5, counting, dict.fromkeys(map(tuple, (ruled, other)), about(TOTAL_BPS / 2, 0.15)))


@pytest.mark.parametrize(
    ("level", "action", "value", "small_bps"),
    [(Level.L1, "qos-class", "l2", TOTAL_BPS / 2), (Level.L2, "bandwidth_max", "10M", 10 * M)],
)
def test_a_small_team_with_a_rule_gets_its_part_and_lends_what_the_rule_forbids(
    level, action, value, small_bps
):
    small = with_rules("small", level, TX, (">=1", action, value))
    with node("tc", LARGE | small) as (rig, _), meter(rig, TX) as counting, jobs(rig, LARGE | small, TX):
        assert_after(
            5, counting, {"small0": about(small_bps, 0.15), (*LARGE, *small): at_least(0.93 * TOTAL_BPS)}
        )


def test_a_rules_level_holds_and_does_not_escape_the_part():
    """Virtual time cannot write ebpf's rules; tests/unit/netqos_ebpf/plan/test_teams.py has its slots."""
    moved = dict.fromkeys(LARGE, with_rules("large", Level.L1, TX, (">=1", "qos-class", "l2"))["large0"])
    service = team("service", 1, Level.L1)
    pods = moved | SMALL | service
    with node("tc", pods) as (rig, _), meter(rig, TX) as counting, jobs(rig, pods, TX):
        assert_after(5, counting, halves(18 * M) | {tuple(service): about(42 * M)})


@on_both
@pytest.mark.parametrize("small_pods", [1, 2])
def test_the_hosts_downloads_count_as_one_namespace(backend, small_pods):
    """They have the weight of four pods, and would take most of what the large team leaves."""
    large, small = team("large", 10, Level.L1), team("small", small_pods, Level.L1)
    with (
        node(backend, large | small) as (rig, _),
        meter(rig, RX) as counting,
        jobs(rig, large | small, RX),
        batch_jobs([(Job(3, port=443), [rig.node])], rig.wire),
    ):
        assert_after(7, counting, dict.fromkeys(map(tuple, (large, small)), about(TOTAL_BPS / 3, 0.15)))


def test_with_ebpf_a_light_pods_bursts_of_requests_do_not_wait_for_its_teams_busy_pods():
    """One reply that joined the queue of the twenty busy pods would hold the next ones there, for 100 ms each."""
    requests = open_loop.Demand(direction=TX, rate_bps=400_000, sizes={open_loop.SMALL_BYTES: 1})
    with (
        node("ebpf", teams.PODS) as (rig, _),
        open_loop.serving(
            requests, [rig.pod(teams.LIGHT)], rig.wire, seed=1, seconds=12, warm_up_s=5
        ) as load,
        jobs(rig, teams.LARGE | teams.SMALL, TX),
    ):
        pause(12)
        assert load.result().delays[open_loop.SMALL_BYTES].percentile_s(99) < 0.004


def test_with_ebpf_a_team_that_stops_does_not_delay_a_service():
    service = team("service", 1, Level.L1)
    requests = open_loop.Demand(direction=TX, rate_bps=M // 5, sizes={open_loop.SMALL_BYTES: 1})
    with (
        node("ebpf", LARGE | SMALL | service) as (rig, _),
        open_loop.serving(requests, [rig.pod("service0")], rig.wire, seed=0, seconds=10, warm_up_s=6) as load,
        jobs(rig, LARGE, TX),
    ):
        with jobs(rig, SMALL, TX):
            pause(6)
        pause(4)
        assert load.result().delays[open_loop.SMALL_BYTES].percentile_s(90) < 0.005


@on_both
def test_a_stream_keeps_its_rate_beside_a_large_team_that_begins_with_a_burst(backend):
    requests = open_loop.Demand(direction=RX, rate_bps=M // 5, sizes={open_loop.SMALL_BYTES: 1})
    stream = Datagrams(rate_bps=TOTAL_BPS // 3, segments=1)
    with (
        node(backend, LARGE | SMALL | team("service", 1, Level.L1)) as (rig, _),
        meter(rig, RX, udp=frozenset(SMALL)) as counting,
        Traffic(rig) as traffic,
        open_loop.serving(requests, [rig.pod("service0")], rig.wire, seed=0, seconds=30),
    ):
        pause(3)
        traffic.udp("small0", stream, towards_pod=True).start()
        pause(3)
        with jobs(rig, LARGE, RX):
            pause(1)
        pause(2)
        with jobs(rig, LARGE, RX):
            pause(8)
            expected = {"small0": about(stream.rate_bps, 0.02), (*LARGE, *SMALL): at_least(0.88 * TOTAL_BPS)}
            for _ in range(3):
                assert_after(0, counting, expected)


def test_receive_windows_follow_the_weights_so_that_little_waits_on_the_node():

    def backlog_bytes():
        pause(0.1)
        qdiscs = json.loads(rig.node.run(["tc", "-s", "-json", "qdisc", "show", "dev", "netqos-ifb"]).stdout)
        return next(qdisc["backlog"] for qdisc in qdiscs if qdisc.get("root"))

    with node("tc", LARGE | SMALL, total_bps=G) as (rig, _), meter(rig, RX) as counting:
        pause(2)  # the window programs must see the handshakes
        with jobs(rig, LARGE | SMALL, RX):
            assert_after(5, counting, halves(G))
            assert statistics.median(backlog_bytes() for _ in range(20)) < 1_350_000


@on_both
def test_explain_names_the_part_and_a_killed_agent_leaves_no_ceiling(backend):
    with node(backend, LARGE | SMALL) as (rig, daemon), meter(rig, TX) as counting, jobs(rig, LARGE, TX):
        with jobs(rig, SMALL, TX):
            assert_after(4, counting, halves())
            explained = " ".join(rig.node.run(netqosctl(daemon, ["explain", "large/large1"])).stdout.split())
            assert re.search(
                r"held back by its namespace's part of L2, which is \S+ now, while small uses", explained
            )
            for command in (["status"], ["top", "--count", "1"]):
                assert "shared by namespace" in rig.node.run(netqosctl(daemon, command)).stdout
            limit = daemon.client.get("/v1/explain/large1")["pod"]["limits"]["egress"]
            assert (limit["held_by"], limit["part_bps"]) == ("level", pytest.approx(TOTAL_BPS / 2, rel=0.15))
            assert not daemon.client.get("/v1/explain/small0")["pod"]["limits"]["egress"]["part_bps"]

            daemon.stop()
            assert_after(1, counting, BY_POD)
            daemon.start()
            assert_after(4, counting, halves())
            daemon.kill()
            assert_after(1, counting, halves())

        assert_after(0.5, counting, {tuple(LARGE): at_least(0.93 * TOTAL_BPS)})
