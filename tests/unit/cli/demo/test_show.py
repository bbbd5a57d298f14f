from __future__ import annotations

import io
from dataclasses import replace

import pytest

from netqos.cli.demo.show import Moment, Screen, bar, panel
from netqos.model.levels import Level
from tests.unit.cli.demo.demodata import RX, SCENARIO, TX, M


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


def test_without_a_terminal_only_notes_are_printed() -> None:
    out = io.StringIO()
    screen = Screen(out, SCENARIO, colors=True)
    screen.update(moment())
    screen.note("L1 joins")
    screen.close()
    assert out.getvalue() == "L1 joins\n"


def test_the_panel_fits_eighty_columns():
    for phase in SCENARIO.phases:
        assert max(map(len, panel(SCENARIO, replace(moment(), phase=phase), fancy=True))) <= 80
