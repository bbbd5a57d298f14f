"""Recordings with headroom, which those in `released/` lack.

netqosd 0.7.0 made these on a rig with tc, a line of 100M, a total of 98M, and a heartbeat to a pod in L1. A pod in L2
fetched 8 objects of 400 kB every second, or ran 64 downloads.
"""

from pathlib import Path

import pytest

from netqos.cli.ctl import main as netqosctl_main
from netqos.recording.format import RecordedRound, RoundReader


def rounds_of(recording):
    entries = RoundReader().read(enumerate(recording.read_text().splitlines(), start=1))
    return [entry for entry in entries if isinstance(entry, RecordedRound)]


RECORDINGS = Path(__file__).parent / "recordings"


@pytest.mark.parametrize("job", ["bursts", "downloads"])
def test_a_recording_with_headroom_opens_whole_and_the_replay_names_what_differs(job, capsys):
    """That release also kept headroom between bursts, so some decisions differ."""
    recording = RECORDINGS / f"{job}.jsonl"
    rounds = rounds_of(recording)
    assert len(rounds) == recording.read_text().count('{"round"')
    assert any(decision.headroom_bps for recorded in rounds for decision in recorded.decisions)
    assert netqosctl_main(["replay", str(recording)]) == 1
    assert "headroom 19.6M" in " ".join(capsys.readouterr().out.split())
