"""The netlink socket: errors per request, busy and interrupted replies, timeouts and cancellation."""

from __future__ import annotations

import asyncio
import errno
import socket
import struct
from pathlib import Path
from unittest import mock

import pytest
from pyroute2.netlink import NLM_F_MULTI, rtnl
from pyroute2.netlink.rtnl.ifinfmsg import ifinfmsg

from netqos.errors import Retryable, Unsupported
from netqos.linux import netlink
from netqos.linux.netlink import KernelError, NetlinkSocket, Request, RequestFailed
from tests.unit.rawnetlink import NESTED, attribute


def ack(code=0):
    return netlink.ERROR, 0x100, struct.pack("=i", -code) + bytes(16)


OBJECT = (rtnl.RTM_NEWTCLASS, NLM_F_MULTI, b"body")
DONE = (netlink.DONE, 0, struct.pack("=i", 0))
INTERRUPTED = (netlink.DONE, netlink.DUMP_INTERRUPTED, struct.pack("=i", 0))
REQUEST = Request(rtnl.RTM_GETTCLASS, 0, b"")
LINKS = Request.of(rtnl.RTM_GETLINK, 0, ifinfmsg())


class AnsweredSocket(socket.socket):
    """A socket whose peer replies within `send`, as the kernel does."""

    on_send = None

    def send(self, data, flags=0):
        sent = super().send(data, flags)
        if self.on_send:
            self.on_send()
        return sent


class ScriptedKernel:
    """Plays replies that a real kernel cannot be made to send. The script has one entry per datagram received."""

    def __init__(self, script):
        self.script = list(script)
        self.batch_sizes = []
        client, self._peer = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        client = AnsweredSocket(fileno=client.detach())
        client.setblocking(False)
        client.on_send = self._reply
        client.bind("")
        with mock.patch.object(netlink, "open_socket", return_value=client):
            self.socket = NetlinkSocket.route()
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(self._peer, self._reply)

    def send(self, sequence, kind, flags, body):
        self._peer.send(netlink.HEADER.pack(netlink.HEADER.size + len(body), kind, flags, sequence, 0) + body)

    def close(self):
        self._loop.remove_reader(self._peer)
        self._peer.close()
        self.socket.close()

    def _reply(self):
        requests = list(netlink.messages(self._peer.recv(65536)))
        self.batch_sizes.append(len(requests))
        for request, replies in zip(requests, self.script.pop(0), strict=True):
            for reply in replies:
                self.send(request.sequence, *reply)


@pytest.fixture
async def scripted():
    kernels = []

    def start(*script):
        kernels.append(ScriptedKernel(script))
        return kernels[-1]

    yield start
    for kernel in kernels:
        kernel.close()


@pytest.fixture
def route():
    opened = NetlinkSocket.route()
    yield opened
    opened.close()


async def test_each_request_of_a_batch_gets_its_own_error(scripted):
    sock = scripted([[ack()], [ack(errno.EINVAL)], [ack()]]).socket
    assert await sock.write([REQUEST] * 3) == [None, KernelError(code=errno.EINVAL), None]
    assert sock.writes == 2


async def test_a_long_write_is_split_into_batches_in_order(scripted):
    kernel = scripted([[ack()]] * 64, [[ack()]] * 35 + [[ack(errno.EPERM)]])
    errors = await kernel.socket.write([REQUEST] * 100)
    assert [number for number, error in enumerate(errors) if error is not None] == [99]
    assert kernel.batch_sizes == [64, 36]


async def test_a_busy_write_is_retried_a_bounded_number_of_times(scripted):
    sock = scripted([[ack(errno.EBUSY)]], [[ack(errno.EBUSY)]], [[ack()]]).socket
    assert await sock.write([REQUEST]) == [None]
    kernel = scripted(*[[[ack(errno.EBUSY)]]] * 20)
    assert await kernel.socket.write([REQUEST]) == [KernelError(code=errno.EBUSY)]
    assert len(kernel.batch_sizes) < 12


async def test_an_interrupted_dump_is_repeated_a_bounded_number_of_times(scripted):
    sock = scripted([[OBJECT, INTERRUPTED]], [[OBJECT, OBJECT, DONE]]).socket
    assert len(await sock.dump(REQUEST)) == 2
    kernel = scripted(*[[[OBJECT, INTERRUPTED]]] * 20)
    with pytest.raises(Retryable, match="interrupted"):
        await kernel.socket.dump(REQUEST)
    assert len(kernel.batch_sizes) < 12


async def test_a_rejected_read_raises_the_kernels_error(scripted):
    sock = scripted([[ack(errno.ENODEV)]], [[ack(errno.ENOENT)]]).socket
    with pytest.raises(RequestFailed) as caught:
        await sock.dump(REQUEST)
    assert caught.value.refused.name == "ENODEV"
    with pytest.raises(RequestFailed, match="No such file"):
        await sock.get(REQUEST)


async def test_a_hidden_or_absent_object_is_none(scripted):
    sock = scripted([[ack()]], [[ack(errno.ENOENT)]], [[OBJECT, ack()]]).socket
    assert await sock.find(REQUEST) is None
    assert await sock.find(REQUEST, errno.ENOENT) is None
    assert (await sock.find(REQUEST)).body == b"body"


async def test_a_reply_to_an_earlier_request_is_ignored(scripted):
    kernel = scripted([[ack()]], [[ack(errno.EPERM)]])
    assert await kernel.socket.write([REQUEST]) == [None]
    kernel.send(7, *ack(errno.EINVAL))
    assert await kernel.socket.write([REQUEST]) == [KernelError(code=errno.EPERM)]


async def test_a_missing_reply_times_out_and_the_socket_recovers(scripted):
    sock = scripted([[]], [[ack()]]).socket
    with mock.patch.object(netlink, "_TIMEOUT_S", 0.1), pytest.raises(Retryable, match="no netlink reply"):
        await sock.write([REQUEST])
    assert await sock.write([REQUEST]) == [None]


async def test_an_unfinished_read_leaves_nothing_for_the_next(scripted):
    sock = scripted([[OBJECT]], [[DONE]]).socket
    with pytest.raises(Retryable):
        await sock.dump(REQUEST)
    assert await sock.dump(REQUEST) == []


async def test_a_read_ignores_the_reply_to_an_abandoned_write(scripted):
    kernel = scripted([[OBJECT, ack()]])
    kernel.send(7, *ack(errno.EINVAL))
    assert (await kernel.socket.get(REQUEST)).body == b"body"


async def test_a_transaction_reports_the_request_that_failed(scripted):
    sock = scripted([[], [ack()], [ack(errno.ENOENT)], []]).socket
    assert await sock.transact([REQUEST] * 2, begin=REQUEST, end=REQUEST) == [
        None,
        KernelError(code=errno.ENOENT),
    ]
    assert sock.writes == 0


@pytest.mark.parametrize("later", [[], [ack()]])
async def test_a_transaction_that_fails_as_a_whole_fails_every_request(scripted, later):
    sock = scripted([[ack(errno.EPERM)], later, later, []]).socket
    assert (
        await sock.transact([REQUEST] * 2, begin=REQUEST, end=REQUEST) == [KernelError(code=errno.EPERM)] * 2
    )


def test_a_kernel_without_the_protocol_is_unsupported():
    error = OSError(errno.EPROTONOSUPPORT, "Protocol not supported")
    with mock.patch("netqos.linux.netlink.socket.socket", side_effect=error), pytest.raises(Unsupported):
        NetlinkSocket.netfilter()


async def test_concurrent_dumps_share_one_socket(route):
    dumps = await asyncio.gather(*(route.dump(LINKS) for _ in range(5)))
    assert all(dumps)


@pytest.mark.parametrize("steps", range(1, 6))
async def test_a_cancelled_dump_does_not_disturb_the_next(route, steps):
    await route.dump(LINKS)
    task = asyncio.create_task(route.dump(LINKS))
    for _ in range(steps):
        await asyncio.sleep(0)
    task.cancel()
    await asyncio.wait([task])
    indexes = [message.body[4:8] for message in await route.dump(LINKS)]
    assert len(indexes) == len(set(indexes)) > 0


def test_successive_event_loops_leak_no_descriptor(route):
    before = len(list(Path("/proc/self/fd").iterdir()))
    assert all(asyncio.run(route.dump(LINKS)) for _ in range(20))
    assert len(list(Path("/proc/self/fd").iterdir())) <= before


def test_one_attribute_is_found_among_others():
    buffer = b"head" + attribute(1, b"odd") + attribute(2 | NESTED, b"second")
    assert [netlink.attribute(buffer, kind, 4) for kind in (1, 2, 3)] == [b"odd", b"second", b""]
    with pytest.raises(ValueError, match="attribute of 10 bytes where 6 are left"):
        netlink.attribute(buffer[:18], 2, 4)


def test_a_truncated_datagram_is_rejected():
    datagram = Request(rtnl.RTM_NEWTCLASS, 0, b"body").frame(7)
    assert netlink.only_message(datagram) == (rtnl.RTM_NEWTCLASS, netlink.REQUEST, 7, b"body")
    with pytest.raises(ValueError, match="20 bytes in a datagram of 19"):
        netlink.only_message(datagram[:-1])


def test_only_messages_that_differ_from_the_last_dump_are_decoded():
    seen = []
    decoder = netlink.DumpDecoder(lambda message: seen.append(message.body) or message.body.upper())
    for sequence, bodies in enumerate(([b"a", b"b"], [b"c", b"a"], [b"b"])):
        dump = [netlink.Message(rtnl.RTM_NEWTCLASS, 0, sequence, body) for body in bodies]
        assert decoder.decode(dump) == [body.upper() for body in bodies]
    assert seen == [b"a", b"b", b"c", b"b"]
