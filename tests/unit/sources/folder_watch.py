"""A stand-in for the watch of a folder."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path


class Hints:
    """A folder watch whose events and errors the test controls."""

    def __init__(self) -> None:
        self.refusal = ""
        self.followed: tuple[Path, ...] = ()
        self.is_closed = False
        self.on_change: Callable[[], None] = lambda: None

    def __call__(self, on_change: Callable[[], None]) -> Hints:
        self.on_change = on_change
        return self

    def set_folders(self, folders: Iterable[Path]) -> str:
        self.followed = tuple(folders)
        return self.refusal

    def close(self) -> None:
        self.is_closed = True
