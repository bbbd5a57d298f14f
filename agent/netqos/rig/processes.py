"""Run external programs, and run functions in forked children."""

from __future__ import annotations

import contextlib
import os
import pickle
import select
import signal
import subprocess
import sys
import time
import traceback
import warnings
from collections.abc import Callable, Sequence
from typing import Generic, NoReturn, TypeVar

from netqos.errors import NetqosError

T = TypeVar("T")


class CommandFailed(NetqosError):
    """A program or child process failed. The error includes its command line and output."""


def tool_environment() -> dict[str, str]:
    """Return the current environment with the sbin directories added to PATH."""
    return {**os.environ, "PATH": os.environ.get("PATH", "/usr/bin:/bin") + ":/usr/sbin:/sbin"}


def run_tool(
    argv: Sequence[str], *, text: str | None = None, check: bool = True, timeout_s: float = 30
) -> subprocess.CompletedProcess[str]:
    """Run a program with `text` as stdin. With `check`, a non-zero exit status raises `CommandFailed`."""
    done = subprocess.run(
        list(argv),
        input=text or "",
        capture_output=True,
        text=True,
        timeout=timeout_s,
        check=False,
        env=tool_environment(),
    )
    if check and done.returncode != 0:
        output = done.stderr.strip() or done.stdout.strip()
        raise CommandFailed(f"exit status {done.returncode}: {output}", subject=" ".join(argv))
    return done


class Call(Generic[T]):
    """A function running in a forked child, which returns its result pickled."""

    def __init__(self, work: Callable[[], T]) -> None:
        """Fork. The child runs `work`, sends the outcome and exits without running the parent's cleanup."""
        self._reader, writer = os.pipe()
        self._pickled = b""
        sys.stdout.flush()
        sys.stderr.flush()
        with warnings.catch_warnings():
            # Since Python 3.12, forking with threads warns. The child takes none of its parent's locks.
            warnings.simplefilter("ignore", DeprecationWarning)
            self.pid = os.fork()
        if self.pid == 0:
            os.close(self._reader)
            _run_child(writer, work)
        os.close(writer)

    @property
    def is_over(self) -> bool:
        """Whether the child has been reaped."""
        return self._reader < 0

    @property
    def has_ended(self) -> bool:
        """Whether the function has returned or raised, or the child has died."""
        return self.is_over or bool(select.select([self._reader], [], [], 0)[0])

    def result(self, *, timeout_s: float = 120) -> T:
        """Wait for the function's value or raise its exception. On `TimeoutError` the child is killed."""
        if not self.is_over:
            try:
                self._read(time.monotonic() + timeout_s)
            except BaseException:
                self.kill()
                raise
            self._reap()
        if not self._pickled:
            raise CommandFailed("the child exited without a result", subject=f"process {self.pid}")
        succeeded, value = pickle.loads(self._pickled)  # noqa: S301 - written by this process's child
        if not succeeded:
            raise value
        answer: T = value
        return answer

    def kill(self) -> None:
        """Kill the child and discard its result. Idempotent."""
        if not self.is_over:
            os.kill(self.pid, signal.SIGKILL)
            self._reap()

    def _read(self, deadline_s: float) -> None:
        while True:
            ready, _, _ = select.select([self._reader], [], [], max(0.0, deadline_s - time.monotonic()))
            if not ready:
                raise TimeoutError(f"process {self.pid} did not finish in time")
            chunk = os.read(self._reader, 1 << 16)
            if not chunk:
                return
            self._pickled += chunk

    def _reap(self) -> None:
        os.close(self._reader)
        self._reader = -1
        with contextlib.suppress(ChildProcessError):
            os.waitpid(self.pid, 0)


def _run_child(writer: int, work: Callable[[], object]) -> NoReturn:
    status = 1
    try:
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent handles Ctrl-C and kills the child
        with os.fdopen(writer, "wb") as pipe:
            pipe.write(_outcome(work))
        sys.stdout.flush()
        sys.stderr.flush()
        status = 0
    finally:
        os._exit(status)


def _outcome(work: Callable[[], object]) -> bytes:
    try:
        return pickle.dumps((True, work()))
    except BaseException as error:  # noqa: BLE001 - handed to the parent, which raises it
        trace = "".join(traceback.format_exception(error))
        try:
            error.add_note(f"in the child:\n{trace}")
            text = pickle.dumps((False, error))
            pickle.loads(text)  # noqa: S301 - some exceptions pickle but do not unpickle
        except Exception:  # noqa: BLE001 - every pickling failure has the same fallback
            return pickle.dumps((False, CommandFailed(trace, subject=type(error).__name__)))
        return text
