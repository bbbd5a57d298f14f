"""Format untrusted values for messages: bounded length, one line, control characters escaped."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence

MAX_SHOWN_LENGTH = 48

MAX_ANNOTATION_LENGTH = 64 << 10
"""The maximum length of an annotation. Sources truncate to one character more, so that excess is detectable."""

TOO_LONG = f"longer than {MAX_ANNOTATION_LENGTH >> 10} KiB"


def format_value(value: object) -> str:
    """Format any value for a message, cheaply and in about 60 characters at most.

    Strings are double-quoted, and non-ASCII characters are escaped.
    """
    match value:
        case None:
            return "null"
        case bool():
            return "true" if value else "false"
        case int():
            return str(value) if value.bit_length() <= 128 else f"an integer of {value.bit_length()} bits"
        case str():
            return _quoted(value)
        case Mapping():
            return "a map"
        case Sequence():
            return "a list"
        case _:
            return _cut(ascii(value))


def join_alternatives(words: Sequence[str]) -> str:
    """Join words as `a, b or c`."""
    return " or ".join(filter(None, (", ".join(words[:-1]), *words[-1:])))


def _quoted(text: str) -> str:
    if len(text) <= MAX_SHOWN_LENGTH:
        return json.dumps(text)
    length = TOO_LONG if len(text) > MAX_ANNOTATION_LENGTH else f"{len(text)} characters"
    return f"{json.dumps(text[:MAX_SHOWN_LENGTH])}... ({length})"


def _cut(text: str) -> str:
    return text if len(text) <= MAX_SHOWN_LENGTH else text[:MAX_SHOWN_LENGTH] + "..."
