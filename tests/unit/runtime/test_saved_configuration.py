"""Finding the saved configuration when the files are invalid."""

from __future__ import annotations

from pathlib import Path

import pytest

from netqos.errors import Rejected
from netqos.host.checkpoints import AgentCheckpoints
from netqos.host.state import StateFolder
from netqos.runtime.inputs.checkpoint import load_saved_documents, save_config_path, with_searched_folders

GOOD = "policy: {enable: true}\n"


@pytest.fixture
def state(tmp_path: Path) -> Path:
    folder = StateFolder(tmp_path / "state")
    AgentCheckpoints(folder).configuration.save((("netqos.yaml", GOOD),))
    save_config_path(folder, tmp_path / "netqos.yaml")
    return tmp_path / "state"


@pytest.mark.parametrize(
    "broken",
    [
        "paths: {{state: {state}}}\nnods: 1\n",
        "paths:\n  state: '{state}'\npolicy: [\n",
        '{{"paths": {{"state": "{state}"}}, "policy": perhaps}}',
    ],
)
def test_state_folder_is_taken_from_the_invalid_files(tmp_path: Path, state: Path, broken: str) -> None:
    config = tmp_path / "netqos.yaml"
    config.write_text(broken.format(state=state))
    assert load_saved_documents(config, {}) == (("netqos.yaml", GOOD),)


def test_state_folder_falls_back_to_the_systemd_variable(tmp_path: Path, state: Path) -> None:
    config = tmp_path / "netqos.yaml"
    config.write_text("\x00garbage")
    assert load_saved_documents(config, {"STATE_DIRECTORY": str(state)}) == (("netqos.yaml", GOOD),)


def test_checkpoint_of_another_main_file_is_ignored(tmp_path: Path, state: Path) -> None:
    config = tmp_path / "other.yaml"
    config.write_text(f"paths: {{state: {state}}}\nnods: 1\n")
    assert load_saved_documents(config, {}) == ()


def test_valid_files_need_no_checkpoint(tmp_path: Path, state: Path) -> None:
    config = tmp_path / "netqos.yaml"
    config.write_text(f"paths: {{state: {state}}}\n")
    assert load_saved_documents(config, {}) == ()


def test_missing_checkpoint_gives_no_documents(tmp_path: Path) -> None:
    config = tmp_path / "netqos.yaml"
    config.write_text(f"paths: {{state: {tmp_path / 'none'}}}\nnods: 1\n")
    assert load_saved_documents(config, {}) == ()


def test_error_lists_the_searched_folders(tmp_path: Path) -> None:
    config = tmp_path / "netqos.yaml"
    config.write_text(f"paths: {{state: {tmp_path / 'none'}}}\nnods: 1\n")
    reported = with_searched_folders(Rejected("wrong", problems=("nods: unknown",)), config, {})
    assert reported.problems[0] == "nods: unknown"
    assert str(tmp_path / "none") in reported.problems[1]
    config.write_text("nods: 1\n")
    assert "/var/lib/netqos" in with_searched_folders(Rejected("wrong"), config, {}).problems[1]
