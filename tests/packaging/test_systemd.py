"""The systemd unit is valid, is hardened as documented, and matches the daemon's exit codes and folders."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable
from configparser import ConfigParser
from pathlib import Path, PurePosixPath

import pytest

from netqos.cli import daemon_command
from netqos.settings.values import PathSettings
from netqos_terway.options import DEFAULT_FOLDER
from testbed.environment import ROOT

UNIT = ROOT / "systemd/netqosd.service"
PROGRAM = "/usr/local/bin/netqosd"

# Exposure by `systemd-analyze security` in tenths, as docs/install/systemd.md states it.
EXPOSURE = 23


@pytest.fixture(autouse=True)
def _systemd(require_kernel: Callable[..., None]) -> None:
    require_kernel("tool:systemd-analyze")


@pytest.fixture
def unit(tmp_path: Path) -> Path:
    """Provide the unit with an executable that exists on this machine."""
    program = tmp_path / "netqosd"
    program.write_text("#!/bin/sh\n")
    program.chmod(0o755)
    text = UNIT.read_text()
    assert text.count(PROGRAM) == 1
    copy = tmp_path / "netqosd.service"
    copy.write_text(text.replace(PROGRAM, str(program)))
    return copy


def values(section: str) -> dict[str, str]:
    parser = ConfigParser(strict=False, interpolation=None)
    parser.optionxform = str  # type: ignore[assignment,method-assign]  # keys as they are written
    parser.read(UNIT)
    return dict(parser[section])


def test_systemd_accepts_every_line(unit: Path) -> None:
    done = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", str(unit)],
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )
    messages = [line for line in done.stderr.splitlines() if "netqosd" in line]
    assert (done.returncode, messages) == (0, [])


def test_exposure_matches_the_documentation(unit: Path) -> None:
    done = subprocess.run(
        [
            "systemd-analyze",
            "security",
            "--offline=true",
            "--json=short",
            f"--threshold={EXPOSURE}",
            str(unit),
        ],
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )
    assert done.returncode == 0, done.stdout
    kept = {check["json_field"]: check["set"] for check in json.loads(done.stdout)}
    assert kept["CapabilityBoundingSet_CAP_SYS_PTRACE"]
    assert kept["CapabilityBoundingSet_CAP_SYS_ADMIN"]
    assert not kept["CapabilityBoundingSet_CAP_NET_ADMIN"]
    assert f"an exposure of {EXPOSURE / 10}" in (ROOT / "docs/install/systemd.md").read_text()


def test_unit_matches_the_daemons_exit_codes() -> None:
    assert values("Service")["RestartPreventExitStatus"].split() == ["2", str(daemon_command.REJECTED)]


def test_unit_matches_the_daemons_folders() -> None:
    paths, service = PathSettings(), values("Service")
    runtime = {PurePosixPath("/run") / name for name in service["RuntimeDirectory"].split()}
    net = PurePosixPath("/run") / paths.net.relative_to("/var/run")  # /var/run is /run
    assert runtime == {paths.socket.parent, net}
    assert PurePosixPath("/var/lib") / service["StateDirectory"] == paths.state
    assert service["ExecStart"] == f"{PROGRAM} --config {daemon_command.DEFAULT_CONFIG}"


def test_unit_allows_loading_the_ingress_classifier(unit: Path) -> None:
    """The capability is not enough: `bpf` is one of the @privileged system calls, which the unit denies."""
    command = ["systemd-analyze", "security", "--offline=true", "--json=short", str(unit)]
    done = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60)
    checks = {check["json_field"]: check for check in json.loads(done.stdout)}
    assert "CAP_BPF" in values("Service")["CapabilityBoundingSet"].split()
    assert "bpf is allowed" in checks["SystemCallFilter_privileged"]["description"]


def test_the_terway_folder_is_created_and_writable() -> None:
    service = values("Service")
    assert service["ReadWritePaths"] == f"-{DEFAULT_FOLDER}"
    program, *_, folder = service["ExecStartPre"].split()
    assert (program, folder) == ("-+/bin/mkdir", DEFAULT_FOLDER)
