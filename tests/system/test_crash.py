"""An unexpected exception stops the daemon and is logged with its traceback."""

from __future__ import annotations

import json
import sys
from pathlib import Path

from netqos.rig.namespaces import Namespace

PROGRAM = """
import sys
import netqos.runtime.reconciler as reconciler

def compose(**_inputs):
    raise ZeroDivisionError("injected by the test")

reconciler.compose = compose
from netqos.cli.daemon import main
sys.exit(main(["--config", sys.argv[1]]))
"""


def test_unexpected_exception_is_logged_before_the_daemon_stops(tmp_path: Path) -> None:
    paths = {"net": str(tmp_path / "net"), "socket": str(tmp_path / "s"), "state": str(tmp_path / "state")}
    config = tmp_path / "netqos.yaml"
    settings = {"kubernetes": {"enable": False}, "metrics": {"listen": None}, "paths": paths}
    config.write_text(json.dumps(settings), encoding="utf-8")
    namespace = Namespace("crash")
    try:
        done = namespace.run([sys.executable, "-c", PROGRAM, str(config)], check=False)
    finally:
        namespace.remove()
    lines = [json.loads(line) for line in done.stderr.splitlines()]
    assert (done.returncode, [record["event"] for record in lines]) == (
        1,
        ["started", "mode-chosen", "failed", "stopped"],
    )
    assert "ZeroDivisionError: injected by the test" in lines[2]["exception"]
