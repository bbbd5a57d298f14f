"""Format the result of a replay as text or JSON."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime

from netqos.cli.client import Json
from netqos.cli.output.decisions import clock, short
from netqos.cli.output.format import count, span
from netqos.cli.output.screen import Column, Screen, Span
from netqos.cli.output.summary import DIRECTION_NAMES
from netqos.engine.control.reason_text import describe_decision
from netqos.engine.control.reasons import DecisionContext, derive_reasons
from netqos.model.levels import Level, PerLevel
from netqos.model.traffic import Decision, Unit
from netqos.recording.replay import Difference, Mismatch, ReplayResult, UnitStatistics

COMPARISON_NOTE = (
    "The recorded traffic is replayed unchanged. Real senders would have reacted to different ceilings, "
    "so this shows what the other policy would have decided, not what would have been sent."
)
COLUMNS = (
    Column(head="level"),
    Column(head="mean ceiling", right=True),
    Column(head="lowest", right=True),
    Column(head="changes", right=True),
)
COMPARISON_COLUMNS = (
    Column(head="level"),
    Column(head="mean ceiling", right=True),
    Column(head="other", right=True),
    Column(head="lowest", right=True),
    Column(head="other", right=True),
    Column(head="changes", right=True),
    Column(head="other", right=True),
)


def show(screen: Screen, result: ReplayResult, *, compares: bool, limit: int) -> None:
    """Print the result. With `compares`, add the other policy's figures and its first `limit` differences."""
    screen.prose(*_source(result), hang=2)
    screen.prose(*_verdict(result), hang=2)
    for mismatch in result.unequal[:limit]:
        _show_unequal(screen, mismatch)
    for unit, tally in result.recorded.items():
        screen.line()
        _show_unit(screen, unit, tally, result.other.get(unit) if compares else None)
    if compares and result.decisions:
        screen.line()
        _show_differences(screen, result, limit)
        screen.line()
        screen.prose(Span(COMPARISON_NOTE, "dim"))


def _source(result: ReplayResult) -> Iterator[Span | str]:
    head = result.heads[0]
    began = datetime.fromtimestamp(head.unix_s, UTC).strftime("%Y-%m-%d %H:%M:%S")
    yield from (Span(head.node, "head"), f"  recorded with netqos {head.netqos} from {began} UTC, ")
    yield f"{count(result.rounds, 'round')}, {count(result.decisions, 'decision')}"
    if result.gaps:
        yield Span(f", {count(len(result.gaps), 'gap')}", "warn")


def _verdict(result: ReplayResult) -> Iterator[Span | str]:
    if result.unequal_count:
        text = f"{count(result.unequal_count, 'decision')} did not match the recording"
        yield from (Span(text, "bad"), ": the file was edited, or this version of netqos decides differently")
    elif result.decisions:
        yield from (Span("every decision matches the recording", "good"), "")
    else:
        yield Span("the recording has no decisions to replay", "warn")


def _show_unequal(screen: Screen, mismatch: Mismatch) -> None:
    recorded, again = (_ceilings(decision) for decision in (mismatch.recorded, mismatch.again))
    screen.prose(f"  line {mismatch.line}: recorded {recorded}, now {again}", hang=4)


def _ceilings(decision: Decision | None) -> str:
    if decision is None:
        return "nothing"
    text = ", ".join(f"{level.name} {short(decision.ceilings_bps[level])}" for level in Level)
    if decision.headroom_bps:
        text += f", headroom {short(decision.headroom_bps)}"
    return f"{text} ({'in' if decision.contention else 'no'} contention)"


def _show_unit(screen: Screen, unit: Unit, tally: UnitStatistics, other: UnitStatistics | None) -> None:
    text = f"  {span(tally.seconds)}, {span(tally.contention_s)} of it in contention"
    text += f", {count(tally.writes, 'change')}"
    if other is not None:
        text += f"; other: {span(other.contention_s)} in contention, {count(other.writes, 'change')}"
    screen.prose(Span(f"{DIRECTION_NAMES[unit.direction.value]} {unit.device}", "head"), text, hang=2)
    rows = [[level.name, *_cells(level, tally, other)] for level in Level]
    screen.table(COLUMNS if other is None else COMPARISON_COLUMNS, rows, indent=2)


def _cells(level: Level, tally: UnitStatistics, other: UnitStatistics | None) -> Iterator[Span | str]:
    index = level.value
    both = [tally] if other is None else [tally, other]
    for figures in (
        [short(statistics.mean_bps(level)) for statistics in both],
        [short(statistics.lowest_bps[index]) for statistics in both],
        [str(statistics.changes[index]) for statistics in both],
    ):
        yield figures[0]
        yield from (Span(figure, "warn" if figure != figures[0] else "") for figure in figures[1:])


def _show_differences(screen: Screen, result: ReplayResult, limit: int) -> None:
    if not result.differing:
        screen.line("the other policy would have decided the same at every tick")
        return
    screen.prose(
        f"{count(result.differing, 'tick')} would have been decided differently, starting with "
        "(rates are of that tick alone):",
        hang=2,
    )
    for difference in result.differences[:limit]:
        decision = difference.baseline.decision
        when = clock(difference.unix_s)
        unit = f"{DIRECTION_NAMES[decision.unit.direction.value]} {decision.unit.device}"
        screen.prose(f"  {when}  ", Span(unit, "head"), f"  (line {difference.line})", hang=4)
        screen.prose(f"    recorded  {_describe(difference.baseline)}", hang=14)
        screen.prose(f"    other     {_describe(difference.other)}", hang=14)


def _describe(context: DecisionContext) -> str:
    return f"{_ceilings(context.decision)}; {describe_decision(derive_reasons(context))}"


def as_json(result: ReplayResult, *, compares: bool) -> Json:
    """Convert the result to the --json object."""
    head = result.heads[0]
    return {
        "node": head.node,
        "netqos": head.netqos,
        "unix_s": head.unix_s,
        "rounds": result.rounds,
        "decisions": result.decisions,
        "gaps": [{"why": gap.why, "rounds": gap.rounds} for gap in result.gaps],
        "equal": not result.unequal_count,
        "unequal_decisions": result.unequal_count,
        "unequal": [_unequal_json(mismatch) for mismatch in result.unequal],
        "units": [
            _unit_json(unit, tally, result.other.get(unit) if compares else None)
            for unit, tally in result.recorded.items()
        ],
        "differing_ticks": result.differing if compares else None,
        "differences": [_difference_json(difference) for difference in result.differences],
        "note": COMPARISON_NOTE if compares else "",
    }


def _unequal_json(mismatch: Mismatch) -> Json:
    return {
        "line": mismatch.line,
        "recorded": _decision_json(mismatch.recorded),
        "again": _decision_json(mismatch.again),
    }


def _unit_json(unit: Unit, tally: UnitStatistics, other: UnitStatistics | None) -> Json:
    return {
        "device": unit.device,
        "direction": unit.direction.value,
        "recorded": _tally_json(tally),
        "other": _tally_json(other) if other is not None else None,
    }


def _tally_json(tally: UnitStatistics) -> Json:
    return {
        "decisions": tally.decisions,
        "seconds": round(tally.seconds, 6),
        "contention_s": round(tally.contention_s, 6),
        "changes": tally.writes,
        "levels": {
            level.name: {
                "mean_ceiling_bps": tally.mean_bps(level),
                "lowest_ceiling_bps": tally.lowest_bps[level.value],
                "changes": tally.changes[level.value],
            }
            for level in Level
        },
    }


def _difference_json(difference: Difference) -> Json:
    decision = difference.baseline.decision
    return {
        "line": difference.line,
        "unix_s": round(difference.unix_s, 6),
        "device": decision.unit.device,
        "direction": decision.unit.direction.value,
        "recorded": _context_json(difference.baseline),
        "other": _context_json(difference.other),
    }


def _context_json(context: DecisionContext) -> Json:
    return {
        **(_decision_json(context.decision) or {}),
        "reason_text": describe_decision(derive_reasons(context)),
    }


def _decision_json(decision: Decision | None) -> Json | None:
    if decision is None:
        return None
    return {
        "contention": decision.contention,
        "rates_bps": _by_level(decision.rates_bps),
        "ceilings_bps": _by_level(decision.ceilings_bps),
        "room_bps": decision.room_bps,
        "headroom_bps": decision.headroom_bps,
    }


def _by_level(values: PerLevel[int]) -> dict[str, int]:
    return {level.name: values[level] for level in Level}
