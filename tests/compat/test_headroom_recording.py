"""Recorded decisions about headroom and bursts replay unchanged. The recordings in `released/` have neither.

netqosd 0.7.0 made these on a rig with tc, a line of 100M, a total of 98M, and a heartbeat to a pod in L1. A pod in L2
fetched 8 objects of 400 kB every second, or ran 64 downloads.
"""

import json
from pathlib import Path

import pytest

from netqos.cli.ctl import main as netqosctl_main
from netqos.recording.format import RecordedRound, RoundReader


def rounds_of(recording):
    entries = RoundReader().read(enumerate(recording.read_text().splitlines(), start=1))
    return [entry for entry in entries if isinstance(entry, RecordedRound)]


@pytest.mark.parametrize(("job", "field"), [("bursts", "standby_bps"), ("downloads", "bps")])
def test_a_recording_with_headroom_replays_to_the_same_decisions(job, field, capsys):
    recording = Path(__file__).parent / "recordings" / f"{job}.jsonl"
    rounds = rounds_of(recording)
    assert any(getattr(state.headroom, field) for state in rounds[0].begins.states.values())
    assert any(decision.headroom_bps for recorded in rounds for decision in recorded.decisions)
    assert netqosctl_main(["replay", "--json", str(recording)]) == 0
    assert json.loads(capsys.readouterr().out)["equal"]
