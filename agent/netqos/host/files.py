"""Replace files that other programs read, atomically and without following untrusted symlinks.

New content is written to a temporary file, synced and renamed into place, so a reader sees the old or the new content.
Files get mode 0644 and new folders 0755, whatever the umask. The folder is never replaced, so inotify watches on it
keep working. A crash leaves at most one temporary file per path, which the next use of the folder removes.

A path is opened one component at a time. A symlink among the parents, such as /var/run, is followed only if root or
this user owns it. Neither the folder nor the file may be a symlink.
"""

from __future__ import annotations

import errno
import os
import stat
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path, PurePath

from netqos.backend import FileSignature
from netqos.errors import NetqosError, Rejected, Retryable

FOLDER_MODE = 0o755
MAX_SYMLINKS = 40  # as the kernel's MAXSYMLINKS

_TRAVERSE_FLAGS = os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_OPEN_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC

FILE_MODE = 0o644
TEMPORARY_SUFFIX = ".netqos-tmp"

_HINTS = {
    errno.ENOSPC: "free space or inodes on that file system; until then readers keep the last content",
    errno.EDQUOT: "raise the quota; until then readers keep the last content",
    errno.EROFS: "mount that file system writable, or configure another folder",
    errno.EACCES: "run as root, or make the daemon's user the folder's owner",
    errno.EPERM: "run as root, or make the daemon's user the folder's owner",
    errno.EIO: "the disk reports an error; see the kernel's log",
}


@dataclass(frozen=True, slots=True)
class Folder:
    """An open directory and the path by which it was requested."""

    path: Path
    descriptor: int

    def close(self) -> None:
        """Close the descriptor."""
        os.close(self.descriptor)


def open_folder(path: Path, *, create: bool) -> Folder | None:
    """Open the folder at an absolute path. Return None if it is missing and `create` is False.

    An existing folder keeps its mode, except 0000, which some programs set by mistake and which locks out all readers.
    Raises `Rejected` for a non-directory or an untrusted symlink, and OSError for other failures.
    """
    parts = list(path.parts[1:])
    links = 0
    with ExitStack() as stack:
        parent_fd = _close_later(stack, os.open("/", _TRAVERSE_FLAGS))
        while len(parts) > 1:
            part = parts.pop(0)
            target = _link_at(parent_fd, part, path)
            if target is not None:
                links += 1
                if links > MAX_SYMLINKS:
                    raise Rejected("has too many levels of symbolic links", subject=str(path))
                parts = [*target.parts[1 if target.is_absolute() else 0 :], *parts]
                parent_fd = (
                    _close_later(stack, os.open("/", _TRAVERSE_FLAGS)) if target.is_absolute() else parent_fd
                )
                continue
            child_fd = _enter(parent_fd, part, path, flags=_TRAVERSE_FLAGS, create=create)
            if child_fd is None:
                return None
            parent_fd = _close_later(stack, child_fd)
        last = _enter(parent_fd, parts[0] if parts else ".", path, flags=_OPEN_FLAGS, create=create)
        return Folder(path, last) if last is not None else None


def _close_later(stack: ExitStack, descriptor: int) -> int:
    stack.callback(os.close, descriptor)
    return descriptor


def _link_at(parent_fd: int, part: str, path: Path) -> Path | None:
    """Return a trusted symlink's target, or None if `part` is not a symlink."""
    try:
        status = os.stat(part, dir_fd=parent_fd, follow_symlinks=False)
    except FileNotFoundError:
        return None
    if not stat.S_ISLNK(status.st_mode):
        return None
    if status.st_uid not in _trusted_owners():
        raise Rejected(
            f"contains the symbolic link {part!r} of user {status.st_uid}, who could point it anywhere",
            subject=str(path),
            hint="make root the link's owner, or configure the path that it points to",
        )
    return Path(os.readlink(part, dir_fd=parent_fd))


def _trusted_owners() -> set[int]:
    """Include the owner of `/`, because that is how the host's root appears in a user namespace."""
    return {0, os.geteuid(), os.stat("/").st_uid}  # noqa: PTH116 - consistent with the other os calls


def _enter(parent_fd: int, part: str, path: Path, *, flags: int, create: bool) -> int | None:
    _require_directory(parent_fd, part, path)
    if not create:
        with suppress(FileNotFoundError):
            return os.open(part, flags, dir_fd=parent_fd)
        return None
    _ensure_directory(parent_fd, part)
    return os.open(part, flags, dir_fd=parent_fd)


def _require_directory(parent_fd: int, part: str, path: Path) -> None:
    try:
        mode = os.stat(part, dir_fd=parent_fd, follow_symlinks=False).st_mode
    except FileNotFoundError:
        return
    if not stat.S_ISDIR(mode):
        kind = "a symbolic link" if stat.S_ISLNK(mode) else "not a folder"
        raise Rejected(
            f"{part!r} is {kind}", subject=str(path), hint="remove it, or configure another folder"
        )


def _ensure_directory(parent_fd: int, part: str) -> None:
    """Create the folder, or repair its mode if that is 0000."""
    try:
        is_usable = stat.S_IMODE(os.stat(part, dir_fd=parent_fd).st_mode) != 0
    except FileNotFoundError:
        try:
            os.mkdir(part, FOLDER_MODE, dir_fd=parent_fd)
            is_usable = False  # the umask may have cleared some bits
        except FileExistsError:  # another process created it first; keep its mode
            is_usable = True
    if not is_usable:
        _set_mode(parent_fd, part)


def _set_mode(parent_fd: int, part: str) -> None:
    """Change the mode without following a symlink. fchmod rejects O_PATH descriptors, so go through /proc."""
    descriptor = os.open(part, _TRAVERSE_FLAGS, dir_fd=parent_fd)
    try:
        os.chmod(f"/proc/self/fd/{descriptor}", FOLDER_MODE)  # noqa: PTH101 - a magic link, not a file path
    finally:
        os.close(descriptor)


class AtomicFiles:
    """The host's `netqos.backend.FileStore`. Thread-safe."""

    def __init__(self) -> None:
        """Create the store without touching the disk."""
        self._lock = threading.Lock()
        self._cleaned: set[Path] = set()

    def read(self, path: PurePath) -> bytes | None:
        """Return the content, or None if the file does not exist."""
        with self._folder(path, "read", create=False) as folder:
            return _read(folder, path) if folder is not None else None

    def replace(self, path: PurePath, content: bytes) -> bool:
        """Write the content unless the file already has it, and repair its mode. Return True if either changed."""
        with self._folder(path, "write", create=True) as folder:
            assert folder is not None
            if _read(folder, path) == content:
                return _restore_mode(folder, path)
            _write(folder, path, content)
            return True

    def delete(self, path: PurePath) -> bool:
        """Remove the file. Return True if it existed."""
        with self._folder(path, "remove", create=False) as folder:
            if folder is None or not _has_file(folder, path):
                return False
            os.unlink(path.name, dir_fd=folder.descriptor)
            _sync_folder(folder)
            return True

    def signature(self, path: PurePath) -> FileSignature | None:
        """Return the file's signature, or None if the path does not exist."""
        try:
            status = os.lstat(path)
        except (FileNotFoundError, NotADirectoryError):
            return None
        except OSError as problem:
            raise _retryable(problem, "stat", path) from problem
        return FileSignature(
            inode=status.st_ino,
            size=status.st_size,
            mtime_ns=status.st_mtime_ns,
            ctime_ns=status.st_ctime_ns,
            mode=stat.S_IMODE(status.st_mode),
        )

    @contextmanager
    def _folder(self, path: PurePath, action: str, *, create: bool) -> Iterator[Folder | None]:
        """Yield the parent folder, or None if it is missing, under the lock. OSError becomes `Retryable`."""
        if not path.is_absolute() or path.name in {"", ".."}:
            raise Rejected("is not an absolute file path", subject=str(path))
        with self._lock:
            try:
                folder = open_folder(Path(path.parent), create=create)
                if folder is None:
                    yield None
                    return
                with closing(folder):
                    self._remove_leftovers(folder)
                    yield folder
            except NetqosError:
                raise
            except OSError as problem:
                raise _retryable(problem, action, path) from problem

    def _remove_leftovers(self, folder: Folder) -> None:
        """Remove the temporary files that a crash left behind, once per folder."""
        if folder.path in self._cleaned:
            return
        with suppress(OSError):
            with os.scandir(folder.descriptor) as entries:
                names = [entry.name for entry in entries]
            for name in names:
                if name.startswith(".") and name.endswith(TEMPORARY_SUFFIX):
                    os.unlink(name, dir_fd=folder.descriptor)
            self._cleaned.add(folder.path)


def _has_file(folder: Folder, path: PurePath) -> bool:
    """Check whether a regular file exists at the path. Raises `Rejected` for any other type of file."""
    try:
        mode = os.stat(path.name, dir_fd=folder.descriptor, follow_symlinks=False).st_mode
    except FileNotFoundError:
        return False
    if stat.S_ISREG(mode):
        return True
    kind = "a symbolic link" if stat.S_ISLNK(mode) else "a folder" if stat.S_ISDIR(mode) else "a special file"
    raise Rejected(
        f"is {kind} that netqos did not create, so it is left alone",
        subject=str(path),
        hint="remove it, or configure another folder",
    )


def _read(folder: Folder, path: PurePath) -> bytes | None:
    if not _has_file(folder, path):
        return None
    # O_NONBLOCK: if a FIFO has just replaced the file, open must not wait for a writer.
    flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
    with open(os.open(path.name, flags, dir_fd=folder.descriptor), "rb") as file:  # noqa: PTH123 - a descriptor
        return file.read()


def _restore_mode(folder: Folder, path: PurePath) -> bool:
    flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
    with open(os.open(path.name, flags, dir_fd=folder.descriptor), "rb") as file:  # noqa: PTH123 - a descriptor
        if stat.S_IMODE(os.fstat(file.fileno()).st_mode) == FILE_MODE:
            return False
        os.fchmod(file.fileno(), FILE_MODE)
        return True


def _write(folder: Folder, path: PurePath, content: bytes) -> None:
    temporary = f".{path.name}{TEMPORARY_SUFFIX}"
    descriptor = _create(folder, temporary)
    try:
        with open(descriptor, "wb") as file:  # noqa: PTH123 - a descriptor
            file.write(content)
            file.flush()
            os.fchmod(descriptor, FILE_MODE)
            os.fsync(descriptor)
        os.rename(temporary, path.name, src_dir_fd=folder.descriptor, dst_dir_fd=folder.descriptor)
    except BaseException:
        with suppress(OSError):
            os.unlink(temporary, dir_fd=folder.descriptor)
        raise
    _sync_folder(folder)


def _create(folder: Folder, name: str) -> int:
    """Create a file exclusively. An existing entry is a leftover or a planted symlink, and is unlinked."""
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
    try:
        return os.open(name, flags, FILE_MODE, dir_fd=folder.descriptor)
    except FileExistsError:
        os.unlink(name, dir_fd=folder.descriptor)
        return os.open(name, flags, FILE_MODE, dir_fd=folder.descriptor)


def _sync_folder(folder: Folder) -> None:
    try:
        os.fsync(folder.descriptor)
    except OSError as problem:
        if problem.errno not in {errno.EINVAL, errno.ENOTSUP}:  # some file systems cannot sync directories
            raise


def _retryable(problem: OSError, action: str, path: PurePath) -> Retryable:
    name = errno.errorcode.get(problem.errno or 0, "error")
    text = f"cannot {action} it: {problem.strerror or problem} ({name})"
    return Retryable(
        text, subject=str(path), hint=_HINTS.get(problem.errno or 0, "netqos retries automatically")
    )
