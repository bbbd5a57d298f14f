"""The repository has a fixed set of top-level entries, and its scripts are executable."""

from __future__ import annotations

import os
import re
import subprocess

import pytest

from testbed.environment import ROOT
from tests.packaging.project_files import tracked_files

TOP_LEVEL = {
    "agent",
    "bench",
    "bpf",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "daemonset",
    "dev",
    "docs",
    "LICENSE",
    "mkdocs.yml",
    "plugins",
    "pyproject.toml",
    "README.md",
    "requirements.lock",
    "SECURITY.md",
    "systemd",
    "testbed",
    "tests",
    "tools",
}


def test_top_level_is_the_fixed_set() -> None:
    names = {name.split("/", 1)[0] for name in tracked_files()}
    assert {name for name in names if not name.startswith(".")} <= TOP_LEVEL


def test_no_generated_file_is_tracked() -> None:
    made = (".pyc", ".so", ".egg-info", "uv.lock", ".orig", ".rej")
    assert [name for name in tracked_files() if name.endswith(made)] == []


@pytest.mark.parametrize("name", ["dev", ".ci/run"])
def test_scripts_are_executable_and_parse(name: str) -> None:
    assert os.access(ROOT / name, os.X_OK)
    subprocess.run(["bash", "-n", str(ROOT / name)], check=True)


def test_no_module_imports_a_test_module() -> None:
    """Shared helpers belong in a module of their own, beside the tests or in testbed/."""
    importing = re.compile(r"^\s*(from|import) tests\b.*\btest_", re.MULTILINE)
    sources = [name for name in tracked_files() if name.endswith(".py")]
    assert [name for name in sources if importing.search((ROOT / name).read_text(encoding="utf-8"))] == []
