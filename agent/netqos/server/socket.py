"""Create the status socket, serve the API on it, and recreate its file if it is deleted.

An existing socket file is replaced only if connecting to it is refused. Check, unlink, bind and listen run under a
lock on the directory, so that only one of two daemons that start together gets the socket.
"""

from __future__ import annotations

import asyncio
import errno
import fcntl
import os
import socket
import stat
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from netqos.errors import Fatal
from netqos.host.clock import Clock
from netqos.server.app import HttpServer
from netqos.server.connection import Limits
from netqos.server.handlers import StatusApi
from netqos.status.view import Agent
from netqos.telemetry.logs import get_logger
from netqos.telemetry.metrics import Recorder

MODE = 0o660
MAX_PATH_BYTES = 107  # sun_path in unix(7) is 108 bytes including the terminating NUL
LOCK_WAIT_S = 2.0
CHECK_INTERVAL_S = 2.0
"""How often to check that the socket file still exists. Cleaners of /run and /tmp delete such files."""


class UnixListener:
    """A listening Unix socket and its file."""

    def __init__(self, path: Path) -> None:
        """Bind and listen. Raise `Fatal` if the path is in use, too long or not writable."""
        self.path = path
        _check_length(path)
        _make_directory(path.parent)
        with _locked(path.parent):
            _remove_stale(path)
            self.socket = _bind(path)
            self._file_id = _file_id(path)

    def is_in_place(self) -> bool:
        """Check that the path still refers to this socket."""
        return self._file_id is not None and _file_id(self.path) == self._file_id

    def close(self) -> None:
        """Stop listening, and remove the file unless another process has replaced it."""
        if self.is_in_place():
            self.path.unlink(missing_ok=True)
        self.socket.close()


def _check_length(path: Path) -> None:
    length = len(os.fsencode(path))
    if length > MAX_PATH_BYTES:
        raise Fatal(
            f"the path is {length} bytes long; the limit for a Unix socket is {MAX_PATH_BYTES}",
            subject=f"status socket {path}",
            hint="set paths.socket to a shorter path",
        )


def _make_directory(directory: Path) -> None:
    try:
        directory.mkdir(mode=0o755, parents=True, exist_ok=True)
    except OSError as error:
        raise Fatal(
            f"cannot create the directory: {error.strerror}",
            subject=f"status socket in {directory}",
            hint="set paths.socket to a directory that the daemon can write to",
        ) from None


@contextmanager
def _locked(directory: Path) -> Iterator[None]:
    """Lock the directory. Continue unlocked after `LOCK_WAIT_S`, because any user who can read it can hold the lock."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        deadline_s = time.monotonic() + LOCK_WAIT_S
        while time.monotonic() < deadline_s:
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            except OSError:
                time.sleep(0.02)
        yield
    finally:
        os.close(descriptor)


def _remove_stale(path: Path) -> None:
    """Remove a socket file that has no listener. Raise `Fatal` if it has one or is not a socket."""
    try:
        mode = path.lstat().st_mode
    except FileNotFoundError:
        return
    if not stat.S_ISSOCK(mode):
        raise Fatal(
            "the path exists and is not a socket; it was left in place",
            subject=f"status socket {path}",
            hint="move it away, or set paths.socket to another path",
        )
    if is_listening(path):
        raise Fatal(
            "another daemon is listening on this socket",
            subject=f"status socket {path}",
            hint="stop it first (systemctl stop netqosd), or set paths.socket to another path",
        )
    path.unlink(missing_ok=True)


def is_listening(path: Path) -> bool:
    """Check whether a process listens on `path`. Only a refused connection or a missing file counts as no."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.settimeout(0)
        try:
            probe.connect(os.fspath(path))
        except (ConnectionRefusedError, FileNotFoundError):
            return False
        except OSError:
            # EAGAIN means a full backlog. EACCES proves nothing, so assume that there is a listener.
            return True
    return True


def _bind(path: Path) -> socket.socket:
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    try:
        # The file is created with the socket's mode minus the umask (unix_bind_bsd in net/unix/af_unix.c), so it
        # is never more permissive than MODE. The chmod after bind undoes a stricter umask.
        os.fchmod(listener.fileno(), MODE)
        listener.bind(os.fspath(path))
        path.chmod(MODE)
        listener.listen(socket.SOMAXCONN)
    except OSError as error:
        listener.close()
        hint = "run as root, or set paths.socket to a directory that the daemon can write to"
        if error.errno not in {errno.EACCES, errno.EPERM, errno.EROFS}:
            hint = "set paths.socket to another path"
        raise Fatal(f"cannot listen: {error.strerror}", subject=f"status socket {path}", hint=hint) from None
    return listener


def _file_id(path: Path) -> tuple[int, int] | None:
    try:
        status = path.lstat()
    except OSError:
        return None
    return status.st_dev, status.st_ino


async def serve_status(
    listener: UnixListener,
    agent: Agent,
    clock: Clock,
    *,
    recorder: Recorder | None = None,
    limits: Limits | None = None,
    check_interval_s: float = CHECK_INTERVAL_S,
) -> None:
    """Serve the status API until cancelled, then close the listener.

    Create the listener early in startup: it detects a second daemon before anything has been changed.
    """
    server = HttpServer("status", StatusApi(agent, clock, recorder).router(), limits=limits)
    try:
        while True:
            listener = await _serve_until_lost(server, listener, check_interval_s)
    finally:
        listener.close()


async def _serve_until_lost(
    server: HttpServer, listener: UnixListener, check_interval_s: float
) -> UnixListener:
    """Serve until the socket file is deleted, then return a new listener on the same path."""
    serving = asyncio.create_task(server.serve(listener.socket), name="status-socket")
    has_logged = False
    try:
        while True:
            await asyncio.wait({serving}, timeout=check_interval_s)
            if serving.done():
                serving.result()
            if not listener.is_in_place():
                try:
                    return await asyncio.to_thread(UnixListener, listener.path)
                except Fatal as error:
                    if not has_logged:
                        get_logger("netqos.status").warning("socket-file-lost", problem=str(error))
                    has_logged = True
    finally:
        serving.cancel()
        await asyncio.gather(serving, return_exceptions=True)
