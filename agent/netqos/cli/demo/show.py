"""The demo's text output: a live panel on a terminal, plain lines elsewhere, and the final table."""

from __future__ import annotations

import textwrap
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import chain, cycle
from typing import TextIO

from netqos.cli.demo.scenario import GREEDY, Expectation, Phase, Scenario, Side, short_bps
from netqos.cli.demo.verdict import STALLED, UNDER_SHARE, PhaseResult, SideResult, Verdict
from netqos.model.levels import Direction, Level

_WIDTH, _BAR_WIDTH = 80, 33
_LINE_EVERY_S = 1.0
_COLORS = {Level.L0: "34", Level.L1: "32", Level.L2: "33"}
_UP_AND_CLEAR = "\x1b[{}F\x1b[J"
_COLUMNS = ("direction", "level", "guaranteed", "share", "measured", "worst 1 s", "settled", "held")
_NUMBERS = slice(2, 6)
UNSTEADY = "unsteady"
_BUSY = "If this machine is busy, run the demo again when it is idle."


@dataclass(frozen=True, slots=True, kw_only=True)
class Moment:
    """The panel's content: the position in the scenario, and the levels' rates over the last half second."""

    phase: Phase
    number: int
    elapsed_s: float
    expectations: Mapping[Direction, Mapping[Level, Expectation]]
    rates_bps: Mapping[Direction, Mapping[Level, float]]


def megabits(bps: float) -> str:
    """Format a rate in Mbit/s, with more decimals for small rates."""
    digits = 0 if bps >= 1e9 else 1 if bps >= 1e7 else 2
    return f"{bps / 1e6:.{digits}f}"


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
            rate, expected = moment.rates_bps[direction][level], moment.expectations[direction].get(level)
            drawn = bar(rate, expected.share_bps if expected else 0, side.total_bps, fancy=fancy)
            text = f"of {megabits(expected.share_bps)}" if expected else "idle"
            name = f"{level.name} {GREEDY[level].name}"
            lines.append(f"  {direction.pod_word:7} {name:9} {drawn} {megabits(rate):>7} Mbit/s  {text}")
    return lines


def plain_line(moment: Moment) -> str:
    """Format the current rates in Mbit/s as one line."""
    text = []
    for direction, rates in moment.rates_bps.items():
        found = " ".join(f"{level.name} {megabits(rates[level]):>5}" for level in Level)
        text.append(f"{direction.pod_word} {found}")
    return f"{moment.elapsed_s:5.1f} s  {' | '.join(text)}"


def opening(scenario: Scenario) -> str:
    """Describe the guarantees and ceilings, one line per direction."""
    lines = [f"{direction.pod_word:7}  {_describe_bands(side)}" for direction, side in scenario.sides.items()]
    modes = [f"{direction.pod_word} runs in {mode} mode" for direction, mode in scenario.modes.items()]
    lines += [f"The ebpf backend: {', '.join(modes)}."] if modes else []
    return "\n".join(["One node, its traffic shaped by netqosd. Guarantees and ceilings, in bit/s:", *lines])


def _describe_bands(side: Side) -> str:
    levels = ", ".join(
        f"{level.name} {short_bps(band.guarantee_bps)} to {short_bps(band.ceiling_bps)}"
        for level, band in zip(Level, side.bands, strict=True)
    )
    return f"{levels}; total {short_bps(side.total_bps)}"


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
        self._next_line_s = 0.0
        self._phase_number = 0

    def note(self, text: str) -> None:
        """Print a permanent line above the panel."""
        self._clear()
        print("\n".join(map(_wrapped, text.splitlines())), file=self._out, flush=True)

    def update(self, moment: Moment) -> None:
        """Redraw the panel, or print a plain line once a second."""
        if self._is_live:
            lines = panel(self._scenario, moment, fancy=self._fancy)
            self._clear()
            print("\n".join(self._colored(lines)), file=self._out, flush=True)
            self._drawn = len(lines)
        elif moment.elapsed_s >= self._next_line_s:
            if moment.number != self._phase_number:
                self._phase_number = moment.number
                self.note(f"{moment.phase.title} (Mbit/s)")
            print(plain_line(moment), file=self._out, flush=True)
            self._next_line_s = moment.elapsed_s // _LINE_EVERY_S * _LINE_EVERY_S + _LINE_EVERY_S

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


def table(verdict: Verdict) -> str:
    """Tabulate expected and measured rates in Mbit/s by phase and level, followed by the verdict."""
    rows = [_rows(phase, verdict.scenario) for phase in verdict.phases]
    widths = [max(map(len, column)) for column in zip(_COLUMNS, *chain.from_iterable(rows), strict=True)]
    lines = [_line(_COLUMNS, widths), "  ".join("-" * width for width in widths)]
    for phase, its_rows in zip(verdict.phases, rows, strict=True):
        p50_ms, p99_ms = (phase.delays.percentile_s(rank) * 1000 for rank in (50, 99))
        lines += [_wrapped(phase.span.phase.title), *(_line(row, widths) for row in its_rows)]
        lines += [f"an L0 request took {p50_ms:.2f} ms (p50) and {p99_ms:.2f} ms (p99)", ""]
    return "\n".join([*lines, *map(_wrapped, (*_notes(verdict), _closing(verdict)))])


def _wrapped(text: str) -> str:
    return textwrap.fill(text, _WIDTH, subsequent_indent="  ")


def _line(row: Sequence[str], widths: Sequence[int]) -> str:
    numbers = range(len(_COLUMNS))[_NUMBERS]
    cells = [
        text.rjust(width) if column in numbers else text.ljust(width)
        for column, (text, width) in enumerate(zip(row, widths, strict=True))
    ]
    return "  ".join(cells).rstrip()


def _rows(phase: PhaseResult, scenario: Scenario) -> list[tuple[str, ...]]:
    passed = {one: "ceiling only" if one in scenario.policed else "yes" for one in phase.sides}
    return [row for one, side in phase.sides.items() for row in _side_rows(side, one, passed[one])]


def _side_rows(side: SideResult, direction: Direction, passed: str) -> list[tuple[str, ...]]:
    settled = UNSTEADY if side.settled_after_s is None else f"{side.settled_after_s:.1f} s"
    direction_name = direction.pod_word
    rows = []
    for level, result in side.levels.items():
        expected, measured = result.expected, result.measured
        numbers = (expected.guarantee_bps, expected.share_bps, measured.mean_bps, measured.worst_bps)
        held = {"": passed, UNDER_SHARE: "yes*", STALLED: "stalled"}.get(result.broken, "no")
        rows.append((direction_name, level.name, *map(megabits, numbers), settled, held))
        direction_name = settled = ""
    return rows


def _notes(verdict: Verdict) -> list[str]:
    """Explain `unsteady` if it appears in the `settled` column, and list the violations."""
    notes = []
    if any(side.settled_after_s is None for phase in verdict.phases for side in phase.sides.values()):
        notes.append(
            f"{UNSTEADY}: a rate was still briefly over 10% off its share at the end of the phase. This depends on "
            "how fast TCP adapts, is common on a busy machine, and is no failure by itself."
        )
    for phase in verdict.phases:
        for direction, level in phase.broken:
            reason = phase.sides[direction].levels[level].broken
            mark = "* " if reason == UNDER_SHARE else ""
            notes.append(f"{mark}{level.name} {direction.pod_word} in {phase.span.phase.title!r}: {reason}")
    return notes


def _closing(verdict: Verdict) -> str:
    reasons = {
        phase.sides[direction].levels[level].broken
        for phase in verdict.phases
        for direction, level in phase.broken
    }
    if STALLED in reasons and reasons <= {STALLED, UNDER_SHARE}:
        return (
            f"Not every rate could be judged, because {STALLED}. No guarantee or limit was missed at other times. "
            "Run the demo again when the machine is idle."
        )
    if reasons == {UNDER_SHARE}:
        return f"Every guarantee and limit held, but not every level reached its share. {_BUSY}"
    if reasons:
        return f"Not every guarantee and limit held. {_BUSY}"
    if policed := " and ".join(direction.pod_word for direction in verdict.scenario.policed):
        return f"Every ceiling and limit held. Guarantees were not judged for {policed}: police mode promises none."
    return "Every guarantee and limit held in every second, and every share on average."
