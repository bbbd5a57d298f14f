"""The GitHub workflows, as far as they can be checked without GitHub."""

import re
import subprocess

from testbed.environment import ROOT

WORKFLOWS = sorted((ROOT / ".github" / "workflows").iterdir())


def test_actionlint_accepts_the_workflows(upstream_programs):
    command = [upstream_programs["actionlint"], *WORKFLOWS]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert (result.returncode, result.stdout) == (0, "")


def test_the_workflows_call_only_commands_that_dev_has():
    usage = subprocess.check_output([ROOT / "dev", "help"], text=True)
    called = {name for path in WORKFLOWS for name in re.findall(r"\./dev ([a-z-]+)", path.read_text())}
    assert {"release", "docs"} <= called <= set(re.findall(r"^  ([a-z-]+)", usage, re.MULTILINE))
