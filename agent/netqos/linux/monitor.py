"""Which messages a netlink socket hears: told to the kernel, so that what nobody needs costs this process nothing.

A classic BPF program (bpf(4), linux/filter.h) of rules; a message to which all conditions of one rule apply is passed
over. A condition on a byte that a message does not have passes it over too, so each rule asks for the type first.

Listens to what the kernel tells, without being woken for every word of a long speech.
"""

from __future__ import annotations

import asyncio
import ctypes
import socket
import struct
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

_SO_ATTACH_FILTER: Final = 26  # include/uapi/asm-generic/socket.h
_STEP: Final = struct.Struct("=HBBI")
"""struct sock_filter: what to do, where to go on if so and if not, a value."""

_LOAD: Final = {1: 0x30, 2: 0x28, 4: 0x20}  # BPF_LD | BPF_ABS of a byte, half a word, a word
_JUMP_EQUAL: Final = 0x15
_RETURN: Final = 0x06
_PASSED_OVER: Final = _STEP.pack(_RETURN, 0, 0, 0)
_HEARD: Final = _STEP.pack(_RETURN, 0, 0, 0xFFFFFFFF)
_HEADER_BYTES: Final = 16


@dataclass(frozen=True, slots=True)
class Condition:
    """That one, two or four bytes of a message, from `at` on, are these, or (`is_equal` False) are others."""

    at: int
    raw: bytes
    is_equal: bool = True


Rule = Sequence[Condition]


def is_type(kind: int) -> Condition:
    """The message's type is this one."""
    return Condition(4, struct.pack("=H", kind))


def is_from(port: int) -> Condition:
    """The message is the answer to, or tells of a change by, the socket with this port."""
    return Condition(12, struct.pack("=I", port))


def byte_is(at: int, value: int) -> Condition:
    """One byte of what stands behind the header."""
    return Condition(_HEADER_BYTES + at, bytes((value,)))


def byte_is_not(at: int, value: int) -> Condition:
    """The opposite."""
    return Condition(_HEADER_BYTES + at, bytes((value,)), is_equal=False)


def attach(listener: socket.socket, rules: Iterable[Rule]) -> None:
    """From now on the socket hears what no rule passes over, instead of what it heard before."""
    code = program(rules)
    kept = ctypes.create_string_buffer(code, len(code))
    listener.setsockopt(
        socket.SOL_SOCKET,
        _SO_ATTACH_FILTER,
        struct.pack("HP", len(code) // _STEP.size, ctypes.addressof(kept)),
    )


def program(rules: Iterable[Rule]) -> bytes:
    """The rules as the kernel has them, one after the other."""
    return b"".join(map(_code, rules)) + _HEARD


def _code(rule: Rule) -> bytes:
    """Each condition that does not apply leads behind the rule's end."""
    return b"".join(_conditions(rule)) + _PASSED_OVER


def _conditions(rule: Rule) -> Iterator[bytes]:
    for number, one in enumerate(rule, start=1):
        behind = 2 * (len(rule) - number) + 1
        value = int.from_bytes(one.raw, "big")  # the kernel loads all as of the network's order
        yes, no = (0, behind) if one.is_equal else (behind, 0)
        yield _STEP.pack(_LOAD[len(one.raw)], 0, 0, one.at)
        yield _STEP.pack(_JUMP_EQUAL, yes, no, value)


REST_S = 0.005
"""How long nothing is listened to after a word; what comes meanwhile waits in the socket, and is heard at one time."""


class Ear:
    """Calls `heard` at the first word, and while more come each `REST_S`; whoever is called reads all there is."""

    def __init__(self, descriptor: int, heard: Callable[[], None]) -> None:
        """Listen from now on in the running loop, until `close`."""
        self._loop = asyncio.get_running_loop()
        self._descriptor = descriptor
        self._heard = heard
        self._rest: asyncio.TimerHandle | None = None
        self._listen()

    def close(self) -> None:
        """Listen no more; the descriptor stays the caller's."""
        self._loop.remove_reader(self._descriptor)
        if self._rest is not None:
            self._rest.cancel()

    def _listen(self) -> None:
        self._loop.add_reader(self._descriptor, self._on_word)

    def _on_word(self) -> None:
        self._loop.remove_reader(self._descriptor)
        self._rest = self._loop.call_later(REST_S, self._listen)
        self._heard()
