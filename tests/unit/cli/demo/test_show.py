from __future__ import annotations

import io
from dataclasses import replace

import pytest

from netqos.cli.demo.show import Moment, Screen, bar, megabits, opening, panel, plain_line, table
from netqos.cli.demo.verdict import judge
from netqos.model.levels import Level
from tests.unit.cli.demo.demodata import RX, SCENARIO, TX, M, record


class Terminal(io.StringIO):
    encoding = "utf-8"

    def isatty(self) -> bool:
        return True


def moment(elapsed_s: float = 3.0) -> Moment:
    phase = SCENARIO.phases[1]
    return Moment(
        phase=phase,
        number=2,
        elapsed_s=elapsed_s,
        expectations={direction: SCENARIO.expectations(phase, direction) for direction in (TX, RX)},
        rates_bps={
            TX: {Level.L0: 0.0, Level.L1: 799.5e6, Level.L2: 200.04e6},
            RX: {Level.L0: 0.0, Level.L1: 471.25e6, Level.L2: 120.5e6},
        },
    )


def test_the_panel_shows_measured_and_expected_rates() -> None:
    assert panel(SCENARIO, moment(), fancy=False) == [
        "  3.0 of 12 s   2/5 L1 joins",
        "  egress  L0 web    |.................................    0.00 Mbit/s  idle",
        "  egress  L1 api    ##########################|.......   799.5 Mbit/s  of 800.0",
        "  egress  L2 batch  #######|..........................   200.0 Mbit/s  of 200.0",
        "  ingress L0 web    |.................................    0.00 Mbit/s  idle",
        "  ingress L1 api    ##########################|.......   471.2 Mbit/s  of 480.0",
        "  ingress L2 batch  #######|..........................   120.5 Mbit/s  of 120.0",
    ]


@pytest.mark.parametrize("bps", [0, 1, 500 * M, 1000 * M, 5000 * M])
def test_a_bar_has_constant_width(bps: int) -> None:
    assert len(bar(bps, 300 * M, 1000 * M, fancy=True)) == 34


def test_a_terminal_redraws_the_panel_in_place() -> None:
    out = Terminal()
    screen = Screen(out, SCENARIO, colors=True)
    screen.update(moment())
    screen.update(moment(3.2))
    screen.close()
    first, second, rest = out.getvalue().split("\x1b[7F\x1b[J")
    assert first.count("\n") == second.count("\n") == 7
    assert first.count("\x1b[32m") == 2
    assert "█" in first
    assert "\x1b[32m" in first
    assert rest == ""


def test_without_a_terminal_there_is_one_plain_line_a_second() -> None:
    out = io.StringIO()
    screen = Screen(out, SCENARIO, colors=True)
    for tenth in range(25):
        screen.update(moment(tenth / 10))
    assert out.getvalue().splitlines() == [
        "L1 joins (Mbit/s)",
        *(plain_line(moment(at)) for at in (0.0, 1.0, 2.0)),
    ]
    assert "\x1b" not in out.getvalue()


def test_the_table_compares_expected_and_measured_rates() -> None:
    lines = table(judge(SCENARIO, record())).splitlines()
    assert lines[2] == "L2 alone fills the link"
    assert lines[3].split() == ["egress", "L2", "200.0", "1000", "1000", "1000", "0.0", "s", "yes"]
    assert lines[4].split() == ["ingress", "L2", "120.0", *["330.0"] * 3, "0.0", "s", "yes"]
    assert lines[5:8] == ["an L0 request took 0.10 ms (p50) and 0.10 ms (p99)", "", "L1 joins"]
    assert lines[9].split() == ["L2", "200.0", "200.0", "200.0", "200.0", "yes"]
    assert lines[-2:] == ["", "Every guarantee and limit held in every second, and every share on average."]


def test_an_unsteady_phase_is_explained_and_does_not_change_the_verdict() -> None:
    verdict = judge(SCENARIO, record(scale={(2, Level.L0): 1.2}))
    assert (verdict.passed, [phase.sides[TX].settled_after_s for phase in verdict.phases].count(None)) == (
        True,
        1,
    )
    lines = table(verdict).splitlines()
    assert sum("unsteady  " in line for line in lines) == 1
    assert lines[-4].startswith("unsteady: a rate was still briefly over 10% off its share")
    assert lines[-1].startswith("Every guarantee and limit held in")
    assert "never" not in "".join(lines)


def test_the_table_names_each_violation() -> None:
    text = table(judge(SCENARIO, record(scale={(3, Level.L2): 0.5})))
    assert "L2 egress in 'L0 stops': its worst second is under 95% of its guarantee" in text
    assert "\nNot every guarantee and limit held." in text


def test_a_missed_share_is_not_called_a_missed_guarantee():
    text = table(judge(SCENARIO, record(scale={(1, Level.L1): 0.5}, direction=RX)))
    assert "* L1 ingress in 'L1 joins': it got under 95% of its share" in text
    assert "\nEvery guarantee and limit held, but not every level reached its share." in text


def test_everything_fits_eighty_columns():
    lines = [*opening(SCENARIO).splitlines(), plain_line(moment(3600))]
    for phase in SCENARIO.phases:
        lines += panel(SCENARIO, replace(moment(), phase=phase), fancy=True)
    lines += table(judge(SCENARIO, record(scale={(2, Level.L0): 1.2, (4, Level.L2): 0.5}))).splitlines()
    assert [line for line in lines if len(line) > 80] == []


def test_the_opening_describes_the_policy() -> None:
    assert opening(SCENARIO).splitlines()[1:] == [
        "egress   L0 500M to 1G, L1 300M to 800M, L2 200M to 1G; total 1G",
        "ingress  L0 420M to 600M, L1 60M to 600M, L2 120M to 330M; total 600M",
    ]


def test_small_rates_have_more_digits() -> None:
    assert [megabits(rate) for rate in (0, 1.234e6, 12.34e6, 123.4e6, 1234e6)] == [
        *("0.00", "1.23", "12.3", "123.4", "1234"),
    ]
