"""Which stages `.ci/run` starts, and its exit status. A script that only prints its arguments stands for `./dev`."""

import os
import shutil
import subprocess

import pytest

from testbed.environment import ROOT

LAST_STAGES = ["nic-counters", "default-qdiscs", "fast-nodes", "control-planes", "upgrades"]


def run_ci(folder, *, used_minutes=0, failing="nothing"):
    shutil.copytree(ROOT / ".ci", folder / ".ci")
    (folder / "dev").write_text(f'#!/bin/bash\necho "ran $*"\n[[ $* != *{failing}* ]]\n')
    (folder / "dev").chmod(0o755)
    env = os.environ | {"SECONDS": str(60 * used_minutes)}  # bash counts on from this value
    return subprocess.run(["bash", folder / ".ci/run"], env=env, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    ("used_minutes", "left_out"), [(45, []), (60, ["control-planes"]), (85, LAST_STAGES)]
)
def test_a_stage_that_cannot_finish_in_time_is_named_and_not_started(tmp_path, used_minutes, left_out):
    result = run_ci(tmp_path, used_minutes=used_minutes)
    assert result.returncode == 0
    assert "ran test --extended default namespaces" in result.stdout
    for stage in LAST_STAGES:
        assert (f"NOT RUN: {stage}," in result.stdout) == (stage in left_out)
        assert (f"ran test --extended {stage}" in result.stdout) == (stage not in left_out)


@pytest.mark.parametrize("failing", ["check", "default", *LAST_STAGES])
def test_any_failure_fails_the_run_and_the_other_parts_still_run(tmp_path, failing):
    result = run_ci(tmp_path, failing=failing)
    assert result.returncode == 1
    assert "ran test --extended upgrades" in result.stdout
