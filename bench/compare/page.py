"""Format comparison results and their differences as terminal tables and Markdown."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence

from bench.compare.judge import MIN_RUNS, Change, Comparison, compare_runs
from bench.compare.results import Contestant, Result
from bench.compare.rows import MEASURES, Measure
from bench.harness.figures import number
from bench.harness.timing import BIN_S

NETQOS = "netqos"
STATIC = "static HTB"
STEPPER = "1 s stepper"
CONDITIONS = ("kernel", "python", "cpus", "congestion", "greedy_s", "watched_s")
"""The conditions that two comparable results share, in addition to the policy."""


def table(result: Result) -> str:
    """Format the medians with one row per measure and one column per enforcer."""
    head = ["median of the runs", "unit", *(contestant.name for contestant in result.contestants)]
    rows = [
        [measure.title, measure.unit, *(_median(contestant, measure) for contestant in result.contestants)]
        for measure in _measured(result)
    ]
    return _aligned([head, *rows]) + "\n\n" + "\n".join(summary(result))


def markdown(result: Result, command: str) -> str:
    """Format the table as Markdown, with descriptions of each measure and enforcer."""
    names = [contestant.name for contestant in result.contestants]
    runs = max((len(contestant.runs) for contestant in result.contestants), default=0)
    rows = [["median of the runs", "unit", *names], ["---"] * (2 + len(names))]
    rows += [
        [
            measure.title,
            measure.unit,
            *(_median(contestant, measure, spread=True) for contestant in result.contestants),
        ]
        for measure in _measured(result)
    ]
    parts = [
        f"    {command}",
        _conditions(result, runs),
        "\n".join(f"| {' | '.join(row)} |" for row in rows),
        "\n".join(f"- {line}" for line in summary(result)),
        "How each row was measured:",
        "\n".join(f"- *{_titles(result, how)}*: {how}" for how in _methods(result)),
        "What each column is:",
        "\n".join(f"- *{contestant.name}*: {contestant.how}" for contestant in result.contestants),
    ]
    return "\n\n".join(parts) + "\n"


def summary(result: Result) -> Iterator[str]:
    """Summarize netqos against static HTB, and its settling time against the stepper."""
    agent, static, stepper = (result.contestant(name) for name in (NETQOS, STATIC, STEPPER))
    if agent is not None and static is not None:
        if min(len(agent.runs), len(static.runs)) < MIN_RUNS:
            yield f"{NETQOS} and {STATIC} are not compared: that needs {MIN_RUNS} runs of each"
        else:
            yield from _against(list(compare_runs(NETQOS, static.runs, agent.runs)))
    if agent is not None and stepper is not None:
        watched_ms = 1000 * float(result.about.get("watched_s", math.nan))
        for direction, word in (("tx", "egress"), ("rx", "ingress")):
            own, other = (contestant.median(f"{direction}.settled") for contestant in (agent, stepper))
            if own is not None and other is not None:
                yield f"{word}: {_faster(own, other, watched_ms=watched_ms)}"


def _against(comparisons: Sequence[Comparison]) -> Iterator[str]:
    compared = [comparison for comparison in comparisons if not comparison.measure.key.startswith("agent.")]
    different = [comparison for comparison in compared if comparison.change is not Change.SAME]
    counts = {change: sum(comparison.change is change for comparison in compared) for change in Change}
    yield (
        f"{NETQOS} against {STATIC} in {len(compared)} rows: better in {counts[Change.BETTER]}, worse in "
        f"{counts[Change.WORSE]}, within run-to-run spread in {counts[Change.SAME]}"
    )
    for comparison in different:
        figures = f"{_cell(comparison.after)} against {_cell(comparison.before)} {comparison.measure.unit}"
        yield f"{comparison.change.value}: {comparison.measure.title}: {figures}"


def _faster(agent_ms: float, stepper_ms: float, *, watched_ms: float) -> str:
    """Compare settling times, each counted to the end of its first good bin, which is the meter's resolution."""
    if math.isinf(agent_ms):
        return f"{NETQOS} did not settle within the measurement"
    own_ms = agent_ms + 1000 * BIN_S
    if math.isinf(stepper_ms):
        least = number(watched_ms / own_ms)
        return (
            f"{NETQOS} is steady after {number(own_ms)} ms, the {STEPPER} not within {number(watched_ms)} ms: "
            f"more than {least} times faster"
        )
    other_ms = stepper_ms + 1000 * BIN_S
    return (
        f"{NETQOS} is steady after {number(own_ms)} ms, the {STEPPER} after {number(other_ms)} ms: "
        f"{number(other_ms / own_ms)} times faster"
    )


def incompatibilities(before: Result, after: Result) -> Iterator[str]:
    """Yield the reasons why two results are not comparable: conditions, missing enforcers or too few runs."""
    for key in CONDITIONS:
        then = before.about.get(key)
        now = after.about.get(key)
        if then != now:
            yield f"{key} was {then}, then {now}"
    if before.policy != after.policy:
        yield "the policies are not the same"
    for side, other, word in ((before, after, "before"), (after, before, "after")):
        alone = [
            contestant.name for contestant in side.contestants if other.contestant(contestant.name) is None
        ]
        if alone:
            yield f"only {word}: {', '.join(alone)}"
    for earlier in before.contestants:
        later = after.contestant(earlier.name)
        if later is not None and min(len(earlier.runs), len(later.runs)) < MIN_RUNS:
            counts = f"{len(earlier.runs)} and {len(later.runs)} runs"
            yield f"{earlier.name}: {counts}; a comparison needs at least {MIN_RUNS} of each"


def changes(comparisons: Sequence[Comparison], *, everything: bool) -> str:
    """Format the measures that changed by more than their spread, or all of them with `everything`."""
    shown = [comparison for comparison in comparisons if everything or comparison.change is not Change.SAME]
    head = ["enforcer", "measure", "unit", "before", "after", "ratio", ""]
    rows = [
        [
            comparison.who,
            comparison.measure.title,
            comparison.measure.unit,
            _cell(comparison.before),
            _cell(comparison.after),
            "" if math.isnan(comparison.ratio) else number(comparison.ratio),
            "" if comparison.change is Change.SAME else comparison.change.value,
        ]
        for comparison in shown
    ]
    count = sum(comparison.change is not Change.SAME for comparison in comparisons)
    closing = f"{count} of {len(comparisons)} figures moved beyond the spread of their runs"
    return f"{_aligned([head, *rows])}\n\n{closing}" if rows else closing


def _measured(result: Result) -> list[Measure]:
    return [
        measure
        for key, measure in MEASURES.items()
        if any(contestant.median(key) is not None for contestant in result.contestants)
    ]


def _methods(result: Result) -> list[str]:
    return list(dict.fromkeys(measure.how for measure in _measured(result)))


def _titles(result: Result, how: str) -> str:
    titles = (measure.title for measure in _measured(result) if measure.how == how)
    words = (title.removeprefix("egress: ").removeprefix("ingress: ") for title in titles)
    return "; ".join(dict.fromkeys(words))


def _conditions(result: Result, runs: int) -> str:
    totals = ", ".join(
        f"{direction} {side['total_bps'] // 1_000_000}M" for direction, side in result.policy.items()
    )
    about = ", ".join(f"{key} {value}" for key, value in result.about.items() if not isinstance(value, dict))
    return f"Totals: {totals}. {runs} interleaved runs each; a cell is the median (min..max). {about}."


def _median(contestant: Contestant, measure: Measure, *, spread: bool = False) -> str:
    values = contestant.values(measure.key)
    if not values:
        return ""
    middle = contestant.median(measure.key)
    assert middle is not None
    low = _cell(min(values))
    high = _cell(max(values))
    return f"{_cell(middle)} ({low}..{high})" if spread and low != high else _cell(middle)


def _cell(value: float) -> str:
    return "never" if math.isinf(value) else number(value)


def _aligned(rows: Sequence[Sequence[str]]) -> str:
    widths = [max(len(row[column]) for row in rows) for column in range(len(rows[0]))]
    lines = [
        "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip() for row in rows
    ]
    return "\n".join([lines[0], "-" * max(map(len, lines)), *lines[1:]])
