"""Decode input files, and find the characters that word processors and web pages put in place of ASCII."""

from __future__ import annotations

import codecs
import re
import unicodedata
from collections.abc import Iterator

from netqos.parsing.issues import Problem

# UTF-32 comes first: its little-endian byte order mark starts with that of UTF-16.
_BYTE_ORDER_MARKS = {
    "utf-32": (codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE),
    "utf-16": (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE),
}
_LOOK_ALIKES = {
    **dict.fromkeys("\u2018\u2019\u201a\u00b4", "'"),
    **dict.fromkeys("\u201c\u201d\u201e\u00ab\u00bb", '"'),
    **dict.fromkeys("\u2010\u2011\u2012\u2013\u2014\u2212", "-"),
    **{chr(0xFEE0 + ord(char)): char for char in "#%,:[]{}"},  # full-width forms
}
# Quoted strings (closed or not, which keeps the search linear), comments and absolute paths may hold any character.
_EXEMPT = re.compile(r""""(?:[^"\\]|\\.)*"?|'[^']*'?|(?<![^ \t])(?:#.*|/[^\t\xa0]*)""")


def encoding_of(content: bytes) -> str:
    """Return the codec that a byte order mark selects, else UTF-8. The codec strips the mark."""
    return next((name for name, marks in _BYTE_ORDER_MARKS.items() if content.startswith(marks)), "utf-8-sig")


def decode(content: bytes) -> str:
    """Decode a file as `encoding_of` says. Raises `UnicodeDecodeError`."""
    return content.decode(encoding_of(content))


def describe_undecodable(problem: UnicodeDecodeError) -> tuple[int, str]:
    """Return the line at which `decode` failed, and a message."""
    line = problem.object[: problem.start].decode(problem.encoding, "replace").count("\n") + 1
    return line, f"byte 0x{problem.object[problem.start]:02x} is not valid {problem.encoding.upper()}"


def misleading_characters(text: str, name: str) -> Iterator[Problem]:
    """Report the first invisible or look-alike character of each line of a YAML text.

    YAML takes such a character as part of a key or value, so its own error would point elsewhere, or there is none.
    """
    if text.isascii():
        return
    for number, line in enumerate(re.split(r"\r\n?|\n", text), start=1):
        bare = _EXEMPT.sub(lambda match: " " * len(match[0]), line)
        char = next(filter(_is_misleading, bare), None)
        if char is not None:
            message = f"{unicodedata.name(char, 'control character').lower()} (U+{ord(char):04X})"
            yield Problem(
                file=name,
                line=number,
                column=bare.index(char) + 1,
                path="",
                message=f"{message} is allowed only in quotes and comments",
                hint=_hint(char),
            )


def _is_misleading(char: str) -> bool:
    return not char.isascii() and (
        char in _LOOK_ALIKES or unicodedata.category(char) in {"Cc", "Cf", "Zl", "Zp", "Zs"}
    )


def _hint(char: str) -> str:
    if char in _LOOK_ALIKES:
        return f"replace it with {_LOOK_ALIKES[char]}"
    return "replace it with an ordinary space" if unicodedata.category(char) == "Zs" else "delete it"
