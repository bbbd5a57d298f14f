"""HTTP parsing, routing, limits and deadlines, tested over real sockets."""

from __future__ import annotations

import asyncio
import json
import select
import socket
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from urllib.parse import quote

import pytest
import structlog
from hypothesis import given, settings
from hypothesis import strategies as st

from netqos.server.app import HttpServer
from netqos.server.connection import Limits
from netqos.server.http import Handler, HttpError, Request, Response, Router, parse_target
from netqos.status.view import StreamItem
from tests.unit.server.serving import SHORT_LIMITS, TIMEOUT_S, Reply, parse, send, send_raw, serving, until
from tests.unit.status.sample import TX_CONTEXT, SampleAgent

GET = b"GET /v1/node HTTP/1.1\r\nHost: n\r\n"
GET_AND_CLOSE = GET + b"Connection: close\r\n\r\n"


async def assert_still_serves(path: Path) -> None:
    assert (await send(path, "/v1/node")).status == 200


# ------------------------------------------------------------------ targets and routing


@pytest.mark.parametrize(
    ("target", "path", "query"),
    [
        ("/v1/status", ("v1", "status"), {}),
        ("/v1/pods/workload:web", ("v1", "pods", "workload:web"), {}),
        ("/v1/pods/a%2Fb%20c?x=1&y=", ("v1", "pods", "a/b c"), {"x": "1", "y": ""}),
        ("http://netqos/v1/explain?pod=prod%2Fdb", ("v1", "explain"), {"pod": "prod/db"}),
        ("//v1/status", ("", "v1", "status"), {}),
        ("/../../etc/passwd", ("..", "..", "etc", "passwd"), {}),
    ],
)
def test_a_target_is_split_into_segments_and_query(
    target: str, path: tuple[str, ...], query: dict[str, str]
) -> None:
    assert parse_target(target) == (path, query)


@pytest.mark.parametrize(
    "target", ["*", "v1/status", "ftp://x/y", "http://[::1", "/%ff", "/?a=%ff", "/?a=1&a=2", "/?" + "a&" * 40]
)
def test_an_invalid_target_is_400(target: str) -> None:
    with pytest.raises(HttpError) as caught:
        parse_target(target)
    assert caught.value.status == 400


async def test_an_unknown_path_is_404_and_a_wrong_method_is_405() -> None:
    router = Router()

    async def endpoint(_request: Request, values: object) -> Response:
        return Response(body=repr(values).encode())

    router.add("GET", "/a/{x}", endpoint)
    router.add("PUT", "/a/{x}", endpoint)
    assert (await router(Request(method="GET", path=("a", "b")))).body == b"{'x': 'b'}"
    assert (await router(Request(method="HEAD", path=("a", "b")))).body == b"{'x': 'b'}"
    with pytest.raises(HttpError) as missing:
        await router(Request(method="GET", path=("a", "")))
    with pytest.raises(HttpError) as refused:
        await router(Request(method="POST", path=("a", "b")))
    assert (missing.value.status, missing.value.code) == (404, "no-such-resource")
    assert (refused.value.status, refused.value.headers) == (405, (("Allow", "GET, PUT, HEAD"),))


# ------------------------------------------------------------------ well-behaved clients


async def test_keep_alive_serves_pipelined_requests() -> None:
    async with serving() as path:
        raw = await send_raw(path, GET + b"\r\n" + GET + b"\r\n" + GET_AND_CLOSE)
        assert raw.count(b"HTTP/1.1 200") == 3
        assert raw.count(b"onnection: close") == 1


async def test_head_is_get_without_the_body() -> None:
    async with serving() as path:
        full, head = await send(path, "/v1/node"), await send(path, "/v1/node", "HEAD")
        assert head == replace(full, body=b"")
        assert (await send(path, "/nothing", "HEAD")).body == b""
        assert (await send(path, "/v1/stream", "HEAD")).body == b""


async def test_a_half_closed_client_gets_its_response() -> None:
    async with serving() as path:
        assert parse(await send_raw(path, GET + b"\r\n", half_close=True)).status == 200


async def test_http_1_0_is_served_and_closed() -> None:
    async with serving() as path:
        assert parse(await send_raw(path, b"GET /v1/node HTTP/1.0\r\n\r\n")).status == 200


async def test_expect_100_continue_is_honoured() -> None:
    body = b'{"level": "l1", "ttl": "10m"}'
    head = (
        b"PUT /v1/overrides?pod=web HTTP/1.1\r\nHost: n\r\nConnection: close\r\nExpect: 100-continue\r\n"
        b"Content-Length: " + str(len(body)).encode() + b"\r\n\r\n"
    )
    async with serving() as path:
        reader, writer = await asyncio.open_unix_connection(path)
        writer.write(head)
        assert await reader.readuntil(b"\r\n\r\n") == b"HTTP/1.1 100 Continue\r\n\r\n"
        writer.write(body)
        assert parse(await reader.read()).status == 200
        writer.close()


async def test_a_chunked_body_is_read() -> None:
    sent = (
        b"PUT /v1/overrides?pod=web HTTP/1.1\r\nHost: n\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n"
        b'7\r\n{"ttl":\r\n13\r\n"10m","level":"l1"}\r\n0\r\n\r\n'
    )
    async with serving() as path:
        assert parse(await send_raw(path, sent)).status == 200


# ------------------------------------------------------------------ misbehaving clients


@pytest.mark.parametrize(
    ("sent", "status", "code"),
    [
        (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\r\n\r\n", 400, "bad-request"),
        (b"GET\r\n\r\n", 400, "bad-request"),
        (b"GET /v1/node HTTP/1.1\r\n\r\n", 400, "bad-request"),  # HTTP/1.1 without a Host
        (b"GET /v1/node HTTP/9.9\r\nHost: n\r\n\r\n", 505, "http-version"),
        (b"GET /v1/node HTTP/1.1\r\nHost: n\r\nA B: c\r\n\r\n", 400, "bad-request"),
        (b"GET * HTTP/1.1\r\nHost: n\r\n\r\n", 400, "bad-target"),
        (b"PUT /v1/node HTTP/1.1\r\nHost: n\r\nContent-Length: -1\r\n\r\n", 400, "bad-request"),
        (
            b"PUT /v1/node HTTP/1.1\r\nHost: n\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n",
            400,
            "bad-request",
        ),
        (b"PUT /v1/node HTTP/1.1\r\nHost: n\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n", 400, "bad-request"),
        (b"PUT /v1/node HTTP/1.1\r\nHost: n\r\nTransfer-Encoding: gzip\r\n\r\n", 501, "bad-request"),
        (b"PUT /v1/node HTTP/1.1\r\nHost: n\r\nContent-Length: 65537\r\n\r\n", 413, "body-too-large"),
        (
            b"PUT /v1/node HTTP/1.1\r\nHost: n\r\nTransfer-Encoding: chunked\r\n\r\n10001\r\n" + b"x" * 65537,
            413,
            "body-too-large",
        ),
        (b"GET / HTTP/1.1\r\nHost: n\r\nA: " + b"a" * 70_000, 431, "head-too-large"),
        (b"GET / HTTP/1.1\r\n" + b"A: b\r\n" * 15_000, 431, "head-too-large"),
        (b"GET /" + b"a" * 70_000, 431, "head-too-large"),
        (b"BREW /v1/node HTTP/1.1\r\nHost: n\r\n\r\n", 405, "method-not-allowed"),
        (b"CONNECT n:1 HTTP/1.1\r\nHost: n\r\n\r\n", 400, "bad-target"),
        (b"GET /v1/node HTTP/1.1\r\nHo", 400, "bad-request"),
    ],
)
async def test_a_malformed_request_gets_a_json_error_and_the_server_continues(
    sent: bytes, status: int, code: str
) -> None:
    async with serving() as path:
        reply = parse(await send_raw(path, sent, half_close=True))
        assert (reply.status, reply.error["code"]) == (status, code)
        assert reply.headers["content-type"] == "application/json"
        await assert_still_serves(path)


@pytest.mark.parametrize(
    "sent", [b"", b"GET /v1", GET, b"PUT /v1/node HTTP/1.1\r\nHost: n\r\nContent-Length: 9\r\n\r\nx"]
)
async def test_an_unfinished_request_times_out(sent: bytes) -> None:
    async with serving(limits=SHORT_LIMITS) as path:
        reply = await send_raw(path, sent)
        assert reply == b"" or parse(reply).error["code"] == "request-too-slow"


async def test_trickling_bytes_does_not_extend_the_deadline() -> None:
    async with serving(limits=SHORT_LIMITS) as path:
        reader, writer = await asyncio.open_unix_connection(path)
        for byte in b"GET /v1/node HTTP/1.1\r\nX: " + b"y" * 220:
            writer.write(bytes([byte]))
            await asyncio.sleep(0.02)
            if reader.at_eof() or writer.is_closing():
                break
        assert reader.at_eof() or writer.is_closing()
        writer.close()


async def test_an_idle_connection_is_closed() -> None:
    async with serving(limits=Limits(idle_s=0.3)) as path:
        raw = await send_raw(path, GET + b"\r\n")
        assert raw.startswith(b"HTTP/1.1 200")


async def test_a_client_that_never_reads_is_dropped_without_blocking_others() -> None:
    async with serving(limits=Limits(write_s=0.3)) as path:
        with socket.socket(socket.AF_UNIX) as non_reader:
            non_reader.settimeout(0)
            non_reader.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2048)
            non_reader.connect(str(path))
            non_reader.send((GET + b"\r\n") * 100)
            for _ in range(20):
                await assert_still_serves(path)
            await until(lambda: is_closed(non_reader))


def is_closed(sock: socket.socket) -> bool:
    """Check without reading whether the peer has closed."""
    poll = select.poll()
    poll.register(sock, select.POLLHUP)
    return bool(poll.poll(0))


async def test_two_hundred_concurrent_clients_are_all_served() -> None:
    async with serving() as path:
        answers = await asyncio.gather(*(send(path, "/v1/status") for _ in range(200)))
        assert {reply.status for reply in answers} == {200}


async def test_at_the_cap_idle_connections_are_evicted_and_busy_ones_are_not() -> None:
    limits = Limits(connections=3)
    agent = SampleAgent()
    async with serving(agent, limits) as path:
        idle = [await asyncio.open_unix_connection(path) for _ in range(3)]
        await assert_still_serves(path)
        streams = [await asyncio.open_unix_connection(path) for _ in range(3)]
        for reader, writer in streams:
            writer.write(b"GET /v1/stream HTTP/1.1\r\nHost: n\r\n\r\n")
            await reader.readuntil(b"\r\n\r\n")
        refused = parse(await send_raw(path, GET_AND_CLOSE))
        assert (refused.status, refused.error["code"]) == (503, "too-many-connections")
        for _, writer in (*idle, *streams):
            writer.close()
        await until(lambda: agent.readers == 0)
        await assert_still_serves(path)


async def test_a_handler_exception_is_logged_once_and_not_leaked() -> None:
    agent = SampleAgent()
    agent.failure = ZeroDivisionError("secret detail")
    async with serving(agent) as path:
        with structlog.testing.capture_logs() as lines:
            reply = await send(path, "/v1/status")
    assert (reply.status, reply.error["code"]) == (500, "internal")
    assert b"secret" not in reply.body
    assert [line["event"] for line in lines] == ["request_failed"]


async def test_a_hanging_handler_is_504_and_does_not_block_others() -> None:
    agent = SampleAgent()
    agent.delay_s = 30.0
    async with serving(agent, Limits(handle_s=0.3)) as path:
        slow = asyncio.create_task(send(path, "/v1/plan"))
        await assert_still_serves(path)
        assert (await slow).error["code"] == "timeout"


async def test_a_disconnect_during_a_request_is_not_logged() -> None:
    agent = SampleAgent()
    agent.delay_s = 0.2
    async with serving(agent) as path:
        with structlog.testing.capture_logs() as lines:
            _, writer = await asyncio.open_unix_connection(path)
            writer.write(b"GET /v1/plan HTTP/1.1\r\nHost: n\r\n\r\n")
            await asyncio.sleep(0.05)
            writer.transport.abort()
            await asyncio.sleep(0.3)
            await assert_still_serves(path)
    assert lines == []


# ------------------------------------------------------------------ streams


async def test_a_stream_sends_one_line_per_tick_until_the_client_closes() -> None:
    agent = SampleAgent()
    async with serving(agent) as path:
        reader, writer = await asyncio.open_unix_connection(path)
        writer.write(b"GET /v1/stream HTTP/1.1\r\nHost: n\r\n\r\n")
        await reader.readuntil(b"\r\n\r\n")
        for number, missed in ((7, 0), (8, 0), (20, 11), (21, 0)):
            agent.ticks.put_nowait(StreamItem(number, TX_CONTEXT))
            size = int(await reader.readline(), 16)
            line = json.loads(await reader.readexactly(size + 2))
            assert (line["at_s"], line["missed"]) == (999.9, missed)
        writer.close()
        await until(lambda: agent.readers == 0)


@asynccontextmanager
async def over_tcp(handler: Handler, limits: Limits) -> AsyncIterator[tuple[HttpServer, int]]:
    """Serve `handler` on a loopback port. Yield the server and the port."""
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        server = HttpServer("test", handler, limits=limits)
        task = asyncio.create_task(server.serve(listener))
        await asyncio.sleep(0.05)
        try:
            yield server, listener.getsockname()[1]
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)


async def test_a_slow_stream_reader_is_dropped() -> None:
    async def endless() -> AsyncGenerator[bytes, None]:
        while True:
            yield b"x" * 10_000
            await asyncio.sleep(0)

    async def handler(request: Request) -> Response:
        return Response(chunks=endless()) if request.path == ("stream",) else Response(body=b"ok")

    async with over_tcp(handler, Limits(write_s=0.3)) as (server, port):
        _, writer = await asyncio.open_connection("127.0.0.1", port, limit=1024)
        _, other = await asyncio.open_connection("127.0.0.1", port)
        await until(lambda: server.connections == 2)
        writer.write(b"GET /stream HTTP/1.1\r\nHost: n\r\n\r\n")
        other.close()
        await until(lambda: server.connections == 0)
        writer.transport.abort()
        await asyncio.gather(writer.wait_closed(), return_exceptions=True)


async def test_a_client_that_is_still_sending_receives_its_413() -> None:
    async def handler(_request: Request) -> Response:
        return Response(body=b"ok")

    sent = b"PUT / HTTP/1.1\r\nHost: n\r\nContent-Length: 400000\r\n\r\n" + b"x" * 400_000
    async with over_tcp(handler, Limits(linger_s=TIMEOUT_S)) as (_, port):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        for start in range(0, len(sent), 50_000):
            writer.write(sent[start : start + 50_000])
            await asyncio.sleep(0.005)
        raw = await reader.read()
        writer.close()
        await asyncio.gather(writer.wait_closed(), return_exceptions=True)
    assert parse(raw).error["code"] == "body-too-large"


async def test_the_number_of_streams_is_capped() -> None:
    async with serving() as path:
        writers = []
        for _ in range(16):
            reader, writer = await asyncio.open_unix_connection(path)
            writer.write(b"GET /v1/stream HTTP/1.1\r\nHost: n\r\n\r\n")
            await reader.readuntil(b"\r\n\r\n")
            writers.append(writer)
        assert (await send(path, "/v1/stream")).error["code"] == "too-many-streams"
        for writer in writers:
            writer.close()


# ------------------------------------------------------------------ arbitrary input


@settings(max_examples=200)
@given(sent=st.binary(max_size=300) | st.builds(lambda tail: GET + tail, st.binary(max_size=100)))
def test_arbitrary_bytes_never_cause_a_server_error(sent: bytes) -> None:
    async def attempt() -> None:
        async with serving() as path:
            raw = await send_raw(path, sent, half_close=True)
            assert raw == b"" or 200 <= first_reply(raw).status < 600
            assert b" 500 " not in raw

    with structlog.testing.capture_logs() as lines:
        asyncio.run(attempt())
    assert lines == []


def first_reply(raw: bytes) -> Reply:
    head, _, _ = raw.partition(b"\r\n\r\n")
    return Reply(status=int(head.split()[1]), headers={}, body=b"")


@settings(max_examples=200)
@given(segments=st.lists(st.text(max_size=30), max_size=5), query=st.text(max_size=40))
def test_any_target_round_trips_or_is_400(segments: list[str], query: str) -> None:
    path = "/" + "/".join(quote(segment, safe="", errors="replace") for segment in segments)
    expected = tuple(segment.encode("utf-8", "replace").decode() for segment in segments) or ("",)
    try:
        outcome: object = parse_target(f"{path}?{query}")[0]
    except HttpError as problem:
        outcome = problem.status
    assert outcome in (expected, 400)


@pytest.mark.parametrize("turns", range(6))
async def test_a_client_that_connects_during_shutdown_is_closed(turns: int) -> None:
    with socket.socket(socket.AF_UNIX) as client:
        async with serving() as path:
            await assert_still_serves(path)
            client.connect(str(path))
            for _ in range(turns):
                await asyncio.sleep(0)
        await until(lambda: bool(select.select([client], [], [], 0)[0]))
