"""Play the phases in order, and repeat a phase that a stall left unjudged. A true miss is never repeated."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Protocol

from netqos.cli.demo.scenario import Phase, Scenario
from netqos.cli.demo.verdict import PhaseResult, Recording, judge

MAX_REPEATS = 4


class Player(Protocol):
    """The source of the phases' traffic and measurements."""

    def run(self, phase: Phase) -> Recording:
        """Play one phase, and return a recording with its span."""
        ...

    def rewind(self, previous: Phase | None) -> None:
        """Restore the flows and limits of the previous phase; None means that nothing runs."""
        ...


def will_repeat(result: PhaseResult) -> bool:
    """Return whether the phase runs again."""
    return result.is_unjudged and result.span.repeats < MAX_REPEATS


def play_phases(scenario: Scenario, player: Player, report: Callable[[PhaseResult], None]) -> list[Recording]:
    """Report every run of a phase, and return the recording of each phase's last run."""
    recordings = []
    previous = None
    for phase in scenario.phases:
        for repeats in range(MAX_REPEATS + 1):
            recording = player.run(phase)
            span = replace(recording.spans[0], repeats=repeats)
            recording = replace(recording, spans=(span,))
            (result,) = judge(scenario, recording).phases
            report(result)
            if not will_repeat(result):
                recordings.append(recording)
                break
            # Going on with the running flows would hide a shaper that is slow to react to the phase's change.
            player.rewind(previous)
        previous = phase
    return recordings
