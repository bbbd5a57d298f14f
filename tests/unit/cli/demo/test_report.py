from __future__ import annotations

from netqos.cli.demo.report import (
    COMPARISON_OPENING,
    conclusion,
    megabits,
    opening,
    phase_heading,
    phase_line,
)
from netqos.cli.demo.verdict import judge
from netqos.model.levels import Level
from tests.unit.cli.demo.demodata import RX, SCENARIO, TX, record


def test_a_phase_that_held_takes_one_line() -> None:
    verdict = judge(SCENARIO, record())
    assert [*phase_heading(SCENARIO).splitlines(), phase_line(SCENARIO, verdict.phases[1])] == [
        "                                 egress, Mbit/s     ingress, Mbit/s",
        "phase                            L0    L1    L2      L0    L1    L2  held",
        "L1 joins                          - 800.0 200.0       - 480.0 120.0  yes",
    ]
    assert (
        conclusion(verdict) == "Every guarantee and limit held in every second, and every share on average."
    )


def test_the_table_compares_expected_and_measured_rates_of_a_failed_phase() -> None:
    lines = conclusion(judge(SCENARIO, record(scale={(0, Level.L2): 0.1}))).splitlines()
    assert lines[2] == "L2 alone fills the link"
    assert lines[3].split() == ["egress", "L2", "200.0", "1000", "100.0", "100.0", "unsteady", "no"]
    assert lines[4].split() == ["ingress", "L2", "120.0", *["330.0"] * 3, "0.0", "s", "yes"]
    assert lines[5:7] == ["an L0 request took 0.10 ms (p50) and 0.10 ms (p99)", ""]
    assert lines[7].startswith("unsteady: a rate was still briefly over 10% off its share")


def test_an_unsteady_phase_does_not_change_the_verdict() -> None:
    verdict = judge(SCENARIO, record(scale={(2, Level.L0): 1.2}))
    assert verdict.phases[2].sides[TX].settled_after_s is None
    assert verdict.passed
    assert conclusion(verdict).startswith("Every guarantee and limit held in")


def test_the_table_names_each_violation() -> None:
    text = conclusion(judge(SCENARIO, record(scale={(3, Level.L2): 0.5})))
    assert "L2 egress in 'L0 stops': its worst second is under 95% of its guarantee" in text
    assert "\nNot every guarantee and limit held." in text


def test_a_missed_share_is_not_called_a_missed_guarantee():
    text = conclusion(judge(SCENARIO, record(scale={(1, Level.L1): 0.5}, direction=RX)))
    assert "* L1 ingress in 'L1 joins': it got under 95% of its share" in text
    assert "\nEvery guarantee and limit held, but not every level reached its share." in text


def test_everything_fits_eighty_columns():
    lines = [*opening(SCENARIO).splitlines(), *COMPARISON_OPENING.splitlines()]
    lines += conclusion(judge(SCENARIO, record(scale={(2, Level.L0): 1.2, (4, Level.L2): 0.5}))).splitlines()
    assert [line for line in lines if len(line) > 80] == []


def test_the_opening_describes_the_policy() -> None:
    assert opening(SCENARIO).splitlines()[2:] == [
        "egress   L0 500M to 1G, L1 300M to 800M, L2 200M to 1G; total 1G",
        "ingress  L0 420M to 600M, L1 60M to 600M, L2 120M to 330M; total 600M",
    ]


def test_small_rates_have_more_digits() -> None:
    assert [megabits(rate) for rate in (0, 1.234e6, 12.34e6, 123.4e6, 1234e6)] == [
        *("0.00", "1.23", "12.3", "123.4", "1234"),
    ]
