"""Read a text file that is named on the command line."""

from __future__ import annotations

import sys
from pathlib import Path

from netqos.cli.client import InputRejected
from netqos.parsing.characters import decode, describe_undecodable

STDIN = "-"
MAX_BYTES = 1 << 20


def display_name(name: str) -> str:
    """Return the name by which messages refer to the file."""
    return "stdin" if name == STDIN else name


def read_text(name: str) -> str:
    """Read a file, or standard input for `-`. Raises `InputRejected` if it is unreadable, too long or not text."""
    shown = display_name(name)
    try:
        if name == STDIN:
            content = sys.stdin.buffer.read(MAX_BYTES + 1)
        else:
            with Path(name).open("rb") as file:
                content = file.read(MAX_BYTES + 1)
    except OSError as problem:
        raise InputRejected(f"{shown} cannot be read: {problem.strerror}", hint="name another file") from None
    if len(content) > MAX_BYTES:
        raise InputRejected(f"{shown} is longer than {MAX_BYTES >> 20} MiB", hint="name another file")
    try:
        return decode(content)
    except UnicodeDecodeError as problem:
        line, reason = describe_undecodable(problem)
        raise InputRejected(f"{shown} is not text: line {line}: {reason}", hint="save it as UTF-8") from None
