"""The state folder: small JSON documents that survive a restart (contract 1.8).

Every document stands in a file of its own, replaced atomically and durably, with the version of its form. What cannot
be read is moved aside and told as a finding: the daemon starts without it. A folder that cannot be written costs the
memory of a restart, never the daemon: failed writes wait in memory for `retry`.
`netqos.host.checkpoints` defines what the documents mean.

The form of the documents in the state folder: JSON with a version, of a bounded size, with bounded numbers. Pure.

Whoever reads a document may rely on its numbers: each is finite, not negative and not above `LARGEST`, so that it can
be added to others, compared and shown. What could not be read back is not written in the first place.
"""

from __future__ import annotations

import contextlib
import errno
import json
import os
import re
import stat
import threading
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import NoReturn, TypeVar

from netqos.model.health import Finding, error, warning
from netqos.model.texts import shown

VERSION = 1
"""The form of the documents; raised when an older daemon could misread one."""

MOST_BYTES = 16 * 2**20

T = TypeVar("T", int, float)

LARGEST = 2**53
"""No bandwidth, time, handle or count reaches it, and up to it every reader of JSON agrees on integers."""


def wrapped(document: object) -> bytes:
    """The content of a document's file; ValueError or RecursionError for what could not be read back."""
    content = encoded({"version": VERSION, "document": document}) + b"\n"
    unwrapped(content)
    return content


def wrapped_each(items: Iterable[object]) -> bytes:
    """As `wrapped` of a list; the interpreter's lock is held, and memory used, for an item at a time."""
    content = bytearray(b'{"document":[')
    for number, item in enumerate(items):
        one = encoded(item)
        _decoded(one)
        content += b"," * (number > 0) + one
        _refuse_long(len(content))
    content += b'],"version":%d}\n' % VERSION
    _refuse_long(len(content))
    return bytes(content)


def unwrapped(content: bytes) -> object:
    """The document of a file's content; ValueError or RecursionError, with the reason, where there is none."""
    _refuse_long(len(content))
    envelope = _decoded(content)
    if not isinstance(envelope, dict) or "document" not in envelope:
        raise ValueError("it has no 'document'")
    if envelope.get("version") != VERSION:
        met = envelope.get("version")
        raise ValueError(f"its version is {shown(met)}; this daemon reads version {VERSION}")
    return envelope["document"]


def encoded(document: object) -> bytes:
    """The bytes of a value, the same for equal ones; ValueError for what JSON has no form for."""
    return json.dumps(document, sort_keys=True, allow_nan=False, separators=(",", ":")).encode("ascii")


def _refuse_long(size_bytes: int) -> None:
    if size_bytes > MOST_BYTES:
        raise ValueError(f"it has {size_bytes} bytes; at most {MOST_BYTES} are read")


def _decoded(content: bytes) -> object:
    try:
        found: object = json.loads(
            content, parse_int=_whole, parse_float=_real, parse_constant=_refuse_constant
        )
    except json.JSONDecodeError as problem:
        raise ValueError(f"it is not JSON: {problem}") from None
    except UnicodeDecodeError as problem:
        raise ValueError(f"it is not JSON: {problem.reason}") from None
    except RecursionError:
        raise ValueError("it is not JSON that we wrote: too deep") from None
    return found


def _whole(text: str) -> int:
    """What is so long that nobody counts its digits is too large anyway."""
    return _checked(int(text[:20]), text)


def _real(text: str) -> float:
    return _checked(float(text), text)


def _checked(number: T, text: str) -> T:
    if 0 <= number <= LARGEST:
        return number
    raise ValueError(f"it has the number {text[:20]}; allowed are 0 to {LARGEST}")


def _refuse_constant(text: str) -> NoReturn:
    raise ValueError(f"it has the number {text}; allowed are 0 to {LARGEST}")


ASIDE = ".set-aside"
NOT_KEPT = "state-not-kept"
BACKENDS = "backends"
"""The folder in which each backend has one of its own."""

_NAME = re.compile(r"[a-z0-9][a-z0-9_.-]{0,99}")
_OURS = re.compile(rf"\.?{_NAME.pattern}\.json(\.new|{re.escape(ASIDE)})?")
_GONE = frozenset({errno.ENOENT, errno.ENOTDIR})


class StateFolder:
    """Implements `netqos.backend.StateStore` in one folder, which it makes (0700) when it first saves.

    Safe to call from several threads. `log(event, **key_values)` is told what went wrong, once for each cause.
    """

    def __init__(self, folder: Path, *, log: Callable[..., None] = lambda *_args, **_values: None) -> None:
        """Nothing is read or written yet."""
        self._folder = folder
        self._log = log
        self._lock = threading.Lock()
        self._findings: dict[tuple[str, str], Finding] = {}
        self._unsaved: dict[str, bytes | None] = {}
        self._backends: dict[str, StateFolder] = {}

    def of_backend(self, name: str) -> StateFolder:
        """Return a backend's subfolder. `findings`, `has_unsaved` and `retry` of this folder include it."""
        with self._lock:
            return self._backends.setdefault(name, StateFolder(self._folder / BACKENDS / name, log=self._log))

    @property
    def findings(self) -> tuple[Finding, ...]:
        """What was lost or cannot be kept at this moment; the next success of the same document ends it."""
        with self._lock:
            own = tuple(self._findings[key] for key in sorted(self._findings))
        return (*own, *(finding for one in self._subfolders() for finding in one.findings))

    @property
    def has_unsaved(self) -> bool:
        """Whether a failed write or deletion waits for `retry`."""
        return bool(self._unsaved) or any(one.has_unsaved for one in self._subfolders())

    def retry(self) -> None:
        """Repeat the failed writes and deletions, smallest first, so that a little free space saves the most."""
        for one in self._subfolders():
            one.retry()
        with self._lock:
            for name, content in sorted(self._unsaved.items(), key=lambda item: len(item[1] or b"")):
                self._store(name, content)

    def _subfolders(self) -> list[StateFolder]:
        return list(self._backends.values())

    def load(self, name: str) -> object | None:
        """The document, None when there is none; one that cannot be understood is moved aside and reported."""
        path = self._path(name)
        with self._lock:
            try:
                content = _read(path)
            except OSError as problem:
                self._report(_cannot("read", path, problem), name)
                return None
            except ValueError as problem:
                self._move_aside(name, str(problem))
                return None
            return None if content is None else self._unwrap(name, content)

    def save(self, name: str, document: object) -> None:
        """Replace the document; equal content is not written again. A failure is a finding, not an error.

        So is what could not be read back: it is not written.
        """
        self._save(name, lambda: wrapped(document))

    def save_each(self, name: str, items: Iterable[object]) -> None:
        """As `save` of a list, of which only one item at a time is in memory."""
        self._save(name, lambda: wrapped_each(items))

    def is_kept(self, name: str) -> bool:
        """Whether the document is on the disk as it was last handed in."""
        with self._lock:
            return (name, NOT_KEPT) not in self._findings

    def has(self, name: str) -> bool:
        """Whether the document is there, readable or not."""
        return self._path(name).exists()

    def _save(self, name: str, content: Callable[[], bytes]) -> None:
        path = self._path(name)
        with self._lock:
            try:
                encoded = content()
            except (ValueError, RecursionError) as problem:
                self._unsaved.pop(name, None)
                self._report(_unreadable(path, str(problem)), name)
            else:
                self._store(name, encoded)

    def _store(self, name: str, content: bytes | None) -> None:
        """Write a document, or delete it if `content` is None. The caller holds the lock."""
        path = self._path(name)
        try:
            if content is None:
                _delete(path)
            else:
                _replace(path, content)
        except OSError as problem:
            self._unsaved[name] = content
            self._report(_cannot("delete" if content is None else "write", path, problem), name)
        else:
            self._unsaved.pop(name, None)
            self._end_findings(name)

    def delete(self, name: str) -> None:
        """Forget the document; no error when there is none."""
        with self._lock:
            self._store(name, None)

    def set_aside(self, name: str, reason: str) -> None:
        """Move a document out of the way that was readable but makes no sense to its reader."""
        self._path(name)
        with self._lock:
            self._move_aside(name, reason)

    def _path(self, name: str) -> Path:
        if not _NAME.fullmatch(name):
            raise ValueError(f"a document's name is like 'last-good', not {name!r}")
        return self._folder / f"{name}.json"

    def _unwrap(self, name: str, content: bytes) -> object | None:
        try:
            return unwrapped(content)
        except ValueError as problem:
            self._move_aside(name, str(problem))
            return None

    def _move_aside(self, name: str, reason: str) -> None:
        path = self._path(name)
        aside = path.with_name(path.name + ASIDE)
        try:
            path.rename(aside)
            where = f"moved to {aside.name}"
        except OSError as problem:
            where = f"it stays in the way: {problem.strerror}"
        finding = warning(
            "state-set-aside",
            str(path),
            f"the remembered document was not used: {reason}; {where}",
            hint="nothing needs to be done; the next change writes a new one",
        )
        self._report(finding, name)

    def _report(self, finding: Finding, name: str) -> None:
        if self._findings.get((name, finding.code)) != finding:
            self._findings[name, finding.code] = finding
            self._log(finding.code, subject=finding.subject, message=finding.message)

    def _end_findings(self, name: str) -> None:
        for key in [key for key in self._findings if key[0] == name]:
            del self._findings[key]


def documents_in(folder: Path) -> tuple[Path, ...]:
    """Every document of a state folder and of the backends' below it; what has not our form is somebody else's."""
    found = [one for place in (folder, *folder.glob(f"{BACKENDS}/*")) for one in place.glob("*")]
    return tuple(sorted(one for one in found if _OURS.fullmatch(one.name) and _is_document(one)))


def forget(folder: Path) -> None:
    """Remove all of them, and the folders that are empty then. OSError where it cannot be done."""
    for one in documents_in(folder):
        one.unlink(missing_ok=True)
    for place in (*folder.glob(f"{BACKENDS}/*"), folder / BACKENDS, folder):
        with contextlib.suppress(OSError):  # it is not there or not empty, or something is mounted there
            place.rmdir()


def _is_document(path: Path) -> bool:
    if path.suffix != ".json":
        return path.is_file()
    try:
        unwrapped(_read(path) or b"")
    except (OSError, ValueError, RecursionError):
        return False
    return True


def _cannot(verb: str, path: Path, problem: OSError) -> Finding:
    is_gone = isinstance(problem, FileNotFoundError)
    remount = "; a container whose mounted folder was removed must be restarted" if is_gone else ""
    hint = f"make {path.parent} a folder that the daemon can write, or set paths.state{remount}"
    if problem.errno in {errno.ENOSPC, errno.EDQUOT}:
        hint = (
            f"free space in {path.parent} before the daemon restarts; the write is retried until it succeeds"
        )
    return error(
        NOT_KEPT,
        str(path),
        f"cannot {verb} the state: {problem.strerror or problem}; a restart will not remember it",
        hint=hint,
    )


def _unreadable(path: Path, reason: str) -> Finding:
    return error(
        NOT_KEPT,
        str(path),
        f"what should be kept could not be read back: {reason}; what was kept before stays",
        hint="report this as a bug of netqos, with what stands in this message",
    )


def _read(path: Path) -> bytes | None:
    """The content, None without a file. ValueError: this is no file that we wrote."""
    try:
        # Without O_NONBLOCK the open of a fifo waits for its writer.
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK)
    except OSError as problem:
        if problem.errno in _GONE:
            return None
        if problem.errno in {errno.ELOOP, errno.ENXIO}:
            raise ValueError("it is not a regular file") from problem
        raise
    try:
        _refuse_strange(os.fstat(descriptor))
        with os.fdopen(descriptor, "rb", closefd=False) as file:
            return file.read(MOST_BYTES + 1)
    finally:
        os.close(descriptor)


def _refuse_strange(found: os.stat_result) -> None:
    if not stat.S_ISREG(found.st_mode):
        raise ValueError("it is not a regular file")
    if found.st_uid not in {0, os.geteuid()}:
        raise ValueError(f"it belongs to user {found.st_uid}")
    if found.st_size > MOST_BYTES:
        raise ValueError(f"it has {found.st_size} bytes; at most {MOST_BYTES} are read")


def _replace(path: Path, content: bytes) -> None:
    with contextlib.suppress(OSError, ValueError):
        if _read(path) == content:
            return
    _make_folder(path.parent)
    temporary = path.with_name(f".{path.name}.new")
    # A daemon that was killed may have left one; there is only one daemon at a time.
    temporary.unlink(missing_ok=True)
    try:
        _write_durably(temporary, content)
        temporary.rename(path)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise
    _sync_folder(path.parent)


def _delete(path: Path) -> None:
    with contextlib.suppress(FileNotFoundError, NotADirectoryError):
        path.unlink()


def _make_folder(folder: Path) -> None:
    if not folder.is_dir():
        if not folder.parent.is_dir():
            _make_folder(folder.parent)
        folder.mkdir(mode=0o700, exist_ok=True)


def _write_durably(path: Path, content: bytes) -> None:
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC | os.O_NOFOLLOW
    with os.fdopen(os.open(path, flags, 0o600), "wb") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())


def _sync_folder(folder: Path) -> None:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
