"""Merge messages that differ only in their subject, so that a repeated error is printed once."""

from __future__ import annotations

from collections.abc import Hashable, Iterable
from typing import TypeVar

K = TypeVar("K", bound=Hashable)

MAX_SUBJECTS = 3


def merge_subjects(messages: Iterable[tuple[str, K]]) -> dict[K, str]:
    """Map each distinct message of (subject, message) pairs to its subjects, such as `a, b, c and 7 more`."""
    subjects: dict[K, dict[str, None]] = {}
    for subject, message in messages:
        subjects.setdefault(message, {})[subject] = None
    return {message: listed(list(names)) for message, names in subjects.items()}


def listed(names: list[str]) -> str:
    """Join the first few names, and count the rest."""
    more = len(names) - MAX_SUBJECTS
    return ", ".join(names[:MAX_SUBJECTS]) + (f" and {more} more" if more > 0 else "")
