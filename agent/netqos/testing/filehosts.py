"""Contract-suite support for backends that write files: a temporary folder acts as the host."""

from __future__ import annotations

import errno
import os
import tempfile
from collections.abc import Callable, Mapping
from pathlib import Path, PurePath

from netqos.backend import Backend, BackendContext, FileSignature, FileStore, NftRunner
from netqos.errors import Retryable, Unsupported
from netqos.testing.harness import Harness

SHARED_MEMORY = Path("/dev/shm")  # noqa: S108 - only the parent of a randomly named folder


def quick_folder() -> tempfile.TemporaryDirectory[str]:
    """Create a temporary folder, in /dev/shm if possible, where fsync is free."""
    parent = SHARED_MEMORY if os.access(SHARED_MEMORY, os.W_OK) else None
    return tempfile.TemporaryDirectory(prefix="netqos-", dir=parent)


class MemoryState:
    """A `StateStore` in memory."""

    def __init__(self) -> None:
        """Start empty."""
        self.documents: dict[str, object] = {}

    def load(self, name: str) -> object | None:
        """Return the document, or None if it does not exist."""
        return self.documents.get(name)

    def save(self, name: str, document: object) -> None:
        """Store the document."""
        self.documents[name] = document

    def delete(self, name: str) -> None:
        """Delete the document if it exists."""
        self.documents.pop(name, None)


class FailingFiles:
    """A `FileStore` wrapper whose next `failures` writes fail as on a full disk."""

    def __init__(self, store: FileStore) -> None:
        """Wrap `store`, with no failures pending."""
        self.store = store
        self.failures = 0
        self.writes = 0

    def read(self, path: PurePath) -> bytes | None:
        """Read from the wrapped store."""
        return self.store.read(path)

    def replace(self, path: PurePath, content: bytes) -> bool:
        """Replace the file, unless a failure is pending."""
        self._write(path)
        return self.store.replace(path, content)

    def delete(self, path: PurePath) -> bool:
        """Delete the file, unless a failure is pending."""
        self._write(path)
        return self.store.delete(path)

    def signature(self, path: PurePath) -> FileSignature | None:
        """Return the wrapped store's signature."""
        return self.store.signature(path)

    def _write(self, path: PurePath) -> None:
        if self.failures:
            self.failures -= 1
            reason = OSError(errno.ENOSPC, "No space left on device")
            raise Retryable("cannot write it", subject=str(path), hint="free space") from reason
        self.writes += 1


def no_nft() -> NftRunner:
    """Raise `Unsupported`, as on a host without libnftables."""
    raise Unsupported("libnftables is missing", hint="install libnftables1")


class FolderHarness(Harness):
    """A harness on a temporary folder. `create` is the backend's factory; `options` builds its configuration."""

    def __init__(
        self,
        name: str,
        create: Callable[[BackendContext], Backend],
        store: FileStore,
        options: Callable[[Path], Mapping[str, object]] = lambda _folder: {},
        *,
        nft: Callable[[], NftRunner] = no_nft,
    ) -> None:
        """Create the folder with one foreign file in it."""
        self._temporary = quick_folder()
        self.root = Path(self._temporary.name)
        self.folder = self.root / "shared"
        self.folder.mkdir()
        (self.folder / "theirs").write_text("not ours")
        self.files = FailingFiles(store)
        self.state = MemoryState()
        self.now_s = 1000.0
        self._create = create
        self._name = name
        self._options = options
        self._nft = nft

    def context(self) -> BackendContext:
        """Build the context for a new backend."""
        return BackendContext(
            name=self._name,
            options=self._options(self.folder),
            state=self.state,
            files=self.files,
            nft=self._nft,
            log=lambda *_args, **_values: None,
            monotonic=lambda: self.now_s,
            cgroup_root=self.root / "cgroup",
        )

    def backend(self) -> Backend:
        """Create a backend on the same folder."""
        return self._create(self.context())

    def drift(self) -> None:
        """Append to the first managed file."""
        path = self.ours()[0]
        path.write_bytes(path.read_bytes() + b"\n")

    def fail_next(self, times: int) -> None:
        """Simulate a full disk for the next `times` writes."""
        self.files.failures = times

    def heal(self) -> None:
        """Cancel the pending failures."""
        self.files.failures = 0

    def foreign(self) -> object:
        """Return the foreign file's content."""
        return (self.folder / "theirs").read_bytes()

    def ours(self) -> list[Path]:
        """Return the managed files, sorted by name."""
        return sorted(path for path in self.folder.iterdir() if path.name != "theirs")

    def close(self) -> None:
        """Remove the folder."""
        self._temporary.cleanup()
