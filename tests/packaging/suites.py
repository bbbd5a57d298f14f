"""Run a small test suite in another process, with this project's pytest plugins."""

import os
import subprocess
import sys

from testbed.environment import ROOT

_SETTINGS = """
[pytest]
addopts = -p tests.seeding -p tests.reruns -p tests.tally
markers = real_processes
timeout = 60
"""


def run_module(folder, *arguments, **variables):
    inherited = {name: value for name, value in os.environ.items() if name not in {"CI", "NETQOS_EXPLORE"}}
    environment = {**inherited, "PYTHONPATH": str(ROOT), "NETQOS_TALLY": str(folder / "tally"), **variables}
    command = [sys.executable, "-m", *arguments]
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)


def run_suite(folder, source, *arguments, **variables):
    (folder / "pytest.ini").write_text(_SETTINGS)
    (folder / "test_sample.py").write_text(source)
    return run_module(folder, "pytest", *arguments, **variables)
