"""The netlink transport, and the attribute walker that decodes replies.

pyroute2's message classes encode requests (`Request.of`), and its asyncio API sends the writes. Reads use the socket
directly: the kernel produces their replies within `send` and `recv`, so a trip through the event loop only costs time.
Replies stay bytes (`Message`), and callers read the few attributes they need with `attributes`. Layouts are from
include/uapi/linux/netlink.h.

Through `AsyncIPRoute`, the control loop's reads take 16% of a core instead of 0.8%. Decoding every attribute makes a
drift check at 500 pods about seven times slower, and memory use keeps growing. `TCA_OPTIONS` stays bytes too, so an
original root qdisc of any kind is restored byte for byte.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import itertools
import os
import socket
import struct
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Final, Generic, NamedTuple, Self, TypeVar

from pyroute2 import AsyncIPRoute
from pyroute2.netlink import (
    NETLINK_EXT_ACK,
    NETLINK_NETFILTER,
    NETLINK_ROUTE,
    SOL_NETLINK,
    nla,
    nlmsg,
)
from pyroute2.netlink.nlsocket import AsyncNetlinkSocket, NetlinkRequest

from netqos.errors import NetqosError, Retryable, Unsupported

T = TypeVar("T")

REQUEST: Final = 0x1
ACK: Final = 0x4
ECHO: Final = 0x8
DUMP: Final = 0x300
REPLACE: Final = 0x100
EXCLUSIVE: Final = 0x200
CREATE: Final = 0x400

DUMP_INTERRUPTED: Final = 0x10
"""NLM_F_DUMP_INTR: objects changed during the dump, so it must be repeated."""

ERROR: Final = 2
DONE: Final = 3

HEADER: Final = struct.Struct("=IHHII")
_ATTRIBUTE: Final = struct.Struct("=HH")
_TYPE_MASK: Final = 0x3FFF

_ACK_TLVS: Final = 0x200  # NLM_F_ACK_TLVS: the error message has attributes
_CAPPED: Final = 0x100  # NLM_F_CAPPED: the error message does not repeat the request's body
_ERROR_TEXT: Final = 1  # NLMSGERR_ATTR_MSG
_NETLINK_CAP_ACK: Final = 10
_NETLINK_GET_STRICT_CHK: Final = 12

_RECEIVE_BUFFER: Final = 4 * 1024 * 1024
_DATAGRAM: Final = 64 * 1024  # the kernel sends dumps in datagrams of at most 32 KiB
_ATTEMPTS: Final = 8
_BATCH: Final = 64
_READ_SEQUENCE: Final = 2**32 - 1
_MAX_SEQUENCE: Final = _READ_SEQUENCE - 1
_TIMEOUT_S: Final = 10.0
_BUSY: Final = frozenset({errno.EBUSY, errno.EAGAIN, errno.EINTR})


@dataclass(frozen=True, slots=True)
class Request:
    """An encoded request. The socket adds NLM_F_REQUEST and the sequence number."""

    type: int
    flags: int
    body: bytes

    @classmethod
    def of(cls, kind: int, flags: int, message: nlmsg) -> Self:
        """Encode a pyroute2 message, such as `tcmsg` or `ifinfmsg`, as a request of type `kind`."""
        return cls(kind, flags, encode(message))

    def frame(self, sequence: int, *, flags: int = 0) -> bytes:
        """Return the request with its header, for sending on a plain socket."""
        message = _EncodedMessage()
        message["header"].update(type=self.type, flags=self.flags | flags | REQUEST, sequence_number=sequence)
        message["body"] = self.body
        message.encode()
        return bytes(message.data)


class Message(NamedTuple):
    """A received message. `body` starts after the netlink header."""

    type: int
    flags: int
    sequence: int
    body: bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class KernelError:
    """The kernel's error for one request: an errno and the extended ACK text, which may be empty."""

    code: int
    text: str = ""

    @property
    def name(self) -> str:
        """The errno's symbol, such as `EINVAL`, or its number if it has none."""
        return errno.errorcode.get(self.code, str(self.code))

    @property
    def message(self) -> str:
        """The error as readable text."""
        description = os.strerror(self.code)
        return f"{description}: {self.text}" if self.text else description


class RequestFailed(NetqosError):
    """The kernel rejected a read request."""

    def __init__(self, refused: KernelError, request: str) -> None:
        """Describe the failure of `request`."""
        super().__init__(f"{request}: {refused.message}")
        self.refused = refused


class DumpDecoder(Generic[T]):
    """Decodes repeated dumps, reusing the last result for each message that is unchanged, such as an idle class."""

    def __init__(self, read: Callable[[Message], T]) -> None:
        """`read` decodes one message. Its result must be immutable and depend only on the message's body."""
        self._read = read
        self._last: dict[bytes, T] = {}

    def decode(self, dump: Sequence[Message]) -> list[T]:
        """Decode the messages in order."""
        last = self._last
        decoded = [last[message.body] if message.body in last else self._read(message) for message in dump]
        self._last = {
            message.body: decoded_message for message, decoded_message in zip(dump, decoded, strict=True)
        }
        return decoded


class NetlinkSocket:
    """A netlink socket driven by pyroute2, bound to the network namespace in which it was created.

    Tasks may share it: exchanges are serialized, because the kernel runs one dump per socket at a time. Calls raise
    `Retryable` if the kernel does not reply. `port` identifies this socket's changes in the kernel's notifications,
    and `writes` counts the successful write requests.
    """

    def __init__(self, protocol: int) -> None:
        """Open the socket. Raises `Unsupported` if the kernel lacks the protocol."""
        # pyroute2 creates its socket lazily, in whichever namespace is current then, and cannot use it again after
        # an error. So the socket is opened here, and pyroute2 works on a duplicate that can be replaced.
        self._protocol = protocol
        self._socket = open_socket(protocol)
        self._endpoint: _Endpoint | None = None
        self._lock = asyncio.Lock()
        self._loop: asyncio.AbstractEventLoop | None = None
        self.port: Final[int] = self._socket.getsockname()[0]
        self.writes = 0

    @classmethod
    def route(cls) -> Self:
        """Open an rtnetlink socket: links, routes and traffic control."""
        return cls(NETLINK_ROUTE)

    @classmethod
    def strict_route(cls) -> Self:
        """Open an rtnetlink socket with strict checking, without which the kernel ignores a dump's attributes."""
        opened = cls(NETLINK_ROUTE)
        with contextlib.suppress(OSError):  # before Linux 4.20
            opened._socket.setsockopt(SOL_NETLINK, _NETLINK_GET_STRICT_CHK, 1)
        return opened

    @classmethod
    def netfilter(cls) -> Self:
        """Open an nfnetlink socket: nftables."""
        return cls(NETLINK_NETFILTER)

    def close(self) -> None:
        """Close the socket."""
        self._detach()
        self._socket.close()

    async def dump(self, request: Request) -> list[Message]:
        """Return every object of a dump, repeating the dump if objects changed while it ran.

        Raises `RequestFailed` if the kernel rejects it, and `Retryable` if it never completes.
        """
        for _ in range(_ATTEMPTS):
            await asyncio.sleep(0)  # a series of dumps must not keep other tasks waiting
            reply = await self._read(request, DUMP)
            if reply.is_interrupted or _is_busy(reply.error):
                continue
            return reply.checked(request)
        raise Retryable(f"a netlink dump was interrupted {_ATTEMPTS} times in a row")

    async def get(self, request: Request) -> Message:
        """Return one object. Raises `RequestFailed` if it does not exist."""
        reply = await self.find(request)
        if reply is None:
            raise RequestFailed(KernelError(code=errno.ENOENT), f"netlink request {request.type}")
        return reply

    async def find(self, request: Request, *absent: int) -> Message | None:
        """Return one object, or None if the request fails with an errno in `absent`.

        The result is also None if the kernel accepts the request but sends no object, as for a built-in qdisc.
        """
        reply = await self._read(request, ACK)
        if reply.error is not None and reply.error.code in absent:
            return None
        return next(iter(reply.checked(request)), None)

    async def write(self, requests: Sequence[Request], *, batch: int = _BATCH) -> list[KernelError | None]:
        """Send requests in order and return the error of each, or None. A failure does not stop later requests.

        The kernel processes a batch within one system call, so a killed process leaves all of a batch or none.
        """
        errors: list[KernelError | None] = []
        for start in range(0, len(requests), batch):
            chunk = requests[start : start + batch]
            for request, reply in zip(chunk, await self._exchange(chunk, ACK), strict=True):
                errors.append(await self._retry(request) if _is_busy(reply.error) else reply.error)
        self.writes += errors.count(None)
        return errors

    async def transact(
        self, requests: Sequence[Request], *, begin: Request, end: Request
    ) -> list[KernelError | None]:
        """Send an nfnetlink transaction and return the error of each request. Any error rolls back all of them."""
        async with self._session() as endpoint:
            opening = await endpoint.prepare(begin, 0)
            pending = [await endpoint.prepare(request, ACK) for request in requests]
            closing = await endpoint.prepare(end, 0)
            endpoint.send([opening, *pending, closing])
            closing.request.cleanup()
            # The kernel replies to `begin` only if the transaction fails as a whole, and may then send nothing else.
            rejection = asyncio.create_task(_receive([opening]))
            replies = asyncio.create_task(_receive(pending))
            try:
                await asyncio.wait((rejection, replies), return_when=asyncio.FIRST_COMPLETED)
            finally:
                rejection.cancel()
                replies.cancel()
                await asyncio.wait((rejection, replies))
            if opening.error is not None:
                self._detach()
                return [opening.error] * len(requests)
            errors = [reply.error for reply in replies.result()]
        if not any(errors):
            self.writes += len(requests)
        return errors

    async def _retry(self, request: Request) -> KernelError | None:
        error = None
        for _ in range(_ATTEMPTS):
            error = (await self._exchange([request], ACK))[0].error
            if not _is_busy(error):
                break
        return error

    async def _read(self, request: Request, flags: int) -> _Reply:
        reply = _Reply()
        async with self._lock_of_running_loop():
            try:
                self._socket.send(_read_frame(request, flags))
                while not reply.is_complete:
                    reply.add_datagram(self._socket.recv(_DATAGRAM))
            except OSError as error:
                raise Retryable(f"netlink: {error.strerror}") from error
            finally:
                if not reply.is_complete:
                    _discard_replies(self._socket)
        return reply

    def _lock_of_running_loop(self) -> asyncio.Lock:
        loop = asyncio.get_running_loop()
        if loop is not self._loop:
            self._detach()
            self._loop = loop
            self._lock = asyncio.Lock()
        return self._lock

    async def _exchange(self, requests: Sequence[Request], flags: int) -> Sequence[_Reply]:
        """Send requests in one datagram and wait for the complete reply to each."""
        async with self._session() as endpoint:
            pending = [await endpoint.prepare(request, flags) for request in requests]
            endpoint.send(pending)
            return await _receive(pending)

    @contextlib.asynccontextmanager
    async def _session(self) -> AsyncIterator[_Endpoint]:
        """Hold the socket for one exchange. An exchange that is cut short takes its unread replies with it."""
        async with self._lock_of_running_loop():
            is_complete = False
            try:
                async with asyncio.timeout(_TIMEOUT_S):
                    if self._endpoint is None:
                        self._endpoint = _Endpoint(self._socket, self._protocol)
                        await self._endpoint.start()
                    yield self._endpoint
                is_complete = True
            except TimeoutError as error:
                raise Retryable(f"no netlink reply from the kernel within {_TIMEOUT_S:g} s") from error
            except OSError as error:
                raise Retryable(f"netlink: {error.strerror}") from error
            finally:
                if not is_complete:
                    self._detach()

    def _detach(self) -> None:
        if self._endpoint is not None:
            self._endpoint.close()
            self._endpoint = None


def open_socket(protocol: int = NETLINK_ROUTE) -> socket.socket:
    """Open a bound, non-blocking netlink socket in the calling thread's network namespace."""
    try:
        opened = socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK, protocol)
    except OSError as error:
        raise Unsupported(
            f"cannot open a socket for netlink protocol {protocol}: {error.strerror}",
            hint="use a kernel with CONFIG_NETFILTER_NETLINK" if protocol == NETLINK_NETFILTER else "",
        ) from error
    opened.setsockopt(SOL_NETLINK, NETLINK_EXT_ACK, 1)
    opened.setsockopt(SOL_NETLINK, _NETLINK_CAP_ACK, 1)
    opened.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _RECEIVE_BUFFER)
    opened.bind((0, 0))
    return opened


def _discard_replies(opened: socket.socket) -> None:
    """Read what an abandoned request has left in a socket. This also finishes its dump."""
    with contextlib.suppress(OSError):
        while True:
            opened.recv(_DATAGRAM)


@lru_cache(maxsize=256)
def _read_frame(request: Request, flags: int) -> bytes:
    return request.frame(_READ_SEQUENCE, flags=flags)


class _EncodedMessage(nlmsg):  # type: ignore[misc]  # pyroute2 has no types
    """A message whose body is already encoded, so that one `Request` can be sent many times."""

    fields = (("body", "s"),)


class _Reply:
    """Collects the reply to one request: a read's from its datagrams, and a write's through pyroute2's `parser=` hook.

    pyroute2's own decoding of a large dump is about 20 times slower than `attributes`, and leaves cyclic garbage.
    """

    request: NetlinkRequest

    def __init__(self) -> None:
        self.messages: list[Message] = []
        self.error: KernelError | None = None
        self.is_interrupted = False
        self.is_complete = False

    def add_datagram(self, datagram: bytes) -> None:
        for message in messages(datagram):
            if message.sequence == _READ_SEQUENCE:  # any other answers an abandoned write
                self._add(message)

    def parse(self, data: bytes, offset: int, length: int) -> dict[str, object] | None:
        self._add(only_message(bytes(data[offset : offset + length])))
        return {"header": {"type": DONE}} if self.is_complete else None

    def _add(self, message: Message) -> None:
        if message.flags & DUMP_INTERRUPTED:
            self.is_interrupted = True
        if message.type in {ERROR, DONE}:
            code, detail = error_of(message) if message.body else (0, "")
            self.error = KernelError(code=code, text=detail) if code else None
            self.is_complete = True
        else:
            self.messages.append(message)

    def checked(self, request: Request) -> list[Message]:
        if self.error is not None:
            raise RequestFailed(self.error, f"netlink request {request.type}")
        return self.messages


class _SequenceNumbers:
    """Replaces pyroute2's `AddrPool`, which scans the last 255 numbers for every request.

    Counting is enough, because exchanges are serialized and an abandoned one gets a new `_Endpoint`.
    """

    def __init__(self) -> None:
        self._count = itertools.count()

    def alloc(self) -> int:
        return 1 + next(self._count) % _MAX_SEQUENCE  # 0 marks notifications

    def free(self, number: int, ban: int = 0) -> None:
        del number, ban


class _Endpoint:
    """pyroute2's asyncio transport on a duplicate of a socket. It lasts at most as long as the event loop."""

    def __init__(self, original: socket.socket, protocol: int) -> None:
        self._socket = original.dup()
        self._pyroute2 = (
            AsyncIPRoute(use_socket=self._socket)
            if protocol == NETLINK_ROUTE
            else AsyncNetlinkSocket(family=protocol, use_socket=self._socket)
        )
        self._pyroute2.addr_pool = _SequenceNumbers()
        self._lifetime = self._close_with_loop()

    async def start(self) -> None:
        _discard_replies(self._socket)
        await anext(self._lifetime)
        await self._pyroute2.setup_endpoint()

    async def prepare(self, request: Request, flags: int) -> _Reply:
        message = _EncodedMessage()
        reply = _Reply()
        message["body"] = request.body
        pending = NetlinkRequest(
            self._pyroute2,
            message,
            msg_type=request.type,
            msg_flags=request.flags | flags | REQUEST,
            parser=reply.parse,
        )
        await pending.prepare()
        pending.parser = None  # registered by now; the reference would form a cycle that holds a whole dump
        reply.request = pending
        return reply

    def send(self, pending: Sequence[_Reply]) -> None:
        self._pyroute2.send(b"".join(reply.request.msg.data for reply in pending))

    def close(self) -> None:
        self._pyroute2.close()
        self._socket.close()

    async def _close_with_loop(self) -> AsyncIterator[None]:
        """Close the transport while that is still possible: asyncio finalizes generators before it closes a loop."""
        try:
            yield
        finally:
            self.close()


async def _receive(pending: Sequence[_Reply]) -> Sequence[_Reply]:
    for reply in pending:
        async for _ in reply.request.response():
            pass
    return pending


def _is_busy(error: KernelError | None) -> bool:
    return error is not None and error.code in _BUSY


def build(
    kind: type[nlmsg | nla], fields: Mapping[str, object] | None = None, /, **attributes: object
) -> nlmsg | nla:
    """Create a message or attribute from its struct fields and its attributes. Attributes that are None are omitted."""
    message = kind()
    message.update(fields or {})
    message.update(nested(**attributes))
    return message


def nested(**attributes: object) -> dict[str, object]:
    """Return the value of a nested attribute. Attributes that are None are omitted."""
    return {"attrs": [[name, value] for name, value in attributes.items() if value is not None]}


def encode(message: nlmsg | nla) -> bytes:
    """Encode a pyroute2 message or attribute, without its header."""
    message.encode()
    return bytes(message.data[_ATTRIBUTE.size if message.is_nla else HEADER.size :])


def text(value: bytes) -> str:
    """Decode a NUL-terminated string attribute."""
    return value.rstrip(b"\0").decode(errors="replace")


def messages(datagram: bytes) -> Iterator[Message]:
    """Split a datagram into its messages."""
    offset = 0
    end = len(datagram)
    while offset + HEADER.size <= end:
        length, kind, flags, sequence, _port = HEADER.unpack_from(datagram, offset)
        if length < HEADER.size or offset + length > end:
            raise ValueError(f"netlink message of {length} bytes in a datagram of {end}")
        yield Message(kind, flags, sequence, datagram[offset + HEADER.size : offset + length])
        offset += (length + 3) & ~3


def only_message(datagram: bytes) -> Message:
    """Return the message of a datagram that has just one, such as the reply to a request that is not a dump."""
    length, kind, flags, sequence, _port = HEADER.unpack_from(datagram)
    if length > len(datagram):
        raise ValueError(f"netlink message of {length} bytes in a datagram of {len(datagram)}")
    return Message(kind, flags, sequence, datagram[HEADER.size : length])


def error_of(message: Message) -> tuple[int, str]:
    """Return the errno (0 for success) and extended ACK text of an NLMSG_ERROR or NLMSG_DONE."""
    (code,) = struct.unpack_from("=i", message.body)
    if message.type == DONE or not message.flags & _ACK_TLVS:
        return -code, ""
    (length,) = struct.unpack_from("=I", message.body, 4)
    start = 4 + (HEADER.size if message.flags & _CAPPED else length)
    return -code, text(attributes(message.body, start).get(_ERROR_TEXT, b""))


def attribute(buffer: bytes, kind: int, offset: int = 0) -> bytes:
    """Return the first attribute of type `kind` from `offset` on, or b"" if there is none."""
    unpack = _ATTRIBUTE.unpack_from
    end = len(buffer)
    while offset + 4 <= end:
        length, attribute_type = unpack(buffer, offset)
        if length < 4 or offset + length > end:
            raise ValueError(f"netlink attribute of {length} bytes where {end - offset} are left")
        if attribute_type & _TYPE_MASK == kind:
            return buffer[offset + 4 : offset + length]
        offset += (length + 3) & ~3
    return b""


def attributes(buffer: bytes, offset: int = 0) -> Mapping[int, bytes]:
    """Return the attributes from `offset` on, by type. If a type repeats, the last one wins."""
    return dict(each_attribute(buffer, offset))


def each_attribute(buffer: bytes, offset: int = 0) -> Iterator[tuple[int, bytes]]:
    """Yield the type and value of each attribute from `offset` on. Raises `ValueError` for a truncated one."""
    unpack = _ATTRIBUTE.unpack_from
    end = len(buffer)
    while offset + 4 <= end:
        length, kind = unpack(buffer, offset)
        if length < 4 or offset + length > end:
            raise ValueError(f"netlink attribute of {length} bytes where {end - offset} are left")
        yield kind & _TYPE_MASK, buffer[offset + 4 : offset + length]
        offset += (length + 3) & ~3
