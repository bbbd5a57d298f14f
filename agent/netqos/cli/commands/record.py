"""netqosctl record: the loop's rounds from now on, into a file that `netqosctl replay` runs again.

The daemon makes the lines, this only keeps them: for a time, up to a size, or until Ctrl-C. A daemon that goes away and
comes back leaves a gap in the recording; so does a disk that is too slow.

The file of a recording while it is written: whole lines only, readable by its owner alone, never over another.
"""

from __future__ import annotations

import json
import os
import secrets
import stat
import time
from collections.abc import Iterable
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType

from netqos.cli.client import InputRejected, LineStream, Problem, StatusClient, Unreachable
from netqos.cli.output.findings import DONE, Call, known_shape
from netqos.cli.output.format import count, size, span

MODE = 0o600

_KINDS = {
    stat.S_IFDIR: "a folder",
    stat.S_IFLNK: "a link",
    stat.S_IFCHR: "a device",
    stat.S_IFBLK: "a device",
    stat.S_IFIFO: "a pipe",
    stat.S_IFSOCK: "a socket",
}


class RecordFile:
    """A new file. Whatever happens while it is written, what stays ends with a whole line."""

    def __init__(self, path: Path, *, replaces: bool) -> None:
        """`replaces`: another file of this name gives way; else it is an `InputRejected`."""
        self.path = path
        self.size = 0
        _require_file(path)
        try:
            self._file = _replacing(path) if replaces else _create(path)
        except FileExistsError:
            hint = "--force replaces it, or give another name"
            raise InputRejected(f"{path} is there already", hint=hint) from None
        except OSError as problem:
            told = f"{path} cannot be written: {problem.strerror}"
            raise InputRejected(told, hint="give another name") from None

    def __enter__(self) -> RecordFile:
        """The file itself."""
        return self

    def __exit__(
        self, _kind: type[BaseException] | None, _problem: BaseException | None, _trace: TracebackType | None
    ) -> None:
        """Leave whole lines; `Problem` where the disk does not keep them."""
        try:
            os.ftruncate(self._file, self.size)
            os.fsync(self._file)
        except OSError as problem:
            hint = "its last lines may be lost"
            raise Problem(f"{self.path} cannot be written: {problem.strerror}", hint=hint) from None
        finally:
            os.close(self._file)

    def write(self, lines: Iterable[bytes]) -> None:
        """Append whole lines; `Problem` where the disk takes no more, with what was there before kept, and where the
        file has been replaced or removed, so that nobody would ever see them.
        """
        data = b"".join(lines)
        done = 0
        try:
            while done < len(data):
                done += os.write(self._file, data[done:])
        except OSError as problem:
            hint = "what was recorded until then is kept"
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


def _create(path: Path) -> int:
    return os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC, MODE)


def _require_file(path: Path) -> None:
    """Links (/dev/stdout is one), devices, pipes and folders are nothing that a file may take the place of."""
    try:
        mode = path.lstat().st_mode
    except OSError:  # nothing is there, or opening it tells why it cannot be seen
        return
    if not stat.S_ISREG(mode):
        told = f"{path} is {_KINDS.get(stat.S_IFMT(mode), 'no file')}, and a recording is a file of its own"
        beside = path if stat.S_ISDIR(mode) else Path()
        raise InputRejected(told, hint=f"name a new file, such as {beside / 'loop.jsonl'}")


def _replacing(path: Path) -> int:
    """A new file in the other's place, which is not written into: it may be open elsewhere."""
    beside = path.with_name(f".{path.name}.{secrets.token_hex(4)}")
    file = _create(beside)
    try:
        beside.replace(path)
    except BaseException:
        os.close(file)
        beside.unlink()
        raise
    return file


TARGET = "/v1/record"
AGAIN_S = 0.5
GONE = b'{"gap":"the daemon was not there","rounds":null}\n'


@dataclass(slots=True, kw_only=True)
class Recording:
    """What has come so far. `forms` are those of the first head, without which nothing else can be read."""

    forms: object = None
    rounds: int = 0
    gaps: int = 0
    ended: str = "time"


class _Lines:
    """The daemon's lines, over its restarts."""

    def __init__(self, client: StatusClient) -> None:
        """A daemon that is not there at the start is an error."""
        self._client = client
        self._stream: LineStream | None = LineStream(client, TARGET)

    def read(self, until_s: float) -> list[bytes]:
        """What has come, none when nothing did until then; a gap when the daemon has gone."""
        try:
            if self._stream is None:
                self._stream = LineStream(self._client, TARGET)
            return self._stream.read(until_s)
        except Unreachable:
            gone = [GONE] if self._stream is not None else []
            self.close()
            time.sleep(max(0.0, min(AGAIN_S, until_s - time.monotonic())))
            return gone

    def close(self) -> None:
        """Ask for no more."""
        if self._stream is not None:
            self._stream.close()
        self._stream = None


def run(call: Call) -> int:
    """Record, then say what there is."""
    started_s = time.monotonic()
    recording = Recording()
    with (
        closing(_Lines(call.client)) as lines,  # first: where no daemon is, no file is made
        RecordFile(Path(call.arguments.file), replaces=call.arguments.force) as file,
    ):
        try:
            _record(call, file, recording, lines)
        except KeyboardInterrupt:
            recording.ended = "interrupt"
    _tell(call, file, recording, time.monotonic() - started_s)
    return DONE


def _record(call: Call, file: RecordFile, recording: Recording, source: _Lines) -> None:
    until_s = time.monotonic() + call.arguments.duration
    while time.monotonic() < until_s and recording.ended == "time":
        lines = _fitting(source.read(until_s), recording, call.arguments.most - file.size)
        file.write(lines)
        recording.rounds += sum(line.startswith(b'{"round":') for line in lines)
        recording.gaps += sum(line.startswith(b'{"gap":') for line in lines)


def _fitting(lines: list[bytes], recording: Recording, room: int) -> list[bytes]:
    """Those of the lines that there is room for, up to a head of another netqos, whose values could not be read."""
    for place, line in enumerate(lines):
        room -= len(line)
        if room < 0:
            recording.ended = "size"
        elif line.startswith(b'{"recording":') and not _is_known(line, recording):
            recording.ended = "version"
        if recording.ended != "time":
            return lines[:place]
    return lines


def _is_known(head: bytes, recording: Recording) -> bool:
    with known_shape():
        forms = json.loads(head)["forms"]
    recording.forms = recording.forms or forms
    return bool(recording.forms == forms)


ENDS = {
    "time": "",
    "interrupt": ", ended by Ctrl-C",
    "size": ", ended at its size (--most)",
    "version": ", ended as another version of netqosd came",
}


def _tell(call: Call, file: RecordFile, recording: Recording, took_s: float) -> None:
    if call.wants_json:
        answer = {"file": str(file.path), "bytes": file.size, "seconds": round(took_s, 3)}
        told = {"rounds": recording.rounds, "gaps": recording.gaps, "ended": recording.ended}
        call.screen.json("record", {**answer, **told})
        return
    gaps = f", {count(recording.gaps, 'gap')}" if recording.gaps else ""
    rounds = f"{count(recording.rounds, 'round')} in {span(took_s)}, {size(file.size)}{gaps}"
    call.screen.prose(f"{file.path}: {rounds}{ENDS[recording.ended]}", hang=2)
    if not recording.rounds:
        hint = "netqosctl status says whether network QoS is on and which backend enforces it"
        call.screen.say("nothing was steered in this time", hint=hint)
