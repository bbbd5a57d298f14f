from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from netqos.rig.namespaces import scratch_folder, sweep_folders

HOLDER = """
import signal
from netqos.rig.namespaces import scratch_folder

with scratch_folder("held") as folder:
    (folder / "inner").mkdir()
    print(folder, flush=True)
    signal.pause()
"""


def test_scratch_folder_is_removed_on_interrupt() -> None:
    made: list[Path] = []

    def fill() -> None:
        with scratch_folder("short") as folder:
            made.append(folder)
            (folder / "file").write_text("some", encoding="ascii")
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        fill()
    assert [folder.exists() for folder in made] == [False]


def test_sweep_removes_only_folders_of_dead_owners() -> None:
    with scratch_folder("mine") as mine:
        holder = subprocess.Popen([sys.executable, "-c", HOLDER], stdout=subprocess.PIPE, text=True)
        assert holder.stdout is not None
        held = Path(holder.stdout.readline().strip())
        sweep_folders()
        assert (held / "inner").is_dir()
        holder.kill()
        holder.communicate()
        sweep_folders()
        assert (held.exists(), mine.exists()) == (False, True)
