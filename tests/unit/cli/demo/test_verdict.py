from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import pytest

from netqos.cli.demo.report import conclusion
from netqos.cli.demo.verdict import STALLED, as_json, judge, settle_bin_s
from netqos.model.levels import Direction, Level
from netqos.rig.analysis import Series
from netqos.rig.stalls import Stall
from tests.unit.cli.demo.demodata import RX, SCENARIO, TX, M, record, stalled


def broken(scale: dict[tuple[int, Level], float], direction: Direction) -> list[tuple[int, str, str]]:
    verdict = judge(SCENARIO, record(scale=scale, direction=direction))
    return [
        (number, level.name, result.broken)
        for number, phase in enumerate(verdict.phases)
        for level, result in phase.sides[direction].levels.items()
        if result.broken
    ]


def test_exact_shares_pass() -> None:
    verdict = judge(SCENARIO, record())
    assert verdict.passed
    for direction in (TX, RX):
        assert [phase.sides[direction].settled_after_s for phase in verdict.phases] == [0.0] * 5


@pytest.mark.parametrize(
    ("scale", "found"),
    [
        ({(1, Level.L1): 0.96}, []),
        ({(1, Level.L1): 0.94}, [(1, "L1", "it got under 95% of its share")]),
        ({(2, Level.L1): 0.94}, [(2, "L1", "its worst second is under 95% of its guarantee")]),
        ({(2, Level.L1): 1.5}, []),  # more than the share is fine below the ceiling
        ({(1, Level.L1): 1.03}, [(1, "L1", "its best second is over 102% of its ceiling")]),
        ({(4, Level.L2): 1.2}, [(4, "L2", "its best second is over 102% of its ceiling")]),
    ],
)
def test_a_rate_under_its_guarantee_or_share_or_over_its_ceiling_fails(
    scale: dict[tuple[int, Level], float], found: list[tuple[int, str, str]]
) -> None:
    assert broken(scale, TX) == found


def test_each_direction_is_checked_separately() -> None:
    message = [
        (0, "L2", "it got under 95% of its share"),
        (1, "L2", "its worst second is under 95% of its guarantee"),
    ]
    scale = {(0, Level.L2): 0.9, (1, Level.L2): 0.9, (4, Level.L1): 1.1}
    assert broken(scale, RX) == message
    verdict = judge(SCENARIO, record(scale=scale, direction=RX))
    assert [phase.broken for phase in verdict.phases] == [((RX, Level.L2),), ((RX, Level.L2),), (), (), ()]


def test_a_dip_in_borrowed_bandwidth_passes() -> None:
    recording = record()
    start_s = recording.spans[0].start_s
    lost = [max(0.0, min(1.0, at - start_s - 1.5) * 40 * M / 8) for at in recording.series.at_s]
    counts = dict(recording.series.counts)
    counts["batch tx"] = tuple(count - less for count, less in zip(counts["batch tx"], lost, strict=True))
    dipped = replace(recording, series=Series(at_s=recording.series.at_s, counts=counts))
    result = judge(SCENARIO, dipped).phases[0].sides[TX].levels[Level.L2]
    assert round(result.measured.worst_bps / M) == 960
    assert result.broken == ""


def reasons(recording):
    phase = judge(SCENARIO, recording).phases[2]
    return {phase.sides[direction].levels[level].broken for direction, level in phase.broken}


def test_a_miss_during_a_stall_is_reported_as_the_stall() -> None:
    recording = stalled(record(scale={(2, Level.L1): 0.5}), 1.5)
    assert reasons(recording) == {STALLED}
    shown = " ".join(conclusion(judge(SCENARIO, recording)).split())
    assert "because the machine stalled" in shown
    assert ("Not every guarantee" in shown, " no " in shown.replace("is no failure", "")) == (False, False)


def test_a_stall_excuses_neither_other_seconds_nor_a_mean_over_the_ceiling() -> None:
    missed = record(scale={(2, Level.L1): 0.5})
    for at_s in (-0.3, 2.3):
        assert reasons(stalled(missed, at_s)) == {"its worst second is under 95% of its guarantee"}
    over = stalled(record(scale={(2, Level.L1): 3}), 1.5)
    assert reasons(over) == {"its best second is over 102% of its ceiling"}
    assert judge(SCENARIO, stalled(record(), 1.5)).passed


def test_brief_stalls_in_every_second_excuse_only_a_small_miss() -> None:
    stalls = tuple(Stall(start_s=1005 + step / 4, end_s=1005.012 + step / 4) for step in range(10))
    seen_by_four_witnesses = stalls * 4
    small = replace(record(scale={(2, Level.L1): 0.9}), stalls=seen_by_four_witnesses)
    large = replace(record(scale={(2, Level.L1): 0.5}), stalls=seen_by_four_witnesses)
    assert reasons(small) == {STALLED}
    assert reasons(large) == {"its worst second is under 95% of its guarantee"}


@pytest.mark.parametrize(("at_s", "reason"), [(-0.4, STALLED), (-0.1, "it got under 95% of its share")])
def test_a_missed_share_counts_if_half_of_the_seconds_had_no_stall(at_s, reason) -> None:
    recording = stalled(record(scale={(1, Level.L1): 0.9}), at_s)
    assert judge(SCENARIO, recording).phases[1].sides[TX].levels[Level.L1].broken == reason


@pytest.mark.parametrize("read_s", [0, 1.3])
def test_a_phase_without_a_second_of_readings_is_a_stall(read_s) -> None:
    recording = stalled(record(), read_s, seconds=3)
    recording = replace(recording, series=recording.series.between(0, recording.spans[2].start_s + read_s))
    assert reasons(recording) == {STALLED}


def test_a_level_that_stays_off_its_share_never_settles() -> None:
    verdict = judge(SCENARIO, record(scale={(2, Level.L0): 1.2}))
    assert [phase.sides[TX].settled_after_s for phase in verdict.phases] == [0.0, 0.0, None, 0.0, 0.0]


def got(guaranteed: int, share: int, ceiling: int) -> dict[str, object]:
    """Build the JSON of a level that got exactly its share; the arguments are in Mbit/s."""
    return {
        "guaranteed_bps": guaranteed * M,
        "share_bps": share * M,
        "ceiling_bps": ceiling * M,
        "mean_bps": share * M,
        "worst_second_bps": share * M,
        "best_second_bps": share * M,
        "broken": None,
    }


def test_the_json_has_every_figure() -> None:
    document: dict[str, Any] = json.loads(json.dumps(as_json(judge(SCENARIO, record())), allow_nan=False))
    assert document["kept"] is True
    assert document["directions"]["tx"]["levels"]["L1"] == {"guarantee_bps": 300 * M, "ceiling_bps": 800 * M}
    assert document["directions"]["rx"]["total_bps"] == 600 * M
    phase = document["phases"][1]
    directions = phase.pop("directions")
    assert phase == {
        "title": "L1 joins",
        "start_s": 2.5,
        "end_s": 5.0,
        "kept": True,
        "repeats": 0,
        "request_ms": {"count": 250, "lost": 0, "p50": 0.1, "p99": 0.1},
    }
    assert directions["tx"] == {
        "settled_after_s": 0.0,
        "levels": {"L1": got(300, 800, 800), "L2": got(200, 200, 1000)},
    }
    assert directions["rx"] == {
        "settled_after_s": 0.0,
        "levels": {"L1": got(60, 480, 600), "L2": got(120, 120, 330)},
    }
    assert document["phases"][4]["request_ms"] == {"count": 249, "lost": 1, "p50": 0.1, "p99": 0.1}


def test_small_rates_use_wider_bins() -> None:
    assert [settle_bin_s(rate * M) for rate in (600, 50, 20, 1)] == [0.1, 0.1, 0.2, 0.5]
