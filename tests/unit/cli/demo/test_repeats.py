from __future__ import annotations

from dataclasses import replace

import pytest

from netqos.cli.demo.repeats import MAX_REPEATS, play_phases
from netqos.cli.demo.report import phase_line
from netqos.model.levels import Level
from tests.unit.cli.demo.demodata import SCENARIO, record, stalled

MISSED = record(scale={(2, Level.L1): 0.5})
SPOILED = stalled(MISSED, 1.5)


class Player:
    """Plays the given recordings in the third phase, and flawless ones otherwise."""

    def __init__(self, *recordings):
        self.recordings = list(recordings)
        self.rewound_to = []

    def run(self, phase):
        position = SCENARIO.phases.index(phase)
        recording = self.recordings.pop(0) if position == 2 and self.recordings else record()
        return replace(recording, spans=(recording.spans[position],))

    def rewind(self, previous):
        self.rewound_to.append(previous.title)


def play(player):
    """Return each phase's number of repeats, and the lines about the third phase."""
    results = []
    recordings = play_phases(SCENARIO, player, results.append)
    repeats = [recording.spans[0].repeats for recording in recordings]
    return repeats, [phase_line(SCENARIO, result) for result in results[2:-2]]


def test_a_stalled_phase_runs_again_from_the_previous_one_and_says_so():
    player = Player(SPOILED)
    repeats, lines = play(player)
    assert repeats == [0, 0, 1, 0, 0]
    assert player.rewound_to == ["L1 joins"]
    assert lines[0] == "L0 joins: the machine stalled; repeating it (1 of 4)"
    assert lines[1].endswith(" yes")


def test_a_phase_that_always_stalls_stays_unjudged():
    repeats, lines = play(Player(*[SPOILED] * 20))
    assert repeats == [0, 0, MAX_REPEATS, 0, 0]
    assert lines[-1].endswith(" stalled")


@pytest.mark.parametrize(
    "recording",
    [MISSED, stalled(record(scale={(2, Level.L0): 0.5, (2, Level.L1): 3}), 1.5)],
    ids=["alone", "beside a stalled rate"],
)
def test_a_true_miss_is_never_repeated(recording):
    repeats, lines = play(Player(recording))
    assert repeats == [0] * 5
    assert lines[0].endswith(" no")


def test_a_stall_without_a_miss_causes_no_repeat():
    repeats, _ = play(Player(stalled(record(), 1.5)))
    assert repeats == [0] * 5
