"""Watch folders through inotify. An event is only a hint to read the folder again."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Protocol

from watchdog.events import (
    DirCreatedEvent,
    DirDeletedEvent,
    DirMovedEvent,
    FileClosedEvent,
    FileCreatedEvent,
    FileDeletedEvent,
    FileModifiedEvent,
    FileMovedEvent,
    FileSystemEvent,
    FileSystemEventHandler,
)
from watchdog.observers import Observer
from watchdog.observers.api import BaseObserver, ObservedWatch

# Not FileOpenedEvent and FileClosedNoWriteEvent: reading the files would trigger another read.
_CHANGES: list[type[FileSystemEvent]] = [
    *(DirCreatedEvent, DirDeletedEvent, DirMovedEvent),
    *(FileCreatedEvent, FileDeletedEvent, FileMovedEvent, FileModifiedEvent, FileClosedEvent),
]

_FolderKey = tuple[str, int]


class Watch(Protocol):
    """A source of change notifications for folders."""

    def set_folders(self, folders: Iterable[Path]) -> str:
        """Watch exactly these folders. Return an error message, or an empty string on success."""
        ...

    def close(self) -> None:
        """Stop watching."""
        ...


class _Handler(FileSystemEventHandler):
    def __init__(self, on_change: Callable[[], None]) -> None:
        self._on_change = on_change

    def on_any_event(self, event: FileSystemEvent) -> None:  # noqa: ARG002 - every event causes a full reread
        self._on_change()


class FolderWatch:
    """Non-recursive inotify watches, keyed by inode so that a recreated folder is watched again. Not thread-safe."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        """`on_change` will be called from the observer's thread."""
        self._handler = _Handler(on_change)
        self._observer: BaseObserver | None = None
        self._watches: dict[_FolderKey, ObservedWatch] = {}

    def set_folders(self, folders: Iterable[Path]) -> str:
        """Watch exactly these folders. Return an error message, or an empty string on success."""
        desired = {key for folder in folders if (key := _folder_key(folder)) is not None}
        try:
            self._update_watches(desired)
        except (OSError, KeyError) as problem:
            return str(problem)
        return ""

    def close(self) -> None:
        """Stop watching."""
        if self._observer is not None:
            self._observer.stop()
            self._observer.join(timeout=5)

    def _update_watches(self, desired: set[_FolderKey]) -> None:
        if self._observer is None:
            observer = Observer()
            observer.start()
            self._observer = observer
        for key in [key for key in self._watches if key not in desired]:
            self._observer.unschedule(self._watches.pop(key))
        for key in sorted(desired - self._watches.keys()):
            self._watches[key] = self._observer.schedule(self._handler, key[0], event_filter=_CHANGES)


def _folder_key(folder: Path) -> _FolderKey | None:
    try:
        real = folder.resolve(strict=True)
        # watchdog silently ignores a permission error.
        return (str(real), real.stat().st_ino) if os.access(real, os.R_OK) else None
    except (OSError, RuntimeError):
        return None
