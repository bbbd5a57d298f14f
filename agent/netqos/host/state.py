"""The state folder: small, versioned JSON documents that survive a restart. `checkpoints` gives them their types.

Each document is one file, replaced atomically and durably. An invalid file is renamed and reported, and the daemon
starts without it. A failed write is reported and waits in memory for `retry`; it never stops the daemon.

Every number in a loaded document is finite and between 0 and `MAX_NUMBER`. A document that could not be loaded again is
not written.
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
from netqos.model.texts import format_value

VERSION = 1
"""The format version. Increase it when an older daemon could misread a document."""

MAX_BYTES = 16 * 2**20

T = TypeVar("T", int, float)

MAX_NUMBER = 2**53
"""Larger than any bandwidth, time, handle or count. All JSON parsers represent integers up to it exactly."""

SET_ASIDE_SUFFIX = ".set-aside"
NOT_KEPT = "state-not-kept"
BACKENDS = "backends"
"""The subfolder that contains one folder per backend."""

_NAME = re.compile(r"[a-z0-9][a-z0-9_.-]{0,99}")
_STATE_FILE = re.compile(rf"\.?{_NAME.pattern}\.json(\.new|{re.escape(SET_ASIDE_SUFFIX)})?")
_GONE = frozenset({errno.ENOENT, errno.ENOTDIR})


def serialize_document(document: object) -> bytes:
    """Serialize a document with its version. Raises ValueError or RecursionError if it could not be loaded again."""
    content = canonical_json({"version": VERSION, "document": document}) + b"\n"
    parse_document(content)
    return content


def serialize_items(items: Iterable[object]) -> bytes:
    """Serialize a list like `serialize_document`, but item by item, to bound memory use and GIL hold time."""
    content = bytearray(b'{"document":[')
    for position, item in enumerate(items):
        encoded_item = canonical_json(item)
        _decoded(encoded_item)
        content += b"," * (position > 0) + encoded_item
        _check_size(len(content))
    content += b'],"version":%d}\n' % VERSION
    _check_size(len(content))
    return bytes(content)


def parse_document(content: bytes) -> object:
    """Parse a file's content. Raises ValueError or RecursionError if it is not a valid document."""
    _check_size(len(content))
    envelope = _decoded(content)
    if not isinstance(envelope, dict) or "document" not in envelope:
        raise ValueError("it has no 'document'")
    if envelope.get("version") != VERSION:
        version = envelope.get("version")
        raise ValueError(f"its version is {format_value(version)}; this daemon reads version {VERSION}")
    return envelope["document"]


def canonical_json(document: object) -> bytes:
    """Encode a value as canonical JSON. Raises ValueError for NaN and infinity."""
    return json.dumps(document, sort_keys=True, allow_nan=False, separators=(",", ":")).encode("ascii")


def _check_size(size_bytes: int) -> None:
    if size_bytes > MAX_BYTES:
        raise ValueError(f"it has {size_bytes} bytes; at most {MAX_BYTES} are read")


def _decoded(content: bytes) -> object:
    try:
        document: object = json.loads(
            content, parse_int=_parse_int, parse_float=_parse_float, parse_constant=_reject_constant
        )
    except json.JSONDecodeError as problem:
        raise ValueError(f"it is not JSON: {problem}") from None
    except UnicodeDecodeError as problem:
        raise ValueError(f"it is not JSON: {problem.reason}") from None
    except RecursionError:
        raise ValueError("it is not JSON that netqos wrote: nested too deep") from None
    return document


def _parse_int(text: str) -> int:
    """Parse at most 20 digits, since any longer integer is out of range too."""
    return _in_range(int(text[:20]), text)


def _parse_float(text: str) -> float:
    return _in_range(float(text), text)


def _in_range(number: T, text: str) -> T:
    if 0 <= number <= MAX_NUMBER:
        return number
    raise ValueError(f"it has the number {text[:20]}; the allowed range is 0 to {MAX_NUMBER}")


def _reject_constant(text: str) -> NoReturn:
    raise ValueError(f"it has the number {text}; the allowed range is 0 to {MAX_NUMBER}")


class StateFolder:
    """A `netqos.backend.StateStore` in one folder, which the first save creates with mode 0700.

    Thread-safe. `log(event, **key_values)` is called once for each distinct failure.
    """

    def __init__(self, folder: Path, *, log: Callable[..., None] = lambda *_args, **_values: None) -> None:
        """Create the store without touching the disk."""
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
        """The current failures. The next successful write of a document clears its findings."""
        with self._lock:
            own = tuple(self._findings[key] for key in sorted(self._findings))
        return (*own, *(finding for subfolder in self._subfolders() for finding in subfolder.findings))

    @property
    def has_unsaved(self) -> bool:
        """Whether a failed write or deletion waits for `retry`."""
        return bool(self._unsaved) or any(subfolder.has_unsaved for subfolder in self._subfolders())

    def retry(self) -> None:
        """Repeat the failed writes and deletions, smallest first, so that a little free space saves the most."""
        for subfolder in self._subfolders():
            subfolder.retry()
        with self._lock:
            for name, content in sorted(self._unsaved.items(), key=lambda item: len(item[1] or b"")):
                self._store(name, content)

    def _subfolders(self) -> list[StateFolder]:
        return list(self._backends.values())

    def load(self, name: str) -> object | None:
        """Return the document, or None if it is absent. An invalid document is set aside and reported."""
        path = self._path(name)
        with self._lock:
            try:
                content = _read(path)
            except OSError as problem:
                self._report(_io_failure("read", path, problem), name)
                return None
            except ValueError as problem:
                self._move_aside(name, str(problem))
                return None
            return None if content is None else self._unwrap(name, content)

    def save(self, name: str, document: object) -> None:
        """Replace the document unless it is unchanged. A failure or an invalid document becomes a finding."""
        self._save(name, lambda: serialize_document(document))

    def save_each(self, name: str, items: Iterable[object]) -> None:
        """Save a list like `save`, consuming one item at a time."""
        self._save(name, lambda: serialize_items(items))

    def is_kept(self, name: str) -> bool:
        """Check whether the last save of a document reached the disk."""
        with self._lock:
            return (name, NOT_KEPT) not in self._findings

    def has(self, name: str) -> bool:
        """Check whether the document's file exists, valid or not."""
        return self._path(name).exists()

    def was_written(self) -> bool:
        """Check whether a document was ever saved here. Only `delete_documents` removes the folder."""
        with contextlib.suppress(OSError):
            return self._folder.is_dir()
        return False

    def _save(self, name: str, content: Callable[[], bytes]) -> None:
        path = self._path(name)
        with self._lock:
            try:
                serialized = content()
            except (ValueError, RecursionError) as problem:
                self._unsaved.pop(name, None)
                self._report(_invalid_document(path, str(problem)), name)
            else:
                self._store(name, serialized)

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
            self._report(_io_failure("delete" if content is None else "write", path, problem), name)
        else:
            self._unsaved.pop(name, None)
            self._clear_findings(name)

    def delete(self, name: str) -> None:
        """Delete the document if it exists."""
        with self._lock:
            self._store(name, None)

    def set_aside(self, name: str, reason: str) -> None:
        """Rename and report a document that its reader found invalid."""
        self._path(name)
        with self._lock:
            self._move_aside(name, reason)

    def _path(self, name: str) -> Path:
        if not _NAME.fullmatch(name):
            raise ValueError(f"invalid document name {name!r}; expected a name like 'last-good'")
        return self._folder / f"{name}.json"

    def _unwrap(self, name: str, content: bytes) -> object | None:
        try:
            return parse_document(content)
        except ValueError as problem:
            self._move_aside(name, str(problem))
            return None

    def _move_aside(self, name: str, reason: str) -> None:
        path = self._path(name)
        aside = path.with_name(path.name + SET_ASIDE_SUFFIX)
        try:
            path.rename(aside)
            outcome = f"moved to {aside.name}"
        except OSError as problem:
            outcome = f"it could not be moved aside: {problem.strerror}"
        finding = warning(
            "state-set-aside",
            str(path),
            f"the saved state was not used: {reason}; {outcome}",
            hint="no action is needed; the next change writes a new file",
        )
        self._report(finding, name)

    def _report(self, finding: Finding, name: str) -> None:
        if self._findings.get((name, finding.code)) != finding:
            self._findings[name, finding.code] = finding
            self._log(finding.code, subject=finding.subject, message=finding.message)

    def _clear_findings(self, name: str) -> None:
        for key in [key for key in self._findings if key[0] == name]:
            del self._findings[key]


def documents_in(folder: Path) -> tuple[Path, ...]:
    """List the documents in a state folder and its backend folders, ignoring foreign files."""
    paths = [path for directory in (folder, *folder.glob(f"{BACKENDS}/*")) for path in directory.glob("*")]
    return tuple(sorted(path for path in paths if _STATE_FILE.fullmatch(path.name) and _is_document(path)))


def delete_documents(folder: Path) -> None:
    """Delete all documents, and the folders that become empty. Raises OSError on failure."""
    for path in documents_in(folder):
        path.unlink(missing_ok=True)
    for directory in (*folder.glob(f"{BACKENDS}/*"), folder / BACKENDS, folder):
        with contextlib.suppress(OSError):  # missing, not empty, or a mount point
            directory.rmdir()


def _is_document(path: Path) -> bool:
    if path.suffix != ".json":
        return path.is_file()
    try:
        parse_document(_read(path) or b"")
    except (OSError, ValueError, RecursionError):
        return False
    return True


def _io_failure(verb: str, path: Path, problem: OSError) -> Finding:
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
        f"cannot {verb} the state: {problem.strerror or problem}; this change will be lost at a restart",
        hint=hint,
    )


def _invalid_document(path: Path, reason: str) -> Finding:
    return error(
        NOT_KEPT,
        str(path),
        f"the new state could not be read back: {reason}; the previous file is unchanged",
        hint="report this message as a bug in netqos",
    )


def _read(path: Path) -> bytes | None:
    """Return the content, or None if the file is absent. Raises ValueError if netqos cannot have written it."""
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
        _check_type_and_owner(os.fstat(descriptor))
        with os.fdopen(descriptor, "rb", closefd=False) as file:
            return file.read(MAX_BYTES + 1)
    finally:
        os.close(descriptor)


def _check_type_and_owner(status: os.stat_result) -> None:
    if not stat.S_ISREG(status.st_mode):
        raise ValueError("it is not a regular file")
    if status.st_uid not in {0, os.geteuid()}:
        raise ValueError(f"it belongs to user {status.st_uid}")
    if status.st_size > MAX_BYTES:
        raise ValueError(f"it has {status.st_size} bytes; at most {MAX_BYTES} are read")


def _replace(path: Path, content: bytes) -> None:
    with contextlib.suppress(OSError, ValueError):
        if _read(path) == content:
            return
    _make_folder(path.parent)
    temporary = path.with_name(f".{path.name}.new")
    # Only one daemon runs at a time, so an existing temporary file is a leftover.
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
