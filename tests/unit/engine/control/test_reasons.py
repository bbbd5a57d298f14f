"""The reasons of a decision reproduce its allocation, and their texts show the right figures."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos.engine.control.allocate import l0_floor_bps
from netqos.engine.control.reason_text import (
    describe_contention,
    describe_decision,
    describe_level,
    describe_onset,
    describe_room,
    format_rate,
    is_contention,
)
from netqos.engine.control.reasons import (
    Cause,
    DecisionContext,
    Reasons,
    Term,
    derive_reasons,
)
from netqos.engine.control.state import LoopPolicy
from netqos.model.desired import Band
from netqos.model.levels import Level, PerLevel
from tests.property import strategies
from tests.unit.engine.control.policies import LENDING, POLICING, M, Rates
from tests.unit.engine.control.synthetic_traffic import Unit


def by_terms(reasons: Reasons, policy: LoopPolicy) -> list[int]:
    """Recompute each level's allocation from the reported term and figures."""
    given = []
    for level in Level:
        reason, band = reasons.levels[level], policy.bands[level]
        given.append(
            {
                Term.OWN_CEILING: band.ceiling_bps,
                Term.ROOM: band.ceiling_bps,
                Term.PART: band.ceiling_bps,
                Term.GUARANTEE: band.guarantee_bps,
                Term.FLOOR: l0_floor_bps(band),
                Term.LEFT: policy.total_bps - sum(reason.kept_bps),
            }[reason.term]
        )
    return given


@given(st.data())
def test_the_terms_reproduce_the_allocation(data: st.DataObject) -> None:
    total_bps = data.draw(strategies.totals())
    lends = data.draw(st.booleans())
    bands = data.draw(strategies.bands(total_bps))
    if data.draw(st.booleans()):
        rest_bps = total_bps - bands.l1.guarantee_bps - bands.l2.guarantee_bps
        bands = replace(bands, l0=Band(guarantee_bps=rest_bps, ceiling_bps=total_bps))
    policy = LoopPolicy(
        total_bps=total_bps,
        bands=bands,
        lends=lends,
        headroom=0.0 if lends else data.draw(strategies.headrooms()),
    )
    unit = Unit(policy)
    for _ in range(data.draw(st.integers(1, 8))):
        greedy = data.draw(strategies.rates(total_bps))
        rates = data.draw(st.sampled_from((greedy, PerLevel(total_bps, greedy.l1, greedy.l2 // 4))))
        ground = unit.tick(tuple(rate / M for rate in rates), waits=data.draw(st.booleans()))  # type: ignore[arg-type]
        reasons, state = derive_reasons(ground), ground.state
        assert state.policy is not None
        assert state.wanted_bps is not None
        assert by_terms(reasons, state.policy) == list(state.wanted_bps)
        assert [level.ceiling_bps for level in reasons.levels] == list(ground.decision.ceilings_bps)
        assert is_contention(reasons) is ground.decision.contention
        assert (reasons.contention.onset is not None) is ground.decision.contention
        assert describe_decision(reasons).isprintable()


@pytest.mark.parametrize(
    ("rates", "waits", "text"),
    [
        ((0, 0, 1000), True, "L0 may use 800M: L1 uses nothing and L2 keeps its guarantee of 200M"),
        (
            (500, 300, 200),
            True,
            "L0 may use 500M, its guarantee: L1 keeps its guarantee of 300M and L2 keeps its guarantee of 200M",
        ),
        ((850, 100, 50), True, "L0 may use 850M: L1 gets 100M and L2 gets 50M"),
        ((990, 0, 0), False, "L0 may use 1G, its own ceiling"),
    ],
)
def test_the_text_names_the_term_that_limits_l0(rates: Rates, waits: bool, text: str) -> None:
    reasons = Unit(LENDING).settle(rates, waits=waits)
    assert describe_level(Level.L0, reasons.levels.l0) == text
    assert describe_level(Level.L1, reasons.levels.l1) == "L1 may use 800M, its own ceiling"
    assert text in describe_decision(reasons)


def test_all_levels_are_listed_without_lending() -> None:
    unit = Unit(POLICING)
    reasons = unit.settle((300, 300, 400), waits=True)
    assert describe_decision(reasons).split("; ")[1:] == [
        "L0 may use 500M, its guarantee: L1 keeps its guarantee of 300M and L2 keeps its guarantee of 200M",
        "L1 may use 470M: L0 gets 330M and L2 keeps its guarantee of 200M",
        "L2 may use 200M, its guarantee: L0 gets 330M and L1 gets 470M",
    ]


def test_text_for_the_floor_and_a_level_without_a_guarantee() -> None:
    bands = PerLevel(
        Band(guarantee_bps=M, ceiling_bps=100 * M),
        Band(guarantee_bps=99 * M, ceiling_bps=100 * M),
        Band(guarantee_bps=0, ceiling_bps=100 * M),
    )
    reasons = Unit(replace(LENDING, total_bps=100 * M, bands=bands)).settle((1, 99, 0), waits=True)
    text = (
        "L0 may use 5M, the minimum for host traffic: L1 keeps its guarantee of 99M and L2 has no guarantee"
    )
    assert describe_level(Level.L0, reasons.levels.l0) == text


def test_texts_from_the_start_of_contention_to_its_end() -> None:
    unit = Unit(LENDING)
    text = [describe_contention(derive_reasons(unit.tick((600, 10, 2))).contention)]
    text.append(describe_contention(derive_reasons(unit.tick((900, 10, 2), waits=True)).contention))
    text.append(describe_contention(derive_reasons(unit.tick((940, 10, 2), waits=True)).contention))
    text.append(describe_contention(derive_reasons(unit.tick((900, 10, 2))).contention))
    calm = [derive_reasons(unit.tick((200, 10, 2))) for _ in range(5)][-1]
    text += [describe_contention(calm.contention), describe_onset(calm.contention)]
    assert text == [
        "no contention: 612M of 1G used, 61.2%, starts at 95%",
        "contention: 912M of 1G used, 91.2%, threshold 90% with L0 backlogged",
        "contention for 0.05s: 952M of 1G used, 95.2%, threshold 95%",
        "contention for 0.1s: 912M of 1G used, 91.2%, ends under 85%",
        "contention for 0.35s: 212M of 1G used, 21.2%, under 85% for 0.2s of 1s",
        "started at 912M of 1G with a backlog",
    ]
    assert describe_onset(derive_reasons(Unit(LENDING).tick((1, 0, 0))).contention) == ""


def test_text_for_a_deferred_decrease() -> None:
    unit = Unit(LENDING)
    unit.settle((790, 100, 100), waits=True)
    reasons = [derive_reasons(unit.tick((780, 110, 100), waits=True)) for _ in range(6)][-1]
    assert describe_level(Level.L0, reasons.levels.l0) == (
        "L0 may use 800M for now: its share is 790M (L1 gets 110M and L2 gets 100M), "
        "a cut this small waits until the share is steady for 1s"
    )


def test_text_for_a_ceiling_held_at_its_peak() -> None:
    unit = Unit(LENDING)
    unit.settle((500, 300, 200), waits=True)
    raised = derive_reasons(unit.tick((510, 290, 200), waits=True))
    assert describe_level(Level.L0, raised.levels.l0) == (
        "L0 may use 520M for now: its share is 510M (L1 gets 290M and L2 keeps its guarantee of 200M), "
        "the rest is a margin for bursts, reviewed every 1s"
    )
    unit.settle((700, 100, 100), waits=True)
    reasons = [derive_reasons(unit.tick((500, 300, 200), waits=True)) for _ in range(6)][-1]
    assert describe_level(Level.L0, reasons.levels.l0) == (
        "L0 may use 800M for now: its share is 500M, its guarantee (L1 keeps its guarantee of 300M and L2 keeps its "
        "guarantee of 200M), the rest is a margin for bursts, reviewed every 1s"
    )


def test_text_for_host_traffic() -> None:
    unit = Unit(LENDING)
    reasons = unit.settle((200, 20, 2), beside=250.0)
    assert reasons.room is not None
    assert describe_room(reasons.room) == "750M of 1G available: host traffic uses 250M"
    assert describe_level(Level.L1, reasons.levels.l1) == "L1 may use 750M, all that is available"
    assert describe_contention(reasons.contention).startswith("no contention: 222M of 750M used")
    most = Unit(LENDING).settle((200, 20, 2), beside=700.0)
    assert most.room is not None
    assert describe_room(most.room) == (
        "505M of 1G available: host traffic uses 703.1M, but L1 and L2 keep their guarantees and L0 its minimum"
    )


def test_text_for_a_share_of_the_total() -> None:
    reasons = Unit(replace(LENDING, is_shared=True)).settle((200, 20, 2))
    assert reasons.room is not None
    assert describe_room(reasons.room) == ("1G of 1G available: the uplinks share the total by demand")


def test_text_for_a_share_of_a_levels_ceiling() -> None:
    """L0's ceiling is 470M in a share of 500M, because the other uplink carries more of L0's traffic."""
    shared = replace(LENDING, is_shared=True)
    unit = Unit(shared)
    ground = unit.tick((100, 20, 2))
    bands = shared.bands.map(lambda band: replace(band, ceiling_bps=470 * M, guarantee_bps=0))
    assert ground.state.policy is not None
    part = replace(ground.state.policy, total_bps=500 * M, bands=bands)
    state = replace(ground.state, policy=part, wanted_bps=None)
    decision = replace(ground.decision, ceilings_bps=PerLevel(470 * M, 470 * M, 470 * M), room_bps=500 * M)
    reasons = derive_reasons(DecisionContext(decision, shared, state))
    assert (
        describe_level(Level.L0, reasons.levels.l0) == "L0 may use 470M, this uplink's share of its ceiling"
    )


def test_an_idle_unit_reports_only_its_load() -> None:
    reasons = Unit(LENDING).settle((1, 0, 0))
    assert (reasons.contention.cause, describe_decision(reasons)) == (
        Cause.BELOW,
        "no contention: 1M of 1G used, 0.1%, starts at 95%",
    )


@pytest.mark.parametrize(
    ("bps", "text"),
    [
        (0, "0"),
        (999, "999"),
        (1000, "1k"),
        (201_503_114, "201.5M"),
        (999_960_000, "1G"),
        (4 * 10**11, "400G"),
    ],
)
def test_an_amount_has_four_digits(bps: int, text: str) -> None:
    assert format_rate(bps) == text


def test_rounding_does_not_produce_contradictory_texts() -> None:
    l0 = Unit(LENDING).settle((790, 100, 100), waits=True).levels.l0
    assert describe_level(Level.L0, replace(l0, wanted_bps=l0.ceiling_bps - 900)) == describe_level(
        Level.L0, l0
    )
    below = Unit(LENDING).settle((949.8, 0, 0)).contention
    assert describe_contention(below).endswith("nearly 95%, starts at 95%")
