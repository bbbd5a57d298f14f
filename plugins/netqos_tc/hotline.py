"""The fast loop's socket, which never waits, and the questions that it asks again and again.

The kernel answers a netlink request before the call that sends it returns, one datagram for each request, so every
answer is there at once; an answer that is missing means that the object is gone.
"""

from __future__ import annotations

import errno
import os
import socket
from collections.abc import Sequence
from typing import Final, NamedTuple

from netqos.errors import Retryable
from netqos_tc import netmsg
from netqos_tc.netmsg import Message, Request
from netqos_tc.stencil import Place, Stencil

_DATAGRAM: Final = 8192


class Ask(NamedTuple):
    """A request and the counters that are read of its answer; of an object that `may_lack` none while it does."""

    request: Request
    places: tuple[Place, ...] = ()
    may_lack: bool = False


class Question:
    """Requests that are sent together, as bytes made beforehand. `answers` are the last ones, whole messages."""

    def __init__(self, line: socket.socket, *asks: Ask) -> None:
        """`line` is of `open_line`, and stays the caller's."""
        self._send, self._receive = line.send, line.recv
        self._asks = asks
        self._data = b"".join(one.request.frame(number) for number, one in enumerate(asks, start=1))
        self._sizes = (_DATAGRAM,) * len(asks)
        self._stencil: Stencil | None = None
        self.answers: Sequence[bytes] = ()

    def counters(self) -> tuple[int, ...]:
        """Ask; the counters of all places in their order. `Retryable` where anything is gone or refused."""
        self._exchange()
        while self._stencil is None or (found := self._stencil.read(self.answers)) is None:
            self._accepted()
            try:
                self._stencil = Stencil(self.answers, [one.places for one in self._asks])
            except ValueError as problem:
                raise Retryable(str(problem)) from problem
        return found

    def messages(self) -> list[Message]:
        """Ask; one answer for each request. `Retryable` where anything is gone or refused."""
        self._exchange()
        return self._accepted()

    def _exchange(self) -> None:
        try:
            self._send(self._data)
            self.answers = [*map(self._receive, self._sizes)]
        except BlockingIOError:
            raise Retryable("the kernel gave no answer: a class or a device is gone") from None
        except OSError as problem:
            raise Retryable(f"netlink: {problem.strerror}") from problem

    def _accepted(self) -> list[Message]:
        found = [message for answer in self.answers for message in netmsg.messages(answer)]
        for ask, message in zip(self._asks, found, strict=True):
            code, text = netmsg.error_of(message) if message.type == netmsg.ERROR else (0, "")
            if code and not ask.may_lack:
                name = errno.errorcode.get(code, str(code))
                raise Retryable(f"{name}: {text or os.strerror(code)}: the tree or its device is gone")
        return found


def open_line() -> socket.socket:
    """A socket to the devices of the calling thread's namespace."""
    line = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, 0)
    line.bind((0, 0))
    line.settimeout(0)
    return line
