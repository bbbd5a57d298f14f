"""Replays reproduce the recorded decisions, and show what a different policy would have decided."""

from __future__ import annotations

from dataclasses import replace

import hypothesis
import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos.engine.control.rounds import Taken
from netqos.engine.control.state import LoopPolicy
from netqos.errors import Rejected
from netqos.model.desired import Band
from netqos.model.ids import IfName
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.traffic import Unit
from netqos.recording.format import Gap, Policies, RecordedRound, header_line
from netqos.recording.replay import Replay, policies_under
from netqos.settings.loader import parse_documents
from netqos.settings.values import Settings
from tests.unit.engine.control.policies import LENDING, UNIT, M
from tests.unit.engine.control.rounds import HEAD, busy_course, courses, read, written


def replayed(lines: list[str], change: object = None) -> Replay:
    replay = Replay(change)  # type: ignore[arg-type]
    for entry in read(lines):
        replay.take(entry)
    return replay


@hypothesis.settings(max_examples=40)
@given(courses(), st.integers(0, 9))
def test_the_recorded_policies_reproduce_the_decisions(course: list[Taken], missed: int) -> None:
    skips = (missed,) if 0 < missed < len(course) else ()
    comparison = replayed(written(course, skips=skips), dict).comparison
    assert (comparison.unequal, comparison.unequal_count) == ([], 0)
    assert comparison.decisions == sum(
        len(taken.decisions) for index, taken in enumerate(course) if index not in skips
    )
    assert comparison.rounds == len(course) - len(skips)
    assert (comparison.differing, comparison.differences) == (0, [])
    assert comparison.other == comparison.recorded


def test_a_difference_is_timed_by_its_own_header() -> None:
    """One file holds two recordings of a node, which rebooted between them."""
    lines = written(busy_course())
    later = [header_line(replace(HEAD, at_s=HEAD.at_s - 900, unix_s=HEAD.unix_s + 100)), *lines[1:]]
    comparisons = [
        replayed(recording, more_for_l2).comparison for recording in (lines, later, [*lines, *later])
    ]
    earlier, other, both = (
        {round(difference.unix_s, 3) for difference in every.differences} for every in comparisons
    )
    assert {round(unix_s + 1000, 3) for unix_s in earlier} == other
    assert both <= earlier | other
    assert both & earlier
    assert both & other


def test_an_impossible_timestamp_is_rejected() -> None:
    entries = [
        replace(
            entry,
            samples=tuple(replace(sample, taken_at_s=sample.taken_at_s + 1e15) for sample in entry.samples),
        )
        if isinstance(entry, RecordedRound)
        else entry
        for entry in read(written(busy_course()))
    ]
    replay = Replay(more_for_l2)
    with pytest.raises(Rejected, match="cannot have produced"):
        list(map(replay.take, entries))


def test_an_edited_decision_is_detected() -> None:
    entries = read(written(busy_course()))
    replay = Replay()
    for index, entry in enumerate(entries):
        if index == 31:
            assert isinstance(entry, RecordedRound)
            (decision,) = entry.decisions
            other = replace(decision, contention=not decision.contention)
            replay.take(replace(entry, decisions=(other,)))
        else:
            replay.take(entry)
    (unequal,) = replay.comparison.unequal
    assert unequal.recorded is not None
    assert unequal.again is not None
    assert (unequal.recorded.contention, unequal.again.contention) == (False, True)


def more_for_l2(recorded: Policies) -> Policies:
    bands = PerLevel(
        Band(guarantee_bps=300 * M, ceiling_bps=1000 * M),
        Band(guarantee_bps=300 * M, ceiling_bps=800 * M),
        Band(guarantee_bps=400 * M, ceiling_bps=1000 * M),
    )
    return {unit: replace(policy, bands=bands) for unit, policy in recorded.items()}


def test_a_different_policy_gives_statistics_and_the_first_difference() -> None:
    comparison = replayed(written(busy_course()), more_for_l2).comparison
    recorded, other = comparison.recorded[UNIT], comparison.other[UNIT]
    assert (recorded.decisions, other.decisions) == (100, 100)
    assert (recorded.lowest_bps, other.lowest_bps) == (
        [800 * M, 800 * M, 1000 * M],
        [600 * M, 800 * M, 1000 * M],
    )
    assert recorded.contention_s == other.contention_s
    assert recorded.contention_s == pytest.approx(3.0, abs=0.1)
    assert recorded.mean_bps(Level.L0) == pytest.approx(920 * M, rel=0.02)
    assert other.mean_bps(Level.L0) == pytest.approx(840 * M, rel=0.02)
    assert (recorded.changes, other.changes) == ([3, 0, 0], [3, 0, 0])
    first, *_ = comparison.differences
    assert (first.baseline.decision.ceilings_bps.l0, first.other.decision.ceilings_bps.l0) == (
        800 * M,
        600 * M,
    )
    assert comparison.differing == 37


def test_a_gap_is_reported_and_the_comparison_continues() -> None:
    comparison = replayed(written(busy_course(), skips=range(30, 40)), more_for_l2).comparison
    assert comparison.gaps == [Gap(why="the reader was too slow for 10 rounds", rounds=10)]
    assert comparison.unequal_count == 0
    assert comparison.other[UNIT].lowest_bps[0] == 600 * M
    assert comparison.other[UNIT].seconds == comparison.recorded[UNIT].seconds


def test_impossible_values_are_rejected_with_their_line() -> None:
    lines = written(busy_course())
    lines[1] = lines[1].replace("1000000000", "0", 1)
    with pytest.raises(Rejected) as caught:
        replayed(lines)
    assert (caught.value.subject, "cannot have produced" in caught.value.message) == (
        "line 4",
        True,
    )


# ------------------------------------------------------------------ policies from files


def settings(text: str) -> Settings:
    return parse_documents([("other.yaml", text)])


RX, UP1 = Unit(Direction.RX, IfName("netqos-ifb")), Unit(Direction.TX, IfName("up1"))
OTHER = """
policy:
  enable: true
  levels: {l1: {txMin: 100M, rxMin: 50M}, l2: {txMin: 200M, txMax: 600M}}
loop: {enter: 80%, enterBacklogged: 75%, leave: 70%, hold: 2s}
"""


def guarantees(policy: LoopPolicy) -> list[int]:
    return [band.guarantee_bps // M for band in policy.bands]


def test_a_policy_file_applies_under_the_recorded_totals() -> None:
    recorded = {UNIT: LENDING, RX: replace(LENDING, total_bps=600 * M)}
    policies = policies_under(settings(OTHER), recorded)
    assert {unit: (policy.total_bps // M, guarantees(policy)) for unit, policy in policies.items()} == {
        UNIT: (1000, [700, 100, 200]),
        RX: (600, [370, 50, 180]),
    }
    assert policies[UNIT].bands.l2.ceiling_bps == 600 * M
    assert (
        policies[UNIT].enter,
        policies[UNIT].enter_backlogged,
        policies[UNIT].leave,
        policies[UNIT].hold_s,
    ) == (
        0.8,
        0.75,
        0.7,
        2.0,
    )
    assert (policies[UNIT].lends, policies[UNIT].headroom) == (True, 0.0)


def test_a_files_total_is_split_among_uplinks_as_recorded() -> None:
    recorded = {UNIT: replace(LENDING, total_bps=300 * M), UP1: replace(LENDING, total_bps=100 * M)}
    policies = policies_under(settings(OTHER + "node: {bandwidth: {tx: 800M}}"), recorded)
    assert [policy.total_bps // M for policy in policies.values()] == [600, 200]
    assert [guarantees(policy) for policy in policies.values()] == [[375, 75, 150], [125, 25, 50]]


def test_a_shared_total_is_the_node_total() -> None:
    shared = replace(LENDING, is_shared=True, most_bps=700 * M)
    recorded = {UNIT: shared, UP1: replace(shared, most_bps=None)}
    policies = policies_under(settings(OTHER + "node: {bandwidth: {tx: 2G}}"), recorded)
    assert [(policy.total_bps, policy.is_shared, policy.most_bps) for policy in policies.values()] == [
        (2000 * M, True, 1400 * M),
        (2000 * M, True, None),
    ]


def test_an_invalid_policy_is_rejected_with_all_problems() -> None:
    text = "policy: {enable: true, levels: {l1: {txMin: 900M}, l2: {txMin: 200M, rxMin: 700M}}}"
    with pytest.raises(Rejected) as caught:
        policies_under(settings(text), {UNIT: LENDING, RX: replace(LENDING, total_bps=600 * M)})
    assert any("tx L1" in problem for problem in caught.value.problems)
    assert any(
        "rx L2" in problem and "under the total of 600M" in problem for problem in caught.value.problems
    )


def test_a_disabled_policy_is_rejected() -> None:
    with pytest.raises(Rejected, match="network QoS is off"):
        policies_under(settings("policy: {enable: false}"), {UNIT: LENDING})


def test_reattaching_does_not_count_as_a_change() -> None:
    quiet = written(busy_course()[:10])
    tally = replayed([*quiet, *quiet]).comparison.recorded[UNIT]
    assert (tally.writes, tally.changes) == (0, [0, 0, 0])
