"""Word the demo's results: a line for each phase, the details of failed phases, the verdict and the comparison."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence
from itertools import chain

from netqos.cli.demo.comparison import DOWNLOADS, LINE_BPS, QUEUE_MS, TOTAL_BPS, Comparison
from netqos.cli.demo.repeats import MAX_REPEATS, will_repeat
from netqos.cli.demo.scenario import Scenario, Side, short_bps
from netqos.cli.demo.verdict import STALLED, UNDER_SHARE, PhaseResult, SideResult, Verdict
from netqos.model.levels import Direction, Level

_WIDTH = 80
_RATE_WIDTH = 6
_COLUMNS = ("direction", "level", "guaranteed", "share", "measured", "worst 1 s", "settled", "held")
_NUMBERS = slice(2, 6)
UNSTEADY = "unsteady"
_BUSY = "If this machine is busy, run the demo again when it is idle."
COMPARISON_OPENING = f"""
What does a service gain? It answers small requests in L1, while a batch job in
L2 runs {DOWNLOADS} downloads. Their line carries {short_bps(LINE_BPS)} and has its own queue of {QUEUE_MS} ms.
netqos has its default policy and a total of {short_bps(TOTAL_BPS)}. This takes about 15 s."""


def megabits(bps: float) -> str:
    """Format a rate in Mbit/s, with more decimals for small rates."""
    digits = 0 if bps >= 1e9 else 1 if bps >= 1e7 else 2
    return f"{bps / 1e6:.{digits}f}"


def opening(scenario: Scenario) -> str:
    """Describe the guarantees and ceilings, one line per direction."""
    lines = [f"{direction.pod_word:7}  {_describe_bands(side)}" for direction, side in scenario.sides.items()]
    modes = [f"{direction.pod_word} runs in {mode} mode" for direction, mode in scenario.modes.items()]
    lines += [f"The ebpf backend: {', '.join(modes)}."] if modes else []
    introduction = (
        "netqosd shapes one node. Pods in three levels, from L0 (the highest) to L2",
        "(batch), take all that they can get. Guarantees and ceilings, in bit/s:",
    )
    return "\n".join([*introduction, *lines])


def _describe_bands(side: Side) -> str:
    levels = ", ".join(
        f"{level.name} {short_bps(band.guarantee_bps)} to {short_bps(band.ceiling_bps)}"
        for level, band in zip(Level, side.bands, strict=True)
    )
    return f"{levels}; total {short_bps(side.total_bps)}"


def phase_heading(scenario: Scenario) -> str:
    """Name the columns of `phase_line`."""
    levels = "".join(level.name.rjust(_RATE_WIDTH) for level in Level)
    directions = [f"{direction.pod_word}, Mbit/s".rjust(len(levels)) for direction in scenario.sides]
    upper = _phase_row(scenario, "", directions, "")
    lower = _phase_row(scenario, "phase", [levels] * len(directions), "held")
    return f"{upper}\n{lower}"


def phase_line(scenario: Scenario, result: PhaseResult) -> str:
    """Give a phase's mean rates and whether they held, or say that it runs again."""
    title = result.span.phase.title
    if will_repeat(result):
        return f"{title}: {STALLED}; repeating it ({result.span.repeats + 1} of {MAX_REPEATS})"
    if result.passed:
        held = "ceilings" if scenario.policed else "yes"
    elif result.is_unjudged:
        held = "stalled"
    elif result.reasons <= {STALLED, UNDER_SHARE}:
        held = "stalled*" if STALLED in result.reasons else "yes*"
    else:
        held = "no"
    rates = [_mean_rates(side) for side in result.sides.values()]
    return _phase_row(scenario, title, rates, held)


def _mean_rates(side: SideResult) -> str:
    rates = {level: megabits(result.measured.mean_bps) for level, result in side.levels.items()}
    return "".join(rates.get(level, "-").rjust(_RATE_WIDTH) for level in Level)


def _phase_row(scenario: Scenario, title: str, sides: Sequence[str], held: str) -> str:
    title_width = max(len(phase.title) for phase in scenario.phases)
    return "  ".join([title.ljust(title_width), *sides, held]).rstrip()


def comparison_table(comparison: Comparison) -> str:
    """Tabulate the service's response times and the job's rate."""
    measurements = {
        "service alone": comparison.idle,
        "beside the job, without netqos": comparison.without_netqos,
        "beside the job, with netqos": comparison.with_netqos,
    }
    row = "{:30}  {:>14}  {:>8}  {:>14}"
    lines = [row.format("", "response, p50", "p95", "the job gets")]
    for title, measurement in measurements.items():
        times = [f"{measurement.response_ms(rank):.1f} ms" for rank in (50, 95)]
        rate = "-" if measurement is comparison.idle else f"{megabits(measurement.job_bps)} Mbit/s"
        lines.append(row.format(title, *times, rate))
    return "\n".join(lines)


def conclusion(verdict: Verdict) -> str:
    """State the verdict, after the details of the phases that did not pass."""
    failed = [phase for phase in verdict.phases if not phase.passed]
    details = _table(failed, verdict.scenario) if failed else []
    sentences = [*_notes(failed), _closing(verdict)]
    return "\n".join([*details, *map(wrapped, sentences)])


def _table(phases: Sequence[PhaseResult], scenario: Scenario) -> list[str]:
    """Tabulate expected and measured rates in Mbit/s by phase and level."""
    rows = [_rows(phase, scenario) for phase in phases]
    widths = [max(map(len, column)) for column in zip(_COLUMNS, *chain.from_iterable(rows), strict=True)]
    lines = [_line(_COLUMNS, widths), "  ".join("-" * width for width in widths)]
    for phase, its_rows in zip(phases, rows, strict=True):
        p50_ms, p99_ms = (phase.delays.percentile_s(rank) * 1000 for rank in (50, 99))
        lines += [wrapped(phase.span.phase.title), *(_line(row, widths) for row in its_rows)]
        lines += [f"an L0 request took {p50_ms:.2f} ms (p50) and {p99_ms:.2f} ms (p99)", ""]
    return lines


def wrapped(text: str) -> str:
    """Break a line that is too long for a terminal."""
    return textwrap.fill(text, _WIDTH, subsequent_indent="  ")


def _line(row: Sequence[str], widths: Sequence[int]) -> str:
    numbers = range(len(_COLUMNS))[_NUMBERS]
    cells = [
        text.rjust(width) if column in numbers else text.ljust(width)
        for column, (text, width) in enumerate(zip(row, widths, strict=True))
    ]
    return "  ".join(cells).rstrip()


def _rows(phase: PhaseResult, scenario: Scenario) -> list[tuple[str, ...]]:
    rows = []
    for direction, side in phase.sides.items():
        passed = "ceiling only" if direction in scenario.policed else "yes"
        rows += _side_rows(side, direction, passed)
    return rows


def _side_rows(side: SideResult, direction: Direction, passed: str) -> list[tuple[str, ...]]:
    settled = UNSTEADY if side.settled_after_s is None else f"{side.settled_after_s:.1f} s"
    direction_name = direction.pod_word
    rows = []
    for level, result in side.levels.items():
        expected = result.expected
        measured = result.measured
        numbers = (expected.guarantee_bps, expected.share_bps, measured.mean_bps, measured.worst_bps)
        held = {"": passed, UNDER_SHARE: "yes*", STALLED: "stalled"}.get(result.broken, "no")
        rows.append((direction_name, level.name, *map(megabits, numbers), settled, held))
        direction_name = settled = ""
    return rows


def _notes(phases: Sequence[PhaseResult]) -> list[str]:
    """Explain `unsteady` if it appears in the `settled` column, and list the violations."""
    notes = []
    if any(side.settled_after_s is None for phase in phases for side in phase.sides.values()):
        notes.append(
            f"{UNSTEADY}: a rate was still briefly over 10% off its share at the end of the phase. This depends on "
            "how fast TCP adapts, is common on a busy machine, and is no failure by itself."
        )
    for phase in phases:
        for direction, level in phase.broken:
            reason = phase.sides[direction].levels[level].broken
            mark = "* " if reason == UNDER_SHARE else ""
            notes.append(f"{mark}{level.name} {direction.pod_word} in {phase.span.phase.title!r}: {reason}")
    return notes


def _closing(verdict: Verdict) -> str:
    titles = ", ".join(repr(phase.span.phase.title) for phase in verdict.stalled_phases)
    unjudged = f"Not every rate could be judged in {titles}, because {STALLED}. " if titles else ""
    if verdict.misses == {UNDER_SHARE}:
        held = (
            "No guarantee or limit was missed at other times"
            if unjudged
            else "Every guarantee and limit held"
        )
        return f"{unjudged}{held}, but not every level reached its share. {_BUSY}"
    if verdict.misses:
        return f"{unjudged}Not every guarantee and limit held. {_BUSY}"
    if unjudged:
        return f"{unjudged}Nothing was missed at other times. Run the demo again when the machine is idle."
    if policed := " and ".join(direction.pod_word for direction in verdict.scenario.policed):
        return f"Every ceiling and limit held. Guarantees were not judged for {policed}: police mode promises none."
    return "Every guarantee and limit held in every second, and every share on average."
