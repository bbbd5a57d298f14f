"""The image built from daemonset/Containerfile: contents, size and reproducibility."""

from __future__ import annotations

import contextlib
import json
import re
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest

from netqos import __version__
from netqos.rig.namespaces import sweep
from testbed.environment import ROOT
from testbed.node.real_node import wait_until
from tests.node.remains import descendants, leftovers, live_processes
from tools.image import build

MIB = 1 << 20
MAX_SIZE = 160 * MIB
"""The most that the image may add to its base."""

SBOM = "usr/share/netqos/sbom.cdx.json"
BUILD_TOOLS = re.compile(r"(^|/)(pip|pip3|ensurepip|uv|gcc|cc|cpp|ld|as|make|g\+\+|cargo|rustc|go)$")


class Archive:
    """An image archive: the base layers plus the netqos layer."""

    def __init__(self, path: Path) -> None:
        self._tar = tarfile.open(path)  # noqa: SIM115 - closed with the archive
        (manifest,) = json.loads(self._read("manifest.json"))
        self._layers: list[str] = manifest["Layers"]
        self.config: dict[str, Any] = json.loads(self._read(manifest["Config"]))
        self.files = self._files()

    def close(self) -> None:
        self._tar.close()

    @property
    def layers(self) -> list[str]:
        """The layers' content digests, base first."""
        digests: list[str] = self.config["rootfs"]["diff_ids"]
        return digests

    def layer(self, number: int) -> tarfile.TarFile:
        return tarfile.open(fileobj=self._tar.extractfile(self._layers[number]))

    def _files(self) -> set[str]:
        """Return the names of all files that a container sees, without directories."""
        names: set[str] = set()
        for number in range(len(self._layers)):
            with self.layer(number) as layer:
                for member in layer:
                    folder, _, name = member.name.rpartition("/")
                    if name.startswith(".wh."):
                        deleted = f"{folder}/{name.removeprefix('.wh.')}".lstrip("/")
                        names = {
                            seen for seen in names if seen != deleted and not seen.startswith(f"{deleted}/")
                        }
                    elif not member.isdir():
                        names.add(member.name)
        return names

    def read(self, name: str) -> bytes:
        """Return a file from the netqos layer."""
        with self.layer(-1) as layer:
            file = layer.extractfile(name)
            assert file is not None, name
            return file.read()

    def _read(self, name: str) -> bytes:
        file = self._tar.extractfile(name)
        assert file is not None, name
        return file.read()


@pytest.fixture(scope="module")
def image(image_archive: Path) -> Iterator[Archive]:
    archive = Archive(image_archive)
    yield archive
    archive.close()


def read_sbom(image: Archive) -> dict[str, Any]:
    sbom: dict[str, Any] = json.loads(image.read(SBOM))
    return sbom


def test_size_over_the_base_is_bounded(image: Archive) -> None:
    assert len(image.layers) == 2
    with image.layer(-1) as layer:
        size = sum(member.size for member in layer)
    assert 20 * MIB < size <= MAX_SIZE


def test_the_standard_library_has_bytecode_for_netqosctl(image: Archive) -> None:
    """The base's is missing, or stale because the build resets the files' times."""
    with image.layer(-1) as layer:
        assert [name for name in layer.getnames() if re.match(r"usr/.*/http/__pycache__/client\.", name)]


def test_no_build_tools_remain(image: Archive) -> None:
    assert {name for name in image.files if BUILD_TOOLS.search(name)} == set()
    assert {
        name for name in image.files if name.startswith(("src/", "root/.cache", "run/secrets", "opt/uv"))
    } == set()


def test_every_module_has_hash_based_bytecode(image: Archive) -> None:
    installed = {name for name in image.files if name.startswith("opt/netqos/lib/")}
    modules = {name for name in installed if name.endswith(".py")}
    compiled = {re.sub(r"__pycache__/(.*)\.cpython-\d+\.pyc$", r"\1.py", name) for name in installed}
    assert modules - compiled == set()
    sample = next(name for name in installed if name.endswith("netqos/__pycache__/__init__.cpython-311.pyc"))
    assert image.read(sample)[4:8] == b"\x01\0\0\0"


def test_sbom_matches_the_installed_packages(image: Archive) -> None:
    listed = {component["purl"].partition("?")[0] for component in read_sbom(image)["components"]}
    status = image.read("var/lib/dpkg/status").decode()
    entries = [dict(re.findall(r"^(\S+): (.*)$", text, re.MULTILINE)) for text in status.split("\n\n")]
    debian = {
        f"pkg:deb/debian/{entry['Package']}@{quote(entry['Version'], safe='')}" for entry in entries if entry
    }
    installed = {
        f"pkg:pypi/{match[1].lower().replace('_', '-')}@{match[2]}"
        for name in image.files
        if (match := re.search(r"/([^/]+)-([^/-]+)\.dist-info/METADATA$", name))
    }
    assert listed == debian | (installed - {f"pkg:pypi/netqos@{__version__}"})


def test_python_packages_match_the_lock_file(image: Archive) -> None:
    lock = (ROOT / "requirements.lock").read_text(encoding="utf-8")
    for component in read_sbom(image)["components"]:
        if component["purl"].startswith("pkg:pypi/"):
            assert f"\n{component['name']}=={component['version']} " in f"\n{lock}"
            accepted = [
                entry["value"].replace("sha256:", "--hash=sha256:") for entry in component["properties"]
            ]
            assert accepted
            assert all(entry in lock for entry in accepted)


def test_the_image_starts_as_the_previous_release_does(image: Archive, previous_archive: Path) -> None:
    """Users' own manifests rely on the entry point, the default arguments and the PATH."""
    with contextlib.closing(Archive(previous_archive)) as previous:
        for key in ("Entrypoint", "Cmd", "Env"):
            assert image.config["config"][key] == previous.config["config"][key]


_BUILDER = """
import sys
from pathlib import Path
from tools import image

getattr(image, sys.argv[1])(Path(sys.argv[2]))
"""


@pytest.mark.timeout(240)
@pytest.mark.parametrize(
    ("step", "at"),
    [("build", "storage-untar"), ("make_base", "/usr/lib/apt/methods/")],
    ids=["image", "base"],
)
def test_killed_build_leaves_nothing_behind(image: Archive, tmp_path: Path, step: str, at: str) -> None:
    before = temporary_files()
    builder = subprocess.Popen([sys.executable, "-c", _BUILDER, step, tmp_path / "never.tar"], cwd=ROOT)
    wait_until(lambda: any(at in command for command in commands(builder.pid)), "the build is running", 60)
    children = descendants(builder.pid)
    builder.kill()
    builder.wait()
    wait_until(lambda: children.isdisjoint(dict(live_processes())), "no process is left", 10)
    sweep()
    assert leftovers(builder.pid) == []
    assert temporary_files() - before == set()


def temporary_files() -> set[Path]:
    """Return the files that build tools create in the default temporary directories."""
    names = ("mmdebstrap*", "buildah*", "storage*", "container_images_*")
    places = (Path(tempfile.gettempdir()), Path("/var/tmp"))
    return {path for place in places for name in names for path in place.glob(name)}


def commands(ancestor: int) -> list[str]:
    command_lines = []
    for pid in descendants(ancestor):
        with contextlib.suppress(OSError):
            command_lines.append(Path(f"/proc/{pid}/cmdline").read_text(encoding="utf-8", errors="replace"))
    return command_lines


@pytest.mark.timeout(900)
def test_build_is_reproducible(image: Archive, tmp_path: Path) -> None:
    build(tmp_path / "again.tar")
    again = Archive(tmp_path / "again.tar")
    assert again.layers == image.layers
    assert again.config == image.config
    again.close()
