"""The released daemon's decisions about headroom and bursts replay unchanged. The stored recordings have neither."""

import json
import subprocess

import pytest

from netqos.cli.ctl import main as netqosctl_main
from netqos.model.levels import Level
from netqos.recording.format import RecordedRound, RoundReader
from netqos.rig.daemon import document, netqosctl, running
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from netqos.testing.states import M
from testbed.namespaces.batch_jobs import Job, batch_job
from testbed.namespaces.hop_line import add_line
from testbed.namespaces.thin_flows import HEARTBEAT, thin_flow
from testbed.waiting import wait_until
from tests.compat.release import LATEST

pytestmark = [pytest.mark.kernel("htb", "tbf", "u32", "nft", "ifb", "clsact", "bridge"), pytest.mark.serial]

LEVELS = {"service": Level.L1, "batch": Level.L2}
JOBS = {"standby_bps": Job(8, object_bytes=400_000, every_s=1), "bps": Job(64)}
"""The job that raises each field of `HeadroomState`."""


def first_headroom_states(recording):
    entries = RoundReader().read(enumerate(recording.read_text().splitlines(), start=1))
    first = next(entry for entry in entries if isinstance(entry, RecordedRound))
    return [state.headroom for state in first.begins.states.values()]


def test_recordings_of_bursts_and_of_steady_downloads_replay_to_the_same_decisions(tmp_path, capsys):
    env = LATEST.unpack(tmp_path)
    recording = tmp_path / "recording.jsonl"
    with Rig(tuple(LEVELS), network=Network(hop=True)) as rig:
        add_line(rig, 100 * M)
        service = rig.pod("service")
        config = document(rig, LEVELS, node={"bandwidth": {"tx": "98M", "rx": "98M"}})
        with (
            running(rig, config, env=env) as daemon,
            thin_flow(rig.wire, service, service.address, HEARTBEAT) as ask,
        ):

            def is_recorded_with(field):
                recording.unlink(missing_ok=True)
                command = netqosctl(daemon, ["record", str(recording), "--for", "2s"])
                subprocess.run(command, env=env, check=True, capture_output=True)
                return any(getattr(state, field) for state in first_headroom_states(recording))

            ask(180)
            for field, job in JOBS.items():
                with batch_job(job, [rig.pod("batch")], rig.wire):
                    wait_until(lambda field=field: is_recorded_with(field))
                assert netqosctl_main(["replay", "--json", str(recording)]) == 0
                assert json.loads(capsys.readouterr().out)["equal"]
