"""Creation, takeover and recreation of the status socket's file."""

from __future__ import annotations

import asyncio
import os
import socket
import stat
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from netqos.errors import Fatal
from netqos.server.socket import UnixListener, is_listening, serve_status
from tests.unit.server.serving import send, until
from tests.unit.status.sample import CLOCK, SampleAgent


@pytest.fixture
def directory() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="netqos-") as name:
        yield Path(name)


@pytest.mark.parametrize("umask", [0o000, 0o022, 0o077])
def test_the_socket_has_mode_0660_under_any_umask_and_its_directory_is_created(
    directory: Path, umask: int
) -> None:
    before = os.umask(umask)
    try:
        listener = UnixListener(directory / "a" / "b" / "s")
    finally:
        os.umask(before)
    assert stat.S_IMODE(listener.path.stat().st_mode) == 0o660
    listener.close()
    assert not listener.path.exists()


def test_a_stale_socket_is_taken_over(directory: Path) -> None:
    path = directory / "s"
    dead = socket.socket(socket.AF_UNIX)
    dead.bind(str(path))
    dead.close()
    assert not is_listening(path)
    UnixListener(path).close()


def test_a_second_daemon_fails_and_leaves_the_first_running(directory: Path) -> None:
    first = UnixListener(directory / "s")
    with pytest.raises(Fatal, match="another daemon is listening") as caught:
        UnixListener(directory / "s")
    assert "systemctl stop" in caught.value.hint
    assert first.is_in_place()
    assert is_listening(first.path)
    first.close()


def test_a_daemon_with_a_full_backlog_counts_as_running(directory: Path) -> None:
    path = directory / "s"
    busy = socket.socket(socket.AF_UNIX)
    busy.bind(str(path))
    busy.listen(0)
    waiting = [socket.socket(socket.AF_UNIX) for _ in range(3)]
    for client in waiting:
        client.settimeout(0)
        client.connect_ex(str(path))
    with pytest.raises(Fatal, match="another daemon is listening"):
        UnixListener(path)
    for open_socket in (busy, *waiting):
        open_socket.close()


def test_the_socket_is_never_world_accessible(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    modes = []

    def chmod(path: Path, mode: int) -> None:
        modes.append(stat.S_IMODE(path.stat().st_mode))

    monkeypatch.setattr(Path, "chmod", chmod)
    before = os.umask(0)
    try:
        UnixListener(directory / "s").close()
    finally:
        os.umask(before)
    assert modes == [0o660]


def test_only_one_of_several_concurrent_starts_gets_the_socket(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def slow_check(socket_path: Path) -> bool:
        result = is_listening(socket_path)
        time.sleep(0.02)
        return result

    monkeypatch.setattr("netqos.server.socket.is_listening", slow_check)
    path = directory / "s"
    stale = socket.socket(socket.AF_UNIX)
    stale.bind(str(path))
    stale.close()

    def attempt(_: int) -> UnixListener | None:
        try:
            return UnixListener(path)
        except Fatal:
            return None

    with ThreadPoolExecutor(8) as pool:
        listeners = [listener for listener in pool.map(attempt, range(8)) if listener is not None]
    assert len(listeners) == 1
    assert listeners[0].is_in_place()
    listeners[0].close()


@pytest.mark.parametrize("kind", ["file", "folder", "link"])
def test_a_path_that_is_not_a_socket_is_left_in_place(directory: Path, kind: str) -> None:
    path = directory / "s"
    if kind == "file":
        path.write_text("precious", encoding="ascii")
    elif kind == "folder":
        path.mkdir()
    else:
        path.symlink_to(directory / "elsewhere")
    with pytest.raises(Fatal, match="not a socket"):
        UnixListener(path)
    assert path.is_symlink() or path.exists()


def test_a_path_that_is_too_long_is_a_clear_error(directory: Path) -> None:
    longest = directory / ("x" * (107 - len(str(directory)) - 1))
    UnixListener(longest).close()
    with pytest.raises(Fatal, match=r"108 bytes.* 107") as caught:
        UnixListener(longest.with_name(longest.name + "x"))
    assert "paths.socket" in caught.value.hint


def test_a_directory_that_cannot_be_created_is_a_clear_error(directory: Path) -> None:
    (directory / "file").touch()
    with pytest.raises(Fatal, match="cannot create"):
        UnixListener(directory / "file" / "s")
    with pytest.raises(Fatal, match=r"cannot create|cannot listen"):
        UnixListener(Path("/proc/netqos/s"))


def test_close_keeps_a_file_that_replaced_the_socket(directory: Path) -> None:
    listener = UnixListener(directory / "s")
    listener.path.unlink()
    listener.path.write_text("foreign", encoding="ascii")
    listener.close()
    assert listener.path.read_text(encoding="ascii") == "foreign"


def accepts_connections(path: Path) -> bool:
    """Check by connecting, because the file exists slightly before listen() is called."""
    with socket.socket(socket.AF_UNIX) as caller:
        return caller.connect_ex(str(path)) == 0


async def test_a_deleted_socket_file_is_recreated(directory: Path) -> None:
    listener = UnixListener(directory / "s")
    task = asyncio.create_task(serve_status(listener, SampleAgent(), CLOCK, check_interval_s=0.05))
    assert (await send(listener.path, "/v1/status")).status == 200
    listener.path.unlink()
    await until(lambda: accepts_connections(listener.path))
    assert (await send(listener.path, "/v1/status")).status == 200
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    assert not listener.path.exists()


async def test_the_server_keeps_a_file_that_replaced_the_socket(directory: Path) -> None:
    listener = UnixListener(directory / "s")
    task = asyncio.create_task(serve_status(listener, SampleAgent(), CLOCK, check_interval_s=0.05))
    await asyncio.sleep(0.05)
    listener.path.unlink()
    listener.path.write_text("foreign", encoding="ascii")
    await asyncio.sleep(0.2)
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    assert listener.path.read_text(encoding="ascii") == "foreign"
