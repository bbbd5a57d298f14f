"""netqosctl simulate: predict rates for a policy and a traffic demand, without a daemon.

The traffic is modelled; the control loop is the daemon's own code.
"""

from __future__ import annotations

from pathlib import Path

from netqos.cli.client import InputRejected, Json
from netqos.cli.commands.base import DONE, Call
from netqos.cli.output.format import count, rate
from netqos.cli.output.progress import Progress
from netqos.cli.output.screen import Column, Screen, Span
from netqos.cli.text_file import display_name, read_text
from netqos.errors import Rejected
from netqos.model.levels import Direction, Level
from netqos.simulation.predict import Phase, Prediction, predict
from netqos.simulation.scenario import Scenario, read_scenario

ONE_LINK = "the model has one link per direction, and takes each workload's level from the scenario"
LEVELS = (
    Column(head="level"),
    Column(head="rate", right=True),
    Column(head="guarantee", right=True),
    Column(head="ceiling", right=True),
    Column(head="ceiling now", right=True),
)
WORKLOADS = (
    Column(head="workload", flexible=True),
    Column(head="level"),
    Column(head="rate", right=True),
    Column(head="limit", right=True),
    Column(head="dropped", right=True),
)


def run(call: Call) -> int:
    """Run the scenario and print the prediction."""
    scenario = load_scenario(call.arguments.file)
    prediction = run_scenario(call.screen, scenario)
    for notice in scenario.notices:
        call.screen.note(f"warning: {notice.subject}: {notice.message}", hint=notice.hint)
    if scenario.unused:
        call.screen.note(f"not simulated: {', '.join(scenario.unused)}", hint=ONE_LINK)
    if call.wants_json:
        directions = {
            direction_prediction.direction.value: _as_json(direction_prediction)
            for direction_prediction in prediction
        }
        call.screen.json("simulate", {"directions": directions, "unused": list(scenario.unused)})
    else:
        for index, direction_prediction in enumerate(prediction):
            if index:
                call.screen.line()
            _show(call.screen, direction_prediction)
    return DONE


def run_scenario(screen: Screen, scenario: Scenario) -> tuple[Prediction, ...]:
    """Simulate a scenario, showing the progress on a terminal."""
    with Progress(screen.stderr) as progress:

        def report_progress(direction: Direction, at_s: float) -> None:
            label = f"{direction.pod_word}: {at_s:.0f}s of {scenario.length_s:.0f}s"
            progress.update(label, at_s / scenario.length_s)

        return predict(scenario, report_progress)


def load_scenario(name: str) -> Scenario:
    """Read a scenario file; raises `InputRejected` with all its problems."""
    text = read_text(name)
    shown = display_name(name)
    try:
        return read_scenario(text, Path(shown).name)
    except Rejected as problem:
        problems = problem.problems or (problem.message,)
        hint = "docs/loop.md has examples of scenarios"
        raise InputRejected(f"the scenario in {shown} is invalid", hint=hint, problems=problems) from None


def _show(screen: Screen, prediction: Prediction) -> None:
    screen.line(
        Span(prediction.direction.pod_word, "head"), f" under a total of {rate(prediction.total_bps)}"
    )
    for phase in prediction.phases:
        screen.line()
        changes = count(phase.changes, "change of ceilings", "changes of ceilings")
        screen.line(Span(f"from {phase.start_s:g}s to {phase.end_s:g}s", "head"), f", {changes}")
        screen.table(LEVELS, [_level(prediction, phase, level) for level in Level], indent=2)
        screen.line()
        screen.table(WORKLOADS, _workloads(prediction, phase), indent=2)
        screen.line()
        for reason in phase.reasons:
            screen.prose("  ", reason, hang=4)


def _level(prediction: Prediction, phase: Phase, level: Level) -> list[Span | str]:
    band = prediction.bands[level]
    return [
        level.name,
        rate(phase.levels_bps[level]),
        rate(band.guarantee_bps) if band.enabled else "off",
        rate(band.ceiling_bps),
        rate(phase.ceilings_bps[level]),
    ]


def _workloads(prediction: Prediction, phase: Phase) -> list[list[Span | str]]:
    """Build a row per workload, merging consecutive rows with equal figures."""
    rows: list[list[Span | str]] = []
    names: list[tuple[str, str]] = []
    for member in prediction.traffic.members:
        lost_bps = phase.lost_bps[member.name]
        figures = [rate(phase.workloads_bps[member.name]), rate(member.limit_bps), rate(lost_bps or None)]
        if rows and rows[-1][1:] == [member.level.name, *figures]:
            names[-1] = (names[-1][0], member.name)
            rows[-1][0] = f"{names[-1][0]} to {member.name}, each"
        else:
            names.append((member.name, member.name))
            rows.append([member.name, member.level.name, *figures])
    return rows


def _as_json(prediction: Prediction) -> Json:
    return {
        "total_bps": prediction.total_bps,
        "levels": {
            level.name: {
                "enabled": prediction.bands[level].enabled,
                "guarantee_bps": prediction.bands[level].guarantee_bps,
                "ceiling_bps": prediction.bands[level].ceiling_bps,
            }
            for level in Level
        },
        "phases": [_phase_json(prediction, phase) for phase in prediction.phases],
        "series": {
            "at_s": [moment.at_s for moment in prediction.moments],
            "levels": {
                level.name: {
                    "rate_bps": [moment.levels_bps[level] for moment in prediction.moments],
                    "current_ceiling_bps": [moment.ceilings_bps[level] for moment in prediction.moments],
                }
                for level in Level
            },
        },
    }


def _phase_json(prediction: Prediction, phase: Phase) -> Json:
    return {
        "start_s": phase.start_s,
        "end_s": phase.end_s,
        "contention": phase.contention,
        "changes": phase.changes,
        "levels": {
            level.name: {
                "rate_bps": phase.levels_bps[level],
                "current_ceiling_bps": phase.ceilings_bps[level],
            }
            for level in Level
        },
        "workloads": {
            member.name: {
                "level": member.level.name,
                "limit_bps": member.limit_bps,
                "rate_bps": phase.workloads_bps[member.name],
                "dropped_bps": phase.lost_bps[member.name],
            }
            for member in prediction.traffic.members
        },
        "reasons": list(phase.reasons),
    }
