"""Receive netlink notifications: subscribe to them, filter them in the kernel, and coalesce bursts.

A socket filter is a classic BPF program (linux/filter.h) built from rules. The kernel drops a message that meets all
conditions of any rule. It also drops a message that is too short for a condition, so each rule tests the type first.
"""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import errno
import socket
import struct
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from pyroute2.netlink import NETLINK_ADD_MEMBERSHIP, NLMSG_OVERRUN, SOL_NETLINK

from netqos.linux import netlink

MIN_INTERVAL_S = 0.025
"""The minimum time between two callbacks. Notifications wait in the socket meanwhile."""

_SO_ATTACH_FILTER: Final = 26  # include/uapi/asm-generic/socket.h
_SOCK_FILTER: Final = struct.Struct("=HBBI")
_LOAD_BY_SIZE: Final = {1: 0x30, 2: 0x28, 4: 0x20}  # BPF_LD | BPF_ABS with BPF_B, BPF_H, BPF_W
_JUMP_EQUAL: Final = 0x15
_RETURN: Final = 0x06
_DROP: Final = _SOCK_FILTER.pack(_RETURN, 0, 0, 0)
_ACCEPT: Final = _SOCK_FILTER.pack(_RETURN, 0, 0, 0xFFFFFFFF)
_DATAGRAM_BYTES: Final = 65536
_MAX_DATAGRAMS: Final = 4096


@dataclass(frozen=True, slots=True)
class Condition:
    """Compares the 1, 2 or 4 bytes at offset `at` of a message with `raw`."""

    at: int
    raw: bytes
    is_equal: bool = True


Rule = Sequence[Condition]


def is_type(kind: int) -> Condition:
    """Match messages of one type."""
    return Condition(4, struct.pack("=H", kind))


def is_from(port: int) -> Condition:
    """Match replies to the socket with this port id, and notifications of that socket's changes."""
    return Condition(12, struct.pack("=I", port))


def byte_is(at: int, value: int) -> Condition:
    """Match messages whose body has `value` at offset `at`."""
    return Condition(netlink.HEADER.size + at, bytes((value,)))


def byte_is_not(at: int, value: int) -> Condition:
    """Match messages whose body has another value at offset `at`."""
    return Condition(netlink.HEADER.size + at, bytes((value,)), is_equal=False)


def attach(listener: socket.socket, rules: Iterable[Rule]) -> None:
    """Replace a socket's filter with one that drops the messages matched by `rules`."""
    code = program(rules)
    buffer = ctypes.create_string_buffer(code, len(code))
    sock_fprog = struct.pack("HP", len(code) // _SOCK_FILTER.size, ctypes.addressof(buffer))
    listener.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, sock_fprog)


def program(rules: Iterable[Rule]) -> bytes:
    """Compile rules to classic BPF."""
    return b"".join(instruction for rule in rules for instruction in _compile(rule)) + _ACCEPT


def _compile(rule: Rule) -> Iterator[bytes]:
    for position, condition in enumerate(rule, start=1):
        to_next_rule = 2 * (len(rule) - position) + 1
        value = int.from_bytes(condition.raw, "big")  # BPF_ABS loads are big-endian
        if_equal, if_different = (0, to_next_rule) if condition.is_equal else (to_next_rule, 0)
        yield _SOCK_FILTER.pack(_LOAD_BY_SIZE[len(condition.raw)], 0, 0, condition.at)
        yield _SOCK_FILTER.pack(_JUMP_EQUAL, if_equal, if_different, value)
    yield _DROP


class Subscription:
    """A non-blocking socket that receives rtnetlink multicast groups in the namespace in which it was created."""

    def __init__(self, groups: Iterable[int], *, ignore: Iterable[Rule]) -> None:
        """Join the RTNLGRP_* `groups`, skipping any that this kernel lacks."""
        self._socket = netlink.open_socket()
        with contextlib.suppress(OSError):  # without the filter, irrelevant notifications only cost time
            attach(self._socket, ignore)
        for group in groups:
            try:
                self._socket.setsockopt(SOL_NETLINK, NETLINK_ADD_MEMBERSHIP, group)
            except OSError as error:
                if error.errno != errno.EINVAL:
                    self._socket.close()
                    raise

    def fileno(self) -> int:
        """Return a descriptor that is readable while notifications are pending."""
        return self._socket.fileno()

    def drain(self) -> Iterator[tuple[int, bytes]]:
        """Yield the type and body of each pending notification, and NLMSG_OVERRUN if any were lost or left unread."""
        for _ in range(_MAX_DATAGRAMS):
            try:
                datagram = self._socket.recv(_DATAGRAM_BYTES)
            except BlockingIOError:
                return
            except OSError as error:
                if error.errno != errno.ENOBUFS:
                    raise
                yield NLMSG_OVERRUN, b""
            else:
                yield from ((message.type, message.body) for message in netlink.messages(datagram))
        yield NLMSG_OVERRUN, b""

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()


class CoalescingReader:
    """Calls back as soon as a descriptor is readable, then at most once per `MIN_INTERVAL_S`, to drain it."""

    def __init__(self, descriptor: int, callback: Callable[[], None]) -> None:
        """Watch the descriptor in the running event loop."""
        self._loop = asyncio.get_running_loop()
        self._descriptor = descriptor
        self._callback = callback
        self._timer: asyncio.TimerHandle | None = None
        self._watch()

    def close(self) -> None:
        """Stop watching. The caller closes the descriptor."""
        self._loop.remove_reader(self._descriptor)
        if self._timer is not None:
            self._timer.cancel()

    def _watch(self) -> None:
        self._loop.add_reader(self._descriptor, self._on_readable)

    def _on_readable(self) -> None:
        self._loop.remove_reader(self._descriptor)
        self._timer = self._loop.call_later(MIN_INTERVAL_S, self._watch)
        self._callback()
