"""netqosctl record: save the control loop's rounds to a file for `netqosctl replay`.

The daemon encodes the lines; this command stores them until a time or size limit, or Ctrl-C. A daemon restart or a slow
disk leaves a gap in the recording.
"""

from __future__ import annotations

import json
import os
import secrets
import stat
import time
from collections.abc import Iterable
from contextlib import AbstractContextManager, closing, nullcontext
from dataclasses import dataclass, replace
from pathlib import Path
from types import TracebackType
from typing import TextIO

from netqos.cli.client import InputRejected, LineStream, Problem, StatusClient, Unreachable
from netqos.cli.commands.base import DONE, Call, expect_schema
from netqos.cli.interrupts import deferring_interrupts
from netqos.cli.output.format import count, size, span

MODE = 0o600
STDOUT = "-"
TARGET = "/v1/record"
RECONNECT_S = 0.5
GAP_LINE = b'{"gap":"the daemon was not there","rounds":null}\n'
END_REASONS = {
    "time": "",
    "interrupt": ", ended by Ctrl-C",
    "size": ", stopped at the size limit (--most)",
    "version": ", stopped because netqosd restarted with another version",
}

_KINDS = {
    stat.S_IFDIR: "a folder",
    stat.S_IFLNK: "a link",
    stat.S_IFCHR: "a device",
    stat.S_IFBLK: "a device",
    stat.S_IFIFO: "a pipe",
    stat.S_IFSOCK: "a socket",
}


class RecordFile:
    """A new file with mode 0600 that ends with a complete line, even after a write error."""

    def __init__(self, path: Path, *, replaces: bool) -> None:
        """Create the file. An existing one raises `InputRejected` unless `replaces` is set."""
        self.path = path
        self.size = 0
        _require_file(path)
        try:
            self._file = _replace(path) if replaces else _create(path)
        except FileExistsError:
            hint = "--force replaces it, or give another name"
            raise InputRejected(f"{path} already exists", hint=hint) from None
        except OSError as problem:
            details = f"{path} cannot be written: {problem.strerror}"
            raise InputRejected(details, hint="give another name") from None

    def __enter__(self) -> RecordFile:
        """Return the open file."""
        return self

    def __exit__(
        self, _kind: type[BaseException] | None, _problem: BaseException | None, _trace: TracebackType | None
    ) -> None:
        """Drop any partial line, sync and close; raises `Problem` if that fails."""
        try:
            os.ftruncate(self._file, self.size)
            os.fsync(self._file)
        except OSError as problem:
            hint = "its last lines may be lost"
            raise Problem(f"{self.path} cannot be written: {problem.strerror}", hint=hint) from None
        finally:
            os.close(self._file)

    def write(self, lines: Iterable[bytes]) -> None:
        """Append complete lines; raises `Problem` if the write fails or the file was replaced or removed."""
        data = b"".join(lines)
        done = 0
        try:
            while done < len(data):
                done += os.write(self._file, data[done:])
        except OSError as problem:
            hint = "the lines recorded so far are kept"
            raise Problem(f"{self.path} cannot be written: {problem.strerror}", hint=hint) from None
        self.size += len(data)
        if not self._is_in_place():
            hint = "two recordings need two files"
            raise Problem(f"{self.path} was replaced or removed while it was recorded", hint=hint)

    def _is_in_place(self) -> bool:
        try:
            return os.path.samestat(self.path.lstat(), os.fstat(self._file))
        except OSError:
            return False


class RecordStream:
    """Standard output in place of a file."""

    path = Path(STDOUT)

    def __init__(self, out: TextIO) -> None:
        """Write to `out`, which stays open."""
        self._out = out
        self.size = 0

    def write(self, lines: Iterable[bytes]) -> None:
        """Write complete lines at once, so that the reader has them even if this process is killed."""
        data = b"".join(lines)
        self._out.buffer.write(data)
        self._out.buffer.flush()
        self.size += len(data)


def _create(path: Path) -> int:
    return os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC, MODE)


def _require_file(path: Path) -> None:
    """Reject symlinks (such as /dev/stdout), devices, pipes and directories, which must not be replaced."""
    try:
        mode = path.lstat().st_mode
    except OSError:  # missing, or opening it will report the error
        return
    if not stat.S_ISREG(mode):
        details = (
            f"{path} is {_KINDS.get(stat.S_IFMT(mode), 'a special file')}; a recording needs a regular file"
        )
        sibling = path if stat.S_ISDIR(mode) else Path()
        raise InputRejected(details, hint=f"name a new file, such as {sibling / 'loop.jsonl'}")


def _replace(path: Path) -> int:
    """Rename a new file over the old one, which another process may still have open."""
    sibling = path.with_name(f".{path.name}.{secrets.token_hex(4)}")
    file = _create(sibling)
    try:
        sibling.replace(path)
    except BaseException:
        os.close(file)
        sibling.unlink()
        raise
    return file


@dataclass(slots=True, kw_only=True)
class Recording:
    """Progress of a recording. `forms` is the first header's schema, which later headers must match."""

    forms: object = None
    rounds: int = 0
    gaps: int = 0
    ended: str = "time"


class _ReconnectingStream:
    """The daemon's recording stream, reconnected after a restart."""

    def __init__(self, client: StatusClient) -> None:
        """Connect; raises `Unreachable` if the daemon is not running."""
        self._client = client
        self._stream: LineStream | None = LineStream(client, TARGET)

    def read(self, until_s: float) -> list[bytes]:
        """Return the lines received by `until_s`, or a gap marker if the connection was lost."""
        try:
            if self._stream is None:
                self._stream = LineStream(self._client, TARGET)
            return self._stream.read(until_s)
        except Unreachable:
            gap = [GAP_LINE] if self._stream is not None else []
            self.close()
            time.sleep(max(0.0, min(RECONNECT_S, until_s - time.monotonic())))
            return gap

    def close(self) -> None:
        """Close the stream."""
        if self._stream is not None:
            self._stream.close()
        self._stream = None


def run(call: Call) -> int:
    """Record, then print a summary."""
    started_s = time.monotonic()
    recording = Recording()
    name = call.arguments.file
    # Connect first, so that no file is created without a daemon.
    with closing(_ReconnectingStream(call.client)) as lines, _open(call) as file:
        try:
            _record(call, file, recording, lines)
        except KeyboardInterrupt:
            recording.ended = "interrupt"
    if name == STDOUT:
        call = replace(call, screen=call.screen.through(call.screen.stderr))
    _print_summary(call, file, recording, time.monotonic() - started_s)
    return DONE


def _open(call: Call) -> AbstractContextManager[RecordFile | RecordStream]:
    if call.arguments.file == STDOUT:
        return nullcontext(RecordStream(call.screen.out))
    return RecordFile(Path(call.arguments.file), replaces=call.arguments.force)


def _record(
    call: Call, file: RecordFile | RecordStream, recording: Recording, source: _ReconnectingStream
) -> None:
    until_s = time.monotonic() + call.arguments.duration
    while time.monotonic() < until_s and recording.ended == "time":
        lines = _accept_lines(source.read(until_s), recording, call.arguments.most - file.size)
        # The counts must match the file. A write to a pipe can block for ever, so Ctrl-C must be able to end it.
        with deferring_interrupts() if isinstance(file, RecordFile) else nullcontext():
            file.write(lines)
            recording.rounds += sum(line.startswith(b'{"round":') for line in lines)
            recording.gaps += sum(line.startswith(b'{"gap":') for line in lines)


def _accept_lines(lines: list[bytes], recording: Recording, free_bytes: int) -> list[bytes]:
    """Return the lines before the size limit or a header with another schema; either ends the recording."""
    for index, line in enumerate(lines):
        free_bytes -= len(line)
        if free_bytes < 0:
            recording.ended = "size"
        elif line.startswith(b'{"recording":') and not _has_same_schema(line, recording):
            recording.ended = "version"
        if recording.ended != "time":
            return lines[:index]
    return lines


def _has_same_schema(header: bytes, recording: Recording) -> bool:
    with expect_schema():
        forms = json.loads(header)["forms"]
    recording.forms = recording.forms or forms
    return bool(recording.forms == forms)


def _print_summary(call: Call, file: RecordFile | RecordStream, recording: Recording, took_s: float) -> None:
    if call.wants_json:
        answer = {"file": str(file.path), "bytes": file.size, "seconds": round(took_s, 3)}
        details = {"rounds": recording.rounds, "gaps": recording.gaps, "ended": recording.ended}
        call.screen.json("record", {**answer, **details})
        return
    gaps = f", {count(recording.gaps, 'gap')}" if recording.gaps else ""
    rounds = f"{count(recording.rounds, 'round')} in {span(took_s)}, {size(file.size)}{gaps}"
    call.screen.prose(f"{file.path}: {rounds}{END_REASONS[recording.ended]}", hang=2)
    if not recording.rounds:
        hint = "netqosctl status says whether network QoS is on and which backend enforces it"
        call.screen.note("the control loop did not run during the recording", hint=hint)
