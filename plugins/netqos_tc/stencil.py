"""Reads counters out of netlink answers that look as earlier ones did, in one step for all of them. Pure.

The kernel answers the same question with the same attributes at the same places, tick after tick. A stencil is cut by
walking them once. It fits for as long as every length and type on the way to each counter is what it was; where one is
not (a packet count passed 32 bits and got an attribute of its own, an error came instead), another is cut.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from netqos_tc import netmsg

_MESSAGE_HEAD: Final = "IH"  # length and type
_ATTRIBUTE_HEAD: Final = "I"  # both in one


class Place(NamedTuple):
    """Where counters are in a message's body: behind `fixed` bytes, in nested attributes of the types in `path`.

    `form` is what is read at the beginning of the innermost, in the words of `struct`.
    """

    fixed: int
    path: tuple[int, ...]
    form: str


class Stencil:
    """Of some answers in a row, each a whole message."""

    def __init__(self, answers: Sequence[bytes], places: Sequence[Sequence[Place]]) -> None:
        """`places` for each answer, in the kernel's order; an error has none. ValueError where one is not there."""
        heads: dict[int, str] = {}
        counters: dict[int, str] = {}
        self._size = 0
        for answer, wanted in zip(answers, places, strict=True):
            heads[self._size] = _MESSAGE_HEAD
            for place in () if netmsg.HEADER.unpack_from(answer)[1] == netmsg.ERROR else wanted:
                way = [self._size + offset for offset in _way(answer, place)]
                heads |= {offset - 4: _ATTRIBUTE_HEAD for offset in way}
                counters[way[-1]] = place.form
            self._size += len(answer)
        self._heads = _struct(dict(sorted(heads.items()))).unpack_from
        self._counters = _struct(counters).unpack_from
        self._cut_from = self._heads(b"".join(answers))

    def read(self, answers: Sequence[bytes]) -> tuple[int, ...] | None:
        """All counters in the order of their places; None where the stencil does not fit."""
        row = b"".join(answers)
        return self._counters(row) if len(row) == self._size and self._heads(row) == self._cut_from else None


def _way(answer: bytes, place: Place) -> Iterator[int]:
    """Where the value of each attribute of the path begins."""
    span = netmsg.HEADER.size + place.fixed, len(answer)
    for kind in place.path:
        inner = netmsg.find(answer, span, kind)
        if inner is None:
            raise ValueError(f"no attribute {place.path} in the kernel's answer")
        span = inner
        yield span[0]
    if span[1] - span[0] < struct.calcsize(f"={place.form}"):
        raise ValueError(f"attribute {place.path} of the kernel's answer is too short")


def _struct(forms: dict[int, str]) -> struct.Struct:
    """What reads each form at its offset."""
    text, end = "=", 0
    for offset, form in forms.items():
        if offset < end:
            raise ValueError("the attributes of the kernel's answer are in another order")
        text += f"{offset - end}x{form}"
        end = offset + struct.calcsize(f"={form}")
    return struct.Struct(text)
