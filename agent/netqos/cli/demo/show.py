"""Show the demo's progress: permanent lines, and below them a live panel if the output is a terminal."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import cycle
from typing import TextIO

from netqos.cli.demo.report import megabits, wrapped
from netqos.cli.demo.scenario import GREEDY, Expectation, Phase, Scenario
from netqos.model.levels import Direction, Level

_BAR_WIDTH = 33
_COLORS = {Level.L0: "34", Level.L1: "32", Level.L2: "33"}
_UP_AND_CLEAR = "\x1b[{}F\x1b[J"


@dataclass(frozen=True, slots=True, kw_only=True)
class Moment:
    """The panel's content: the position in the scenario, and the levels' rates over the last half second."""

    phase: Phase
    number: int
    elapsed_s: float
    expectations: Mapping[Direction, Mapping[Level, Expectation]]
    rates_bps: Mapping[Direction, Mapping[Level, float]]


def bar(bps: float, expected_bps: float, total_bps: int, *, fancy: bool) -> str:
    """Draw a rate as a fraction of the total, with a mark at the expected share."""
    full, empty, mark = ("█", "·", "│") if fancy else ("#", ".", "|")
    filled = round(min(1.0, bps / total_bps) * _BAR_WIDTH)
    cells = [full] * filled + [empty] * (_BAR_WIDTH - filled)
    place = round(min(1.0, expected_bps / total_bps) * _BAR_WIDTH)
    return "".join([*cells[:place], mark, *cells[place:]])


def panel(scenario: Scenario, moment: Moment, *, fancy: bool) -> list[str]:
    """Lay out the live panel, which always has the same number of lines."""
    number = f"{moment.number}/{len(scenario.phases)}"
    lines = [f"{moment.elapsed_s:5.1f} of {scenario.seconds:.0f} s   {number} {moment.phase.title}"]
    for direction, side in scenario.sides.items():
        for level in Level:
            rate = moment.rates_bps[direction][level]
            expected = moment.expectations[direction].get(level)
            drawn = bar(rate, expected.share_bps if expected else 0, side.total_bps, fancy=fancy)
            text = f"of {megabits(expected.share_bps)}" if expected else "idle"
            name = f"{level.name} {GREEDY[level].name}"
            lines.append(f"  {direction.pod_word:7} {name:9} {drawn} {megabits(rate):>7} Mbit/s  {text}")
    return lines


class Screen:
    """Prints the demo's progress."""

    def __init__(self, out: TextIO, scenario: Scenario, *, colors: bool) -> None:
        """Use the live panel on a terminal only, and ASCII unless the encoding is UTF-8."""
        self._out = out
        self._scenario = scenario
        self._is_live = out.isatty()
        self._colors = colors and self._is_live
        self._fancy = (out.encoding or "").lower().replace("-", "") == "utf8"
        self._drawn = 0

    def note(self, text: str) -> None:
        """Print a permanent line above the panel."""
        self._clear()
        print("\n".join(map(wrapped, text.splitlines())), file=self._out, flush=True)

    def update(self, moment: Moment) -> None:
        """Redraw the panel, if there is one."""
        if self._is_live:
            lines = panel(self._scenario, moment, fancy=self._fancy)
            self._clear()
            print("\n".join(self._colored(lines)), file=self._out, flush=True)
            self._drawn = len(lines)

    def close(self) -> None:
        """Erase the panel."""
        self._clear()

    def _clear(self) -> None:
        if self._drawn:
            self._out.write(_UP_AND_CLEAR.format(self._drawn))
            self._drawn = 0

    def _colored(self, lines: Sequence[str]) -> list[str]:
        if not self._colors:
            return list(lines)
        painted = [
            f"\x1b[{_COLORS[level]}m{line}\x1b[0m"
            for level, line in zip(cycle(Level), lines[1:], strict=False)
        ]
        return [f"\x1b[1m{lines[0]}\x1b[0m", *painted]
