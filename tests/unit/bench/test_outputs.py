from __future__ import annotations

from pathlib import Path

import pytest

from bench.harness.outputs import require_writable, save, write
from netqos.errors import NetqosError, Rejected


def test_write_leaves_no_temporary_file(tmp_path: Path) -> None:
    path = tmp_path / "r.json"
    path.write_text("earlier")
    write(path, "new")
    assert (path.read_text(), list(tmp_path.iterdir())) == ("new", [path])


@pytest.mark.parametrize("target", ["/dev/null", "file"])
def test_symlink_is_written_through_and_kept(tmp_path: Path, target: str) -> None:
    link, file = tmp_path / "stdout", tmp_path / "file"
    file.touch()
    link.symlink_to(target)
    require_writable((link, None))
    write(link, "text")
    assert (str(link.readlink()), sorted(tmp_path.iterdir())) == (target, [file, link])
    assert file.read_text() == ("text" if target == "file" else "")


@pytest.mark.parametrize("name", [".", "nowhere/r.json", "file/r.json", "round/r.json", "x" * 300])
def test_unwritable_path_is_reported(tmp_path: Path, name: str) -> None:
    (tmp_path / "file").touch()
    (tmp_path / "round").symlink_to("round")
    with pytest.raises(Rejected, match="cannot be written there"):
        require_writable((None, tmp_path / name))
    with pytest.raises(NetqosError, match="cannot be written: "):
        write(tmp_path / name, "text")
    assert sorted(entry.name for entry in tmp_path.iterdir()) == ["file", "round"]


def test_unsearchable_folder_is_rejected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object, **__: object) -> None:
        raise PermissionError

    monkeypatch.setattr(Path, "stat", refuse)  # permissions do not stop root
    with pytest.raises(Rejected, match="cannot be written there"):
        require_writable((tmp_path / "r.json",))


def test_one_failed_output_does_not_block_the_others(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "r.md"
    assert not save([(Path("/dev/full"), lambda: "text"), (None, lambda: "text"), (path, lambda: "page")])
    assert capsys.readouterr().err == "bench: /dev/full: cannot be written: No space left on device\n"
    assert path.read_text() == "page"
    assert save([(path, lambda: "again")])
