"""The sockets to the kernel: requests in, answers and errors out. Nothing is decided here.

A channel is bound to the network namespace in which it was made, is used by one thread at a time, and stays open for
the life of its owner. Every answer is read before a call returns. Dumps that the kernel marks as interrupted, and
requests that it calls busy, are repeated a bounded number of times.

Netlink framing: headers, attributes, requests. Pure; include/uapi/linux/netlink.h.

Numbers and layouts of include/uapi/linux/{rtnetlink,pkt_sched,pkt_cls,if_link}.h, as far as we need them. Pure.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import socket
import struct
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple, Self

from pyroute2 import AsyncIPRoute
from pyroute2.netlink import NETLINK_NETFILTER, NETLINK_ROUTE, NLM_F_MULTI, nla, nlmsg
from pyroute2.netlink.nlsocket import AsyncNetlinkSocket, NetlinkRequest

from netqos.errors import NetqosError, Retryable, Unsupported

REQUEST: Final = 0x1
ACK: Final = 0x4
ECHO: Final = 0x8
DUMP: Final = 0x300
REPLACE: Final = 0x100
EXCLUSIVE: Final = 0x200
CREATE: Final = 0x400

DUMP_INTERRUPTED: Final = 0x10
"""NLM_F_DUMP_INTR in an answer: the objects changed under the dump, which has to be repeated."""

ERROR: Final = 2
DONE: Final = 3

HEADER: Final = struct.Struct("=IHHII")
_ATTRIBUTE: Final = struct.Struct("=HH")
_TYPE_MASK: Final = 0x3FFF
NESTED: Final = 0x8000

_EXTENDED: Final = 0x200  # NLM_F_ACK_TLVS in an error message
_CAPPED: Final = 0x100  # NLM_F_CAPPED: the failed request is not repeated behind the error
_ERROR_TEXT: Final = 1  # NLMSGERR_ATTR_MSG


@dataclass(frozen=True, slots=True)
class Request:
    """One message to send; the channel adds NLM_F_REQUEST and the sequence number."""

    type: int
    flags: int
    body: bytes

    @classmethod
    def of(cls, kind: int, flags: int, message: nlmsg) -> Self:
        """Encode a pyroute2 message, such as `tcmsg` or `ifinfmsg`, as a request of type `kind`."""
        return cls(kind, flags, encode(message))

    def frame(self, sequence: int, *, flags: int = 0) -> bytes:
        """The bytes on the socket."""
        head = HEADER.pack(HEADER.size + len(self.body), self.type, self.flags | flags | REQUEST, sequence, 0)
        return head + self.body


class Message(NamedTuple):
    """One message received: `body` begins behind the header."""

    type: int
    flags: int
    sequence: int
    body: bytes


def messages(buffer: bytes) -> Iterator[Message]:
    """The messages of one datagram."""
    offset, end = 0, len(buffer)
    while offset + HEADER.size <= end:
        length, kind, flags, sequence, _port = HEADER.unpack_from(buffer, offset)
        if length < HEADER.size or offset + length > end:
            raise ValueError(f"netlink message of {length} bytes in a datagram of {end}")
        yield Message(kind, flags, sequence, buffer[offset + HEADER.size : offset + length])
        offset += (length + 3) & ~3


def error_of(message: Message) -> tuple[int, str]:
    """The errno (0: success) and the kernel's own words, if it gave any, of an NLMSG_ERROR or a failed NLMSG_DONE."""
    (code,) = struct.unpack_from("=i", message.body)
    if message.type == DONE or not message.flags & _EXTENDED:
        return -code, ""
    (length,) = struct.unpack_from("=I", message.body, 4)
    behind = 4 + (HEADER.size if message.flags & _CAPPED else length)
    text = attributes(message.body, behind).get(_ERROR_TEXT, b"")
    return -code, text.rstrip(b"\0").decode(errors="replace")


def attribute(kind: int, value: bytes) -> bytes:
    """One attribute, padded."""
    return _ATTRIBUTE.pack(4 + len(value), kind) + value + bytes(-len(value) & 3)


def string(kind: int, text: str) -> bytes:
    """A string attribute, NUL-terminated."""
    return attribute(kind, text.encode() + b"\0")


def attributes(buffer: bytes, offset: int = 0) -> Mapping[int, bytes]:
    """The attributes from `offset` to the end; of several with one type the last.

    As `each_attribute`, without a generator: some ten thousand are read in each look at 500 workloads.
    """
    found: dict[int, bytes] = {}
    unpack, end = _ATTRIBUTE.unpack_from, len(buffer)
    while offset + 4 <= end:
        length, kind = unpack(buffer, offset)
        if length < 4 or offset + length > end:
            raise _cut_short(length, end - offset)
        found[kind & _TYPE_MASK] = buffer[offset + 4 : offset + length]
        offset += (length + 3) & ~3
    return found


def find(buffer: bytes, span: tuple[int, int], kind: int) -> tuple[int, int] | None:
    """Where the value of the first attribute of a type within a span begins and ends, None where there is none."""
    offset, end = span
    unpack = _ATTRIBUTE.unpack_from
    while offset + 4 <= end:
        length, met = unpack(buffer, offset)
        if length < 4 or offset + length > end:
            raise _cut_short(length, end - offset)
        if met & _TYPE_MASK == kind:
            return offset + 4, offset + length
        offset += (length + 3) & ~3
    return None


def attribute_at(buffer: bytes, offset: int) -> bytes:
    """The attribute that begins there, whole: its head and its value, as bytes to compare."""
    length, _kind = _ATTRIBUTE.unpack_from(buffer, offset)
    return buffer[offset : offset + length]


def each_attribute(buffer: bytes) -> Iterator[tuple[int, bytes]]:
    """Type and value of each attribute, in order."""
    offset, end = 0, len(buffer)
    while offset + 4 <= end:
        length, kind = _ATTRIBUTE.unpack_from(buffer, offset)
        if length < 4 or offset + length > end:
            raise _cut_short(length, end - offset)
        yield kind & _TYPE_MASK, buffer[offset + 4 : offset + length]
        offset += (length + 3) & ~3


def _cut_short(length: int, left: int) -> ValueError:
    return ValueError(f"netlink attribute of {length} bytes where {left} are left")


NEWLINK: Final = 16
DELLINK: Final = 17
GETLINK: Final = 18
NEWROUTE: Final = 24
DELROUTE: Final = 25
GETROUTE: Final = 26
GETNEIGH: Final = 30
NEWQDISC: Final = 36
DELQDISC: Final = 37
GETQDISC: Final = 38
NEWTCLASS: Final = 40
DELTCLASS: Final = 41
GETTCLASS: Final = 42
NEWTFILTER: Final = 44
DELTFILTER: Final = 45
GETTFILTER: Final = 46
GETSTATS: Final = 94

# TCA_*: every message of traffic control is a struct tcmsg with these attributes.
TCMSG: Final = struct.Struct("=B3xiIII")
KIND: Final = 1
OPTIONS: Final = 2
STATS2: Final = 7
SIZE_TABLE: Final = 8
EGRESS_BLOCK: Final = 14
CHAIN: Final = 11

# TCA_HTB_*; struct tc_htb_opt is two of struct tc_ratespec and five numbers.
HTB_PARMS: Final = 1
HTB_INIT: Final = 2
HTB_RATE64: Final = 6
HTB_CEIL64: Final = 7
HTB_VERSION: Final = 3
HTB_OPT: Final = struct.Struct("=BBHhHIBBHhHIIIIII")
HTB_GLOB: Final = struct.Struct("=IIIII")
LINKLAYER_ETHERNET: Final = 1

# TCA_STATS_*: struct gnet_stats_basic without its padding, struct gnet_stats_queue.
STATS_BASIC: Final = 1
STATS_QUEUE: Final = 3
BASIC: Final = struct.Struct("=QI")
QUEUE: Final = struct.Struct("=IIIII")

# TCA_U32_*: struct tc_u32_sel, behind which its keys stand.
U32_CLASSID: Final = 1
U32_DIVISOR: Final = 4
U32_SEL: Final = 5
SEL: Final = struct.Struct("=BBBxHHhhI")
TERMINAL: Final = 1
U32_ACT: Final = 7

# TCA_BPF_*.
BPF_ACT: Final = 1
BPF_FD: Final = 6
BPF_NAME: Final = 7

NEWACTION: Final = 48
DELACTION: Final = 49
GETACTION: Final = 50
ACT_TAB: Final = 1
TCAMSG: Final = 4

# TCA_ACT_*; struct tc_mirred: index, capabilities, verdict, two counts of references, what to do, device.
ACT_KIND: Final = 1
ACT_OPTIONS: Final = 2
ACT_INDEX: Final = 3
ACT_STATS: Final = 4
ACT_COOKIE: Final = 6
MIRRED_PARMS: Final = 2
MIRRED: Final = struct.Struct("=IIiiiiI")
STOLEN: Final = 4
EGRESS_REDIRECT: Final = 1

# TC_H_CLSACT as the parent of the hook, and the places of its filters.
CLSACT: Final = 0xFFFFFFF1
HOOK_INGRESS: Final = 0xFFFFFFF2
HOOK_EGRESS: Final = 0xFFFFFFF3
ALL_PROTOCOLS: Final = 0x0003

# IFLA_*: struct ifinfomsg, the start of struct rtnl_link_stats64.
IFINFO: Final = struct.Struct("=BxHiII")
IFNAME: Final = 3
MTU: Final = 4
MASTER: Final = 10
LINK_NETNSID: Final = 37
QUEUE_LENGTH: Final = 13
LINK_INFO: Final = 18
INFO_KIND: Final = 1
INFO_DATA: Final = 2
BRIDGE_CALLS: Final = {4: 36, 6: 37}
"""IFLA_BR_NF_CALL_IPTABLES and IFLA_BR_NF_CALL_IP6TABLES, by the version of IP."""
ALIAS: Final = 20
UP: Final = 0x1
LOOPBACK: Final = 0x8
EXT_MASK: Final = 29
SKIP_STATS: Final = 8
LINK64: Final = 1
STATS64: Final = struct.Struct("=4Q")

# struct rtmsg, RTA_*, struct rtnexthop; RT_TABLE_MAIN, RTN_UNICAST, RTNH_F_DEAD.
ROUTE: Final = struct.Struct("=BBBBBBBBI")
ROUTE_TO: Final = 1
ROUTE_DEVICE: Final = 4
ROUTE_METRIC: Final = 6
ROUTE_HOPS: Final = 9
HOP: Final = struct.Struct("=HBBi")
INET: Final = 2
INET6: Final = 10
MAIN_TABLE: Final = 254
UNICAST: Final = 1
DEAD: Final = 1

# struct ndmsg, NDA_*, NUD_*; AF_BRIDGE.
NEIGHBOUR: Final = struct.Struct("=BxxxiHBB")
NEIGHBOUR_ADDRESS: Final = 1
NEIGHBOUR_MAC: Final = 2
NEIGHBOUR_FAILED: Final = 0x20
NEIGHBOUR_PERMANENT: Final = 0x80
BRIDGE: Final = 7

# RTNLGRP_*, as the bits of a socket's address.
LINK_GROUP: Final = 1 << 0
TC_GROUP: Final = 1 << 3
ROUTE4_GROUP: Final = 1 << 6
ROUTE6_GROUP: Final = 1 << 10

_ROUTE: Final = 0
_NETFILTER: Final = 12
_SOL_NETLINK: Final = 270
_CAP_ACK: Final = 10
_EXT_ACK: Final = 11
_RECEIVE_BUFFER: Final = 4 * 1024 * 1024
_DATAGRAM: Final = 64 * 1024  # the kernel builds dumps in pieces of at most 32 KiB
_ATTEMPTS: Final = 8
_BATCH: Final = 64
_TIMEOUT_S: Final = 10.0
_BUSY: Final = frozenset({errno.EBUSY, errno.EAGAIN, errno.EINTR})


@dataclass(frozen=True, slots=True, kw_only=True)
class Refused:
    """Why the kernel refused a request: the errno and its own words, which may be empty."""

    code: int
    text: str = ""

    @property
    def name(self) -> str:
        """`EINVAL`, or the number where it has no name."""
        return errno.errorcode.get(self.code, str(self.code))

    @property
    def message(self) -> str:
        """For people."""
        words = os.strerror(self.code)
        return f"{words}: {self.text}" if self.text else words


class RequestRefused(NetqosError):
    """The kernel refused a request whose answer was needed."""

    def __init__(self, refused: Refused, what: str) -> None:
        """`what` is what was asked for."""
        super().__init__(f"{what}: {refused.message}")
        self.refused = refused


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
    def netfilter(cls) -> Self:
        """Open an nfnetlink socket: nftables."""
        return cls(NETLINK_NETFILTER)

    def close(self) -> None:
        """Close the socket."""
        self._detach()
        self._socket.close()

    async def dump(self, request: Request) -> list[Message]:
        """Return every object of a dump, repeating the dump if objects changed while it ran.

        Raises `RequestRefused` if the kernel rejects it, and `Retryable` if it never completes.
        """
        for _ in range(_ATTEMPTS):
            (reply,) = await self._exchange([request], DUMP)
            if reply.is_interrupted or _is_busy(reply.error):
                continue
            return reply.checked(request)
        raise Retryable(f"a netlink dump was interrupted {_ATTEMPTS} times in a row")

    async def get(self, request: Request) -> Message:
        """Return one object. Raises `RequestRefused` if it does not exist."""
        found = await self.find(request)
        if found is None:
            raise RequestRefused(Refused(code=errno.ENOENT), f"netlink request {request.type}")
        return found

    async def find(self, request: Request, *absent: int) -> Message | None:
        """Return one object, or None if the request fails with an errno in `absent`.

        The result is also None if the kernel accepts the request but sends no object, as for a built-in qdisc.
        """
        (reply,) = await self._exchange([request], ACK)
        if reply.error is not None and reply.error.code in absent:
            return None
        return next(iter(reply.checked(request)), None)

    async def write(self, requests: Sequence[Request], *, batch: int = _BATCH) -> list[Refused | None]:
        """Send requests in order and return the error of each, or None. A failure does not stop later requests.

        The kernel processes a batch within one system call, so a killed process leaves all of a batch or none.
        """
        errors: list[Refused | None] = []
        for start in range(0, len(requests), batch):
            chunk = requests[start : start + batch]
            for request, reply in zip(chunk, await self._exchange(chunk, ACK), strict=True):
                errors.append(await self._retry(request) if _is_busy(reply.error) else reply.error)
        self.writes += errors.count(None)
        return errors

    async def transact(
        self, requests: Sequence[Request], *, begin: Request, end: Request
    ) -> list[Refused | None]:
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

    async def _retry(self, request: Request) -> Refused | None:
        for _ in range(_ATTEMPTS):
            (reply,) = await self._exchange([request], ACK)
            if not _is_busy(reply.error):
                break
        return reply.error

    async def _exchange(self, requests: Sequence[Request], flags: int) -> Sequence[_Reply]:
        """Send requests in one datagram and wait for the complete reply to each."""
        async with self._session() as endpoint:
            pending = [await endpoint.prepare(request, flags) for request in requests]
            endpoint.send(pending)
            return await _receive(pending)

    @contextlib.asynccontextmanager
    async def _session(self) -> AsyncIterator[_Endpoint]:
        """Hold the socket for one exchange. An exchange that is cut short takes its unread replies with it."""
        loop = asyncio.get_running_loop()
        if loop is not self._loop:
            self._detach()
            self._loop, self._lock = loop, asyncio.Lock()
        async with self._lock:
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
    opened.setsockopt(_SOL_NETLINK, _EXT_ACK, 1)
    opened.setsockopt(_SOL_NETLINK, _CAP_ACK, 1)
    opened.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _RECEIVE_BUFFER)
    opened.bind((0, 0))
    return opened


class _EncodedMessage(nlmsg):  # type: ignore[misc]  # pyroute2 has no types
    """A message whose body is already encoded, so that one `Request` can be sent many times."""

    fields = (("body", "s"),)


class _Reply:
    """Collects the reply to one request through pyroute2's `parser=` hook.

    pyroute2's own decoding of a large dump is about 20 times slower than `attributes`, and leaves cyclic garbage.
    """

    request: NetlinkRequest

    def __init__(self) -> None:
        self.messages: list[Message] = []
        self.error: Refused | None = None
        self.is_interrupted = False

    def parse(self, data: bytes, offset: int, length: int) -> dict[str, object] | None:
        _length, kind, flags, sequence, _port = HEADER.unpack_from(data, offset)
        message = Message(kind, flags, sequence, data[offset + HEADER.size : offset + length])
        self.is_interrupted |= bool(flags & DUMP_INTERRUPTED)
        if kind in {ERROR, DONE}:
            code, text = error_of(message) if message.body else (0, "")
            self.error = Refused(code=code, text=text) if code else None
            return {"header": {"type": DONE}}
        self.messages.append(message)
        # pyroute2 keeps reading only if each datagram yields a message that is flagged as one of several.
        is_last = offset + length + HEADER.size > len(data)
        return {"header": {"type": kind, "flags": NLM_F_MULTI}} if is_last else None

    def checked(self, request: Request) -> list[Message]:
        if self.error is not None:
            raise RequestRefused(self.error, f"netlink request {request.type}")
        return self.messages


class _Endpoint:
    """pyroute2's asyncio transport on a duplicate of a socket. It lasts at most as long as the event loop."""

    def __init__(self, original: socket.socket, protocol: int) -> None:
        self._socket = original.dup()
        self._pyroute2 = (
            AsyncIPRoute(use_socket=self._socket)
            if protocol == NETLINK_ROUTE
            else AsyncNetlinkSocket(family=protocol, use_socket=self._socket)
        )
        self._lifetime = self._close_with_loop()

    async def start(self) -> None:
        with contextlib.suppress(BlockingIOError):
            while True:  # discard replies to an abandoned exchange; this also finishes its dump
                self._socket.recv(_DATAGRAM)
        await anext(self._lifetime)
        await self._pyroute2.setup_endpoint()

    async def prepare(self, request: Request, flags: int) -> _Reply:
        message, reply = _EncodedMessage(), _Reply()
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


def _is_busy(error: Refused | None) -> bool:
    return error is not None and error.code in _BUSY


def encode(message: nlmsg | nla) -> bytes:
    """Encode a pyroute2 message or attribute, without its header."""
    message.encode()
    return bytes(message.data[_ATTRIBUTE.size if message.is_nla else HEADER.size :])


def text(value: bytes) -> str:
    """Decode a NUL-terminated string attribute."""
    return value.rstrip(b"\0").decode(errors="replace")


class Channel:
    """One netlink socket; the kernel tells others by its `port` who changed something."""

    def __init__(self, protocol: int) -> None:
        """Open it in the namespace of the calling thread; `Unsupported` where the kernel has no such protocol."""
        try:
            self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, protocol)
        except OSError as problem:
            raise Unsupported(
                f"netlink protocol {protocol} cannot be opened: {problem.strerror}",
                hint="the kernel needs CONFIG_NETFILTER_NETLINK" if protocol == _NETFILTER else "",
            ) from problem
        self._socket.setsockopt(_SOL_NETLINK, _EXT_ACK, 1)
        self._socket.setsockopt(_SOL_NETLINK, _CAP_ACK, 1)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _RECEIVE_BUFFER)
        self._socket.settimeout(_TIMEOUT_S)
        self._socket.bind((0, 0))
        self.port: Final[int] = self._socket.getsockname()[0]
        self._sequence = 0
        self.writes = 0

    @classmethod
    def route(cls) -> Channel:
        """To the devices and their traffic control."""
        return cls(_ROUTE)

    @classmethod
    def netfilter(cls) -> Channel:
        """To nf_tables."""
        return cls(_NETFILTER)

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()

    def dump(self, request: Request) -> list[Message]:
        """All objects that a dump request asks for; `RequestRefused`, or `Retryable` when it never comes whole."""
        for _ in range(_ATTEMPTS):
            answers = self._dump_once(request)
            if answers is not None:
                return answers
        raise Retryable(f"a netlink dump was interrupted {_ATTEMPTS} times in a row")

    def get(self, request: Request) -> Message:
        """The one object that a request asks for; `RequestRefused` when it is not there."""
        answer = self.find(request)
        if answer is None:
            raise RequestRefused(Refused(code=errno.ENOENT), f"netlink request {request.type}")
        return answer

    def find(self, request: Request) -> Message | None:
        """As `get`; None where the kernel agrees but shows nothing (it hides a device's built-in qdisc)."""
        sequence = self._send([request], ACK)
        answer: Message | None = None
        while True:
            for message in self._receive():
                if message.sequence != sequence:
                    continue
                self._raise_if_refused(message, request)
                if message.type == ERROR:
                    return answer
                answer = message

    def seek(self, request: Request, *absent: int) -> Message | None:
        """As `find`; None also where it is refused with one of these errors, by which the object is not there."""
        try:
            return self.find(request)
        except RequestRefused as problem:
            if problem.refused.code not in absent:
                raise
            return None

    def write(self, requests: Sequence[Request], *, batch: int = _BATCH) -> list[Refused | None]:
        """Carry out requests in order, and go on after one that is refused; None for each that succeeded.

        The kernel carries out a batch within one call, so that a process killed meanwhile leaves all of it or none.
        """
        results: list[Refused | None] = []
        for start in range(0, len(requests), batch):
            results += self._write_batch(requests[start : start + batch])
        return results

    def transact(self, requests: Sequence[Request], *, begin: Request, end: Request) -> list[Refused | None]:
        """Carry out requests as one transaction; where one is refused, none has happened."""
        last = self._send([begin, *requests, end], ACK)
        first = last - len(requests)
        results: dict[int, Refused | None] = {}
        while len(results) < len(requests):
            for message in self._receive():
                if message.type != ERROR or not first - 1 <= message.sequence <= last:
                    continue
                code, text = error_of(message)
                refused = Refused(code=code, text=text) if code else None
                if first <= message.sequence < last:
                    results[message.sequence] = refused
                elif refused is not None:
                    return [refused] * len(requests)
        if not any(results.values()):
            self.writes += len(requests)
        return [results[sequence] for sequence in range(first, last)]

    def _write_batch(self, requests: Sequence[Request]) -> list[Refused | None]:
        results = self._write_once(requests)
        for number, refused in enumerate(results):
            if refused is not None and refused.code in _BUSY:
                results[number] = self._write_again(requests[number])
        return results

    def _write_again(self, request: Request) -> Refused | None:
        refused: Refused | None = None
        for _ in range(_ATTEMPTS):
            (refused,) = self._write_once([request])
            if refused is None or refused.code not in _BUSY:
                break
        return refused

    def _write_once(self, requests: Sequence[Request]) -> list[Refused | None]:
        last = self._send(requests, ACK)
        first = last - len(requests) + 1
        results: dict[int, Refused | None] = {}
        while len(results) < len(requests):
            for message in self._receive():
                if message.type == ERROR and first <= message.sequence <= last:
                    code, text = error_of(message)
                    results[message.sequence] = Refused(code=code, text=text) if code else None
        self.writes += sum(refused is None for refused in results.values())
        return [results[sequence] for sequence in range(first, last + 1)]

    def _dump_once(self, request: Request) -> list[Message] | None:
        """None when the kernel says that the objects changed meanwhile."""
        sequence = self._send([request], 0)
        answers: list[Message] = []
        is_whole = True
        while True:
            for message in self._receive():
                if message.sequence != sequence:
                    continue
                is_whole = is_whole and not message.flags & DUMP_INTERRUPTED
                if message.type in {ERROR, DONE}:
                    if self._is_busy(message):
                        return None
                    self._raise_if_refused(message, request)
                    return answers if is_whole else None
                answers.append(message)

    def _send(self, requests: Sequence[Request], flags: int) -> int:
        """Send in one datagram; the sequence number of the last request."""
        if self._sequence > 2**31:
            self._sequence = 0
        frames = []
        for request in requests:
            self._sequence += 1
            frames.append(request.frame(self._sequence, flags=flags))
        self._socket.send(b"".join(frames))
        return self._sequence

    def _receive(self) -> list[Message]:
        try:
            return list(messages(self._socket.recv(_DATAGRAM)))
        except TimeoutError as problem:
            raise Retryable(f"the kernel gave no netlink answer within {_TIMEOUT_S:g} s") from problem
        except OSError as problem:  # ENOBUFS: some answers are lost, so everything is asked for again
            raise Retryable(f"netlink: {problem.strerror}") from problem

    @staticmethod
    def _is_busy(message: Message) -> bool:
        return len(message.body) >= 4 and error_of(message)[0] in _BUSY

    @staticmethod
    def _raise_if_refused(message: Message, request: Request) -> None:
        if message.type not in {ERROR, DONE} or len(message.body) < 4:
            return
        code, text = error_of(message)
        if code:
            raise RequestRefused(Refused(code=code, text=text), f"netlink request {request.type}")
