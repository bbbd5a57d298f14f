"""Connections that never finish a request do not lock out probes or status clients. Only the wire is observed."""

from __future__ import annotations

import asyncio
import select
import socket
from contextlib import ExitStack, suppress

import pytest

from tests.unit.server.serving import TIMEOUT_S, parse, send, serving, until
from tests.unit.status.sample import SampleAgent
from tests.unit.telemetry.scraping import fetch, served

UNFINISHED = {
    "silent": b"",
    "half a head": b"GET /healthz HTTP/1.1\r\nHo",
    "half a body": b"GET /healthz HTTP/1.1\r\nHost: n\r\nContent-Length: 9\r\n\r\nx",
    "idle after a request": b"GET /healthz HTTP/1.1\r\nHost: n\r\n\r\n",
    "half a second request": b"GET /healthz HTTP/1.1\r\nHost: n\r\n\r\nGET /hea",
    "not closed after a request": b"GET /healthz HTTP/1.0\r\n\r\n",
}
PROBE = b"GET /healthz HTTP/1.1\r\nHost: n\r\nConnection: close\r\n\r\n"
OTHER_HOST = "127.0.0.2"

unfinished = pytest.mark.parametrize("sent", UNFINISHED.values(), ids=UNFINISHED)


def connect(stack, port, sent, source="127.0.0.1"):
    """Connect and send without yielding to the event loop, so that the server finds a burst."""
    client = stack.enter_context(socket.create_connection(("127.0.0.1", port), TIMEOUT_S, (source, 0)))
    client.sendall(sent)
    return client


async def response(client):
    client.setblocking(False)
    raw = b""
    async with asyncio.timeout(TIMEOUT_S):
        while part := await asyncio.get_running_loop().sock_recv(client, 4096):
            raw += part
    return parse(raw)


def count_open(clients):
    poll = select.poll()
    for client in clients:
        poll.register(client, select.POLLRDHUP)
    return len(clients) - len(poll.poll(0))


@unfinished
async def test_probes_answer_while_unfinished_requests_are_renewed(sent):
    async with served(SampleAgent()) as (port, _):
        with ExitStack() as stack:
            for _ in range(3):
                for _ in range(70):
                    connect(stack, port, sent)
                await asyncio.sleep(0.05)
                assert [(await fetch(port, path)).status for path in ("/healthz", "/readyz")] == [200, 200]


@unfinished
async def test_a_probe_in_the_middle_of_a_burst_is_answered(sent):
    async with served(SampleAgent()) as (port, _):
        with ExitStack() as stack:
            clients = [connect(stack, port, payload) for payload in (*[sent] * 100, PROBE, *[sent] * 100)]
            assert (await response(clients[100])).status == 200


async def test_another_host_cannot_displace_a_slow_probe_or_keep_all_its_connections():
    async with served(SampleAgent()) as (port, _):
        with ExitStack() as stack:
            probe = connect(stack, port, PROBE[:10])
            others = [connect(stack, port, UNFINISHED["half a head"], OTHER_HOST) for _ in range(200)]
            await until(lambda: count_open(others) < 100)
            probe.sendall(PROBE[10:])
            assert (await response(probe)).status == 200


async def test_probes_answer_while_another_host_fills_the_server_with_slow_scrapes():
    agent = SampleAgent()
    agent.delay_s = 30.0
    async with served(agent) as (port, _):
        with ExitStack() as stack:
            for _ in range(70):
                connect(stack, port, b"GET /metrics HTTP/1.1\r\nHost: n\r\n\r\n", OTHER_HOST)
                await asyncio.sleep(0.002)
            assert (await fetch(port, "/healthz")).status == 200


@unfinished
async def test_the_status_socket_answers_beside_unfinished_requests(sent):
    async with serving() as path:
        with ExitStack() as stack:
            for _ in range(270):
                client = stack.enter_context(socket.socket(socket.AF_UNIX))
                client.connect(str(path))
                with suppress(ConnectionError):
                    client.sendall(sent)
                await asyncio.sleep(0)
            await asyncio.sleep(0.05)
            assert (await send(path, "/v1/node")).status == 200
