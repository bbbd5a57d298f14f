"""One wheel contains the daemon and its backends, with type markers, commands and entry points."""

from __future__ import annotations

import configparser
import os
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from netqos import __version__
from testbed.environment import ROOT

PACKAGES = ("netqos", "netqos_ebpf", "netqos_tc", "netqos_terway")

LOAD_ENTRY_POINTS = """
import importlib.metadata, sys
for point in importlib.metadata.distribution("netqos").entry_points:
    point.load()
    print(sys.modules[point.module].__file__)
"""


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> zipfile.Path:
    folder = tmp_path_factory.mktemp("dist")
    command = [sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", str(folder)]
    subprocess.run(command, cwd=ROOT, check=True, capture_output=True)
    (built,) = folder.glob("*.whl")
    return zipfile.Path(built)


def test_wheel_contains_only_the_two_source_roots(wheel: zipfile.Path) -> None:
    names = {entry.name for entry in wheel.iterdir()}
    assert names == {*PACKAGES, f"netqos-{__version__}.dist-info"}


def test_every_entry_point_loads_from_the_wheel(wheel: zipfile.Path, tmp_path: Path) -> None:
    # Avoid `wheel.root`: after its folders are listed, it names entries that the archive lacks.
    with zipfile.ZipFile(str(wheel.root.filename)) as archive:
        archive.extractall(tmp_path)
    done = subprocess.run(
        [sys.executable, "-c", LOAD_ENTRY_POINTS],
        env={**os.environ, "PYTHONPATH": str(tmp_path)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    files = done.stdout.split()
    assert len(files) == 7
    assert [file for file in files if not file.startswith(str(tmp_path))] == []


@pytest.mark.parametrize("package", PACKAGES)
def test_packages_are_typed(wheel: zipfile.Path, package: str) -> None:
    assert (wheel / package / "__init__.py").is_file()
    assert (wheel / package / "py.typed").is_file()


def test_declares_commands_and_backends(wheel: zipfile.Path) -> None:
    declared = configparser.ConfigParser()
    declared.read_string((wheel / f"netqos-{__version__}.dist-info" / "entry_points.txt").read_text())
    assert dict(declared["console_scripts"]) == {
        "kubectl-netqos": "netqos.cli.kubectl.main:main",
        "netqos-controller": "netqos.cluster.runtime.main:main",
        "netqosctl": "netqos.cli.ctl:main",
        "netqosd": "netqos.cli.daemon:main",
    }
    assert dict(declared["netqos.backends"]) == {
        "ebpf": "netqos_ebpf:create",
        "tc": "netqos_tc:create",
        "terway": "netqos_terway:create",
    }


def test_wheel_includes_the_bpf_object(wheel: zipfile.Path) -> None:
    path = "netqos_ebpf/netqos.bpf.o"
    assert (wheel / path).read_bytes() == (ROOT / "plugins" / path).read_bytes()
    assert (wheel / "netqos/host/evidence/counting.bpf.o").is_file()
    assert (wheel / "netqos/host/windows/windows.bpf.o").is_file()


def test_wheel_includes_the_license(wheel: zipfile.Path) -> None:
    assert (wheel / f"netqos-{__version__}.dist-info" / "licenses" / "LICENSE").is_file()
