"""Predictions for scenarios whose outcome follows from the allocation algorithm."""

from __future__ import annotations

import pytest

from netqos.model.levels import Direction, Level, PerLevel
from netqos.simulation.predict import Phase, Prediction, predict
from netqos.simulation.scenario import read_scenario

M = 1_000_000
HEAD = """
node: {bandwidth: {tx: 1G, rx: 600M}}
policy:
  enable: true
  levels: {l1: {txMin: 30%, txMax: 80%, rxMin: 25%}, l2: {txMin: 20%, rxMin: 15%}}
workloads:
"""


def one(text: str, *, head: str = HEAD) -> Prediction:
    (prediction,) = predict(read_scenario(head + text, "s.yaml"))
    return prediction


def mbit(values: PerLevel[int]) -> list[float]:
    return [value / M for value in values]


def last(prediction: Prediction) -> Phase:
    return prediction.phases[-1]


def test_greedy_levels_get_their_guarantees_in_each_direction() -> None:
    text = "".join(
        f"  - {{name: {name}, level: {name}, egress: [greedy], ingress: [tcp]}}\n"
        for name in ("l0", "l1", "l2")
    )
    tx, rx = predict(read_scenario(HEAD + text, "s.yaml"))
    assert (tx.direction, rx.direction) == (Direction.TX, Direction.RX)
    assert mbit(last(tx).levels_bps) == pytest.approx([500, 300, 200], rel=0.01)
    assert mbit(last(rx).levels_bps) == pytest.approx([360, 150, 90], rel=0.02)
    assert last(tx).ceilings_bps == PerLevel(500 * M, 800 * M, 1000 * M)
    assert last(tx).contention
    assert last(tx).reasons[1] == (
        "L0 may use 500M, its guarantee: L1 keeps its guarantee of 300M and L2 keeps its guarantee of 200M"
    )


def test_phases_follow_the_demand() -> None:
    prediction = one(
        "  - {name: web, level: l0, egress: [udp 300M from=2s until=4s]}\n"
        "  - {name: api, level: l1, limits: {egress: 100M}, egress: [greedy]}\n"
        "  - {name: batch, level: l2, count: 3, egress: [greedy]}\n"
    )
    assert [(phase.start_s, phase.end_s) for phase in prediction.phases] == [(0, 2), (2, 4), (4, 7)]
    assert [mbit(phase.levels_bps) for phase in prediction.phases] == [
        pytest.approx([0, 100, 900], abs=10),
        pytest.approx([300, 100, 600], abs=10),
        pytest.approx([0, 100, 900], abs=10),
    ]
    assert prediction.phases[1].workloads_bps["batch-2"] == pytest.approx(200 * M, rel=0.01)
    assert prediction.moments[-1].at_s == 7.0


def test_excess_udp_is_dropped() -> None:
    prediction = one(
        "  - {name: flood, level: l2, egress: [udp 1500M]}\n  - {name: web, level: l0, egress: [tcp 200M]}\n"
    )
    assert mbit(last(prediction).levels_bps) == pytest.approx([200, 0, 800], rel=0.01)
    assert last(prediction).lost_bps["flood"] == pytest.approx(700 * M, rel=0.02)


def test_a_ceiling_leaves_the_rest_unused() -> None:
    prediction = one("  - {name: api, level: l1, egress: [greedy]}\n")
    assert mbit(last(prediction).levels_bps) == pytest.approx([0, 800, 0], rel=0.01)
    assert not last(prediction).contention


def test_host_traffic_reduces_the_pods_capacity() -> None:
    text = "  - {name: web, level: l0, ingress: [greedy]}\n  - {name: batch, level: l2, ingress: [greedy]}\n"
    prediction = one(text + "beside: {rx: 100M}\n")
    assert sum(last(prediction).levels_bps) / M == pytest.approx(500, abs=600 / 64)
    assert last(prediction).levels_bps.l2 / M == pytest.approx(90, rel=0.05)
    assert any("of 600M available" in reason for reason in last(prediction).reasons)


def test_a_level_without_amounts_gets_the_default_guarantee() -> None:
    head = """
node: {bandwidth: {tx: 1G}}
policy:
  networkQOSStrategy: {enable: true}
workloads:
"""
    prediction = one("  - {name: web, level: l0, egress: [greedy]}\n", head=head)
    assert prediction.bands[Level.L1].guarantee_bps == 300 * M


def test_equal_scenarios_give_equal_predictions() -> None:
    text = "  - {name: web, level: l0, egress: [tcp flows=9 rtt=30ms]}\n  - {name: b, level: l2, egress: [tcp]}\n"
    assert one(text) == one(text)


def test_progress_is_reported_for_each_direction_in_turn() -> None:
    text = "  - {name: web, level: l0, egress: [greedy], ingress: [greedy]}\nlength: 1s\n"
    progress: list[tuple[Direction, float]] = []
    predict(read_scenario(HEAD + text, "s.yaml"), lambda *now: progress.append(now))
    for direction in Direction:
        times = [at_s for reported_direction, at_s in progress if reported_direction is direction]
        assert times == sorted(times)
        assert times[0] <= 0.1
        assert times[-1] == pytest.approx(1.0)
    assert [reported_direction for reported_direction, _ in progress] == sorted(
        (reported_direction for reported_direction, _ in progress), key=[*Direction].index
    )


def test_a_length_between_steps_terminates() -> None:
    text = """
node: {bandwidth: {tx: 1G}}
policy: {enable: true}
length: 1.001s
workloads: [{name: a, egress: [greedy]}]
"""
    (prediction,) = predict(read_scenario(text, "odd.yaml"))
    assert prediction.phases[-1].end_s == 1.001


def test_a_periodic_demand_is_averaged_over_its_period() -> None:
    prediction = last(one("  - {name: a, egress: [udp 50M every=4s on=1s]}\n"))
    assert mbit(prediction.levels_bps) == pytest.approx([0, 12.5, 0], rel=0.02)


def test_the_configured_ceilings_apply_before_the_first_decision() -> None:
    prediction = last(one("  - {name: a, egress: [greedy]}\nloop: {interval: 10s}\n"))
    assert mbit(prediction.ceilings_bps) == [1000, 800, 1000]
