from dataclasses import replace

import pytest

from bench.harness.options import Options
from bench.scenarios import drawing
from bench.scenarios.cases import Case, figures
from bench.scenarios.judging import Check, Run, Violation, column, judge
from bench.scenarios.model import HOST, Phase, Scenario, Service, Transfer
from bench.scenarios.shares import fair_shares
from netqos.model.levels import Direction, Level
from netqos.rig.analysis import Series
from netqos.rig.probes import Delays
from netqos.rig.stalls import Stall
from testbed.namespaces.rack_lines import RACK

M = 1_000_000
TX, RX = Direction.TX, Direction.RX
WEB = Service(name="web", request_bytes=100, response_bytes=1000, gap_s=0.01)
WINDOWS = {Phase.BEFORE: (1, 4), Phase.DURING: (6, 9), Phase.AFTER: (11, 14)}


def up(name, **more):
    return Transfer(name=name, direction=TX, **more)


def down(name, **more):
    return Transfer(name=name, direction=RX, **more)


def shares(*transfers, shared_limit_bps=None, **more):
    scenario = Scenario(
        total_bps=100 * M, shared_limit_bps=shared_limit_bps, services=(WEB,), steady=transfers
    )
    shares_bps = fair_shares(scenario, Phase.BEFORE, transfers[0].direction, **more)
    return [round(shares_bps[transfer.name] / M, 3) for transfer in transfers]


@pytest.mark.parametrize(
    ("transfers", "expected"),
    [
        ([up("a", level=Level.L2)], [100]),
        ([up("a"), up("b", level=Level.L2)], [70, 30]),
        ([up("a", level=Level.L0, limit_bps=10 * M), up("b"), up("c", level=Level.L2)], [10, 60, 30]),
        ([up("a", level=Level.L0), up("b"), up("c", level=Level.L2)], [40, 30, 30]),
        ([up("a", level=Level.L0), up("b")], [70, 30]),
        ([up("a", flows=16), up("b", limit_bps=10 * M), up("c", limit_bps=50 * M)], [45, 10, 45]),
        ([down(HOST), down("a")], [80, 20]),
        ([up("a"), down("b")], [100, 0]),
    ],
)
def test_levels_borrow_in_order_and_their_pods_share_equally(transfers, expected):
    assert shares(*transfers) == expected


def test_a_shared_limit_bounds_its_pods_together_and_gives_them_no_common_weight():
    team = [up(name, is_under_shared_limit=True) for name in "ab"]
    assert shares(*team, up("c"), shared_limit_bps=30 * M) == [15, 15, 70]
    assert shares(*team, up("c"), up("d"), shared_limit_bps=60 * M) == [25] * 4
    assert shares(replace(team[0], limit_bps=5 * M), team[1], shared_limit_bps=30 * M) == [5, 25]


def test_light_traffic_counts_in_its_level():
    assert shares(up("a"), up("b", level=Level.L2), light_bps={"web": 6 * M}) == [64, 30]


def test_headroom_takes_only_lent_bandwidth():
    assert shares(down("a"), down("b", level=Level.L2), capacity_bps=80 * M) == [50, 30]
    assert shares(*(down(level.name, level=level) for level in Level), capacity_bps=80 * M) == [40, 30, 30]


def test_a_seed_determines_its_scenario():
    assert drawing.draw(7) == drawing.draw(7) != drawing.draw(8)


@pytest.mark.parametrize("max_total_bps", [200 * M, 1000 * M])
def test_drawn_scenarios_stay_within_the_promises(max_total_bps):
    for scenario in (drawing.draw(seed, max_total_bps=max_total_bps) for seed in range(100)):
        total_bps = scenario.total_bps
        assert 100 * M <= total_bps <= (drawing.MAX_DELAYED_BPS if scenario.round_trip_ms else max_total_bps)
        assert 0 < sum(service.peak_bps for service in scenario.services) <= 0.07 * total_bps
        assert sum(job.flows for job in scenario.transfers if job.congestion == "bbr") <= total_bps / M
        shared_levels = {job.level for job in scenario.transfers if job.is_under_shared_limit}
        assert len(shared_levels) == bool(scenario.shared_limit_bps)
        assert scenario.temporary


def measured(scenario, *, mbps=None, delay_ms=None, **more):
    """Build a run with phases of 5 s. Rates are the fair shares and delays 1 ms, unless given by phase."""
    counts = {}
    for direction in Direction:
        for phase in Phase:
            for name, bps in fair_shares(scenario, phase, direction).items():
                given = (mbps or {}).get(phase, {}).get(column(name, direction), bps / M)
                totals = counts.setdefault(column(name, direction), [0])
                totals.append(totals[-1] + 5 * given * M / 8)
    sent_at_s = tuple(index / 20 for index in range(300))
    seconds = tuple((delay_ms or {}).get(list(Phase)[int(at_s // 5)], 1) / 1000 for at_s in sent_at_s)
    return Run(
        windows=WINDOWS,
        series=Series(at_s=(0, 5, 10, 15), counts=counts),
        delays={"web": Delays(seconds=seconds, sent_at_s=sent_at_s)},
        **{"warnings": {}, **more},
    )


def violations(kind=up, *, tolerance=0.1, unshaped_ms=None, **shaped):
    scenario = Scenario(total_bps=100 * M, services=(WEB,), steady=(kind("a"),), temporary=(kind("b"),))
    judged_violations = judge(
        scenario,
        shaped=measured(scenario, **shaped),
        unshaped=measured(scenario, delay_ms=unshaped_ms),
        tolerance=tolerance,
    )
    return [(violation.check, violation.subject, violation.is_stalled) for violation in judged_violations]


UNFAIR = {Phase.DURING: {"a egress": 60, "b egress": 40}}


def test_shares_are_judged_by_the_tolerance():
    assert violations() == violations(mbps=UNFAIR, tolerance=0.25) == []
    assert violations(mbps=UNFAIR) == [(Check.SHARE, f"{name} egress, during", False) for name in "ab"]


def test_only_ingress_may_leave_headroom():
    assert violations(down, mbps={Phase.DURING: {"a ingress": 40, "b ingress": 40}}) == []
    assert violations(down, mbps={Phase.DURING: {"a ingress": 37, "b ingress": 37}}) == [
        (Check.USE, "ingress, during", False)
    ]
    assert violations(mbps={Phase.DURING: {"a egress": 46, "b egress": 46}}) == [
        (Check.USE, "egress, during", False)
    ]


def test_a_delay_is_compared_with_the_same_load_without_netqos():
    slow = {Phase.DURING: 24}
    assert violations(delay_ms=slow, unshaped_ms={Phase.DURING: 23}) == []
    assert violations(delay_ms=slow, unshaped_ms={Phase.DURING: 21}) == [(Check.DELAY, "web, during", False)]


def test_rates_and_delays_must_recover():
    reported = violations(
        down, mbps={Phase.AFTER: {"a ingress": 86}}, delay_ms={Phase.AFTER: 4}, unshaped_ms={Phase.BEFORE: 20}
    )
    assert reported == [(Check.RECOVERY, "a ingress", False), (Check.RECOVERY, "web", False)]


@pytest.mark.parametrize(("stall_end_s", "is_stalled"), [(6.1, False), (8.1, True)])
def test_a_stall_excuses_a_violation_unless_the_rest_of_the_window_shows_it_too(stall_end_s, is_stalled):
    reported = violations(
        mbps=UNFAIR, delay_ms={Phase.DURING: 9}, stalls=[Stall(start_s=6, end_s=stall_end_s)]
    )
    assert [violation[2] for violation in reported] == [is_stalled] * 3


def test_a_warning_is_a_fault():
    assert violations(warnings={"guarantee-missed L1": "a message"}) == [
        (Check.WARNING, "guarantee-missed L1", False)
    ]


def test_a_cut_of_the_total_is_a_fault():
    assert violations(cuts_bps={Direction.TX: 93 * M}) == [(Check.TOTAL, "egress", False)]


def test_figures_name_the_seeds():
    fault = Violation(check=Check.SHARE, subject="a", detail="")
    results = {
        Case("tc", 1): [fault, fault],
        Case("tc", 2): [replace(fault, is_stalled=True)],
        Case("tc", 3): [],
    }
    share, *others = figures(results)
    assert (share.value, share.unit, share.note) == (1, "of 3", "seeds 01; stalled 02")
    assert all(figure.is_met for figure in others)


@pytest.mark.parametrize(("pattern", "seeds"), [("tc 01", [1]), ("tc [1-2]?", range(10, 30))])
def test_a_pattern_selects_a_seed_or_a_range(pattern, seeds):
    chosen = Options(cases=(pattern,)).chosen(Case("tc", seed) for seed in range(60))
    assert [case.seed for case in chosen] == list(seeds)


@pytest.mark.parametrize("seed", range(28))
def test_a_busy_service_stays_below_half_of_its_equal_share(seed):
    scenario = drawing.draw_on_line(seed, RACK)
    (service,) = scenario.services
    direction = service.demand.direction
    doubled_bps = {service.name: 2 * service.demand.rate_bps}
    assert (
        fair_shares(scenario, Phase.DURING, direction, light_bps=doubled_bps).items() >= doubled_bps.items()
    )
    assert direction in {transfer.direction for transfer in scenario.transfers}


@pytest.mark.parametrize(("slowest_ms", "checks"), [(5.9, []), (6.1, [Check.DELAY])])
def test_a_busy_services_p99_may_be_5_ms_above_the_stock_nodes(slowest_ms, checks):
    def run_with(tail_ms):
        delays = Delays(seconds=(0.001,) * 98 + (tail_ms / 1000,) * 2, sent_at_s=(1.5,) * 100)
        return Run(windows={Phase.DURING: (1, 2)}, series=None, delays={"busy": delays}, warnings={})

    scenario = replace(drawing.draw_on_line(0, RACK), temporary=())
    violations = judge(scenario, shaped=run_with(slowest_ms), unshaped=run_with(1), tolerance=0.25)
    assert [violation.check for violation in violations] == checks
