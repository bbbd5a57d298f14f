"""What must start small does: the heavy dependencies are loaded by those who use them, when they do."""

from __future__ import annotations

import subprocess
import sys

from tools.version import VERSION

HEAVY = ("kubernetes", "prometheus_client", "pyroute2")
PRINT_LOADED = f"\nimport sys; print(*[name for name in {HEAVY} if name in sys.modules])"
ASK_VERSION = """
import sys
sys.argv = ["netqosd", "--version"]
from netqos.cli.daemon import main
try:
    code = main()
except SystemExit as exit:
    code = exit.code
assert not code, code
"""


def run(code: str) -> list[str]:
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


def test_importing_the_package_loads_nothing_heavy() -> None:
    assert run("import netqos" + PRINT_LOADED) == [""]


def test_asking_the_version_loads_nothing_heavy() -> None:
    version, loaded = run(ASK_VERSION + PRINT_LOADED)
    assert VERSION in version
    assert loaded == ""


def test_the_kubernetes_client_is_imported_only_when_credentials_are_loaded() -> None:
    assert run("import sys, netqos.runtime.startup.supervisor; print('kubernetes' in sys.modules)") == [
        "False"
    ]


def test_the_status_command_loads_neither_the_control_loop_nor_the_desired_state() -> None:
    """The plugin runs it in the agents' pods, where imports are most of its CPU time."""
    loaded = run("import sys, netqos.cli.dispatch, netqos.cli.commands.status; print(*sys.modules)")[
        0
    ].split()
    slow = {"netqos.engine.control", "netqos.model.desired", "netqos.status.schema", "importlib.resources"}
    assert slow.intersection(loaded) == set()
