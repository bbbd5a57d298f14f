"""`./dev demo cluster`, and the tutorial that starts from it."""

import re
import subprocess
from xml.etree import ElementTree as ET

import pytest

from testbed.environment import ROOT
from tests.tutorials import Shell, run_step, steps

pytestmark = [pytest.mark.kernel, pytest.mark.timeout(400), pytest.mark.usefixtures("upstream_programs")]


def test_the_demo_shows_refusals_usage_and_better_placement(tmp_path):
    picture = tmp_path / "claims.svg"
    command = [ROOT / "dev", "demo", "cluster", f"--picture={picture}"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    output = " ".join(done.stdout.split())
    assert output.count("denied the request") == 3
    assert re.search(r"uplink Shared 800M 1G", output)
    before, after = re.findall(r"over capacity: (\d) of 6 nodes, (\d) of 2 racks; pending pods: (\d)", output)
    assert before == ("3", "1", "0")
    assert after == ("0", "0", "0")
    assert {"rack a", "node b3"} <= set(ET.parse(picture).getroot().itertext())


def test_every_command_of_the_tutorial_prints_the_documented_output():
    listed = steps((ROOT / "docs/cluster/tutorial.md").read_text(encoding="utf-8"))
    assert len(listed) > 10
    with Shell() as shell:
        for step in listed:
            run_step(shell, step)
