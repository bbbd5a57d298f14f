"""The client's sockets, and a watch that meets an object which it cannot parse."""

import asyncio
import json
import socket
from contextlib import asynccontextmanager

from aiohttp import web
from aiohttp.test_utils import TestServer

from netqos.cluster.api.client import Client
from netqos.cluster.api.informer import Informer
from netqos.cluster.model.resources import PODS


def pod(name, number):
    return {
        "kind": "Pod",
        "metadata": {"name": name, "uid": name, "namespace": "shop", "resourceVersion": "2"},
        "n": number,
    }


@asynccontextmanager
async def watching(folder, listed=(), changed=()):
    """Yield a client of a server that lists some pods, and whose watch sends others and stays open."""
    done = asyncio.Event()

    async def pods(request):
        if "watch" not in request.query:
            return web.json_response(
                {"kind": "PodList", "metadata": {"resourceVersion": "1"}, "items": listed}
            )
        response = web.StreamResponse()
        await response.prepare(request)
        for pod in changed:
            await response.write(json.dumps({"type": "MODIFIED", "object": pod}).encode() + b"\n")
        await done.wait()
        return response

    app = web.Application()
    app.router.add_get(PODS.path(), pods)
    async with TestServer(app) as server:
        config = {
            "current-context": "a",
            "contexts": [{"name": "a", "context": {"cluster": "a"}}],
            "clusters": [{"name": "a", "cluster": {"server": str(server.make_url(""))}}],
        }
        (folder / "config").write_text(json.dumps(config))
        async with Client(folder / "config") as client:
            yield client
        done.set()


async def test_a_silent_peer_is_noticed_within_30_seconds(tmp_path):
    async with (
        watching(tmp_path) as client,
        client.stream("GET", PODS.path(), query={"watch": 1}) as response,
    ):
        option = response.connection.transport.get_extra_info("socket").getsockopt
        idle_s, gap_s, probes, unacknowledged_ms = (
            option(socket.IPPROTO_TCP, option_name)
            for option_name in (
                socket.TCP_KEEPIDLE,
                socket.TCP_KEEPINTVL,
                socket.TCP_KEEPCNT,
                socket.TCP_USER_TIMEOUT,
            )
        )
        assert option(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
    assert idle_s + gap_s * probes <= 30
    assert 0 < unacknowledged_ms <= 30_000


async def test_an_object_that_breaks_the_parser_or_a_listener_is_skipped_alone(tmp_path):
    listed, changed = [pod("bad", 0), pod("worse", 1)], [pod("worse", 0), pod("loud", 4), pod("last", 2)]
    async with watching(tmp_path, listed, changed) as client:
        informer, skipped, done = (
            Informer(client, PODS, lambda document: 4 // document["n"]),
            [],
            asyncio.Event(),
        )
        informer.on_skip = lambda ref, *_: skipped.append(str(ref))
        informer.store.subscribe(lambda _old, new: new and 1 / (new - 1))
        informer.store.subscribe(lambda _old, new: new == 2 and done.set())
        task = asyncio.create_task(informer.run())
        await done.wait()
        task.cancel()
        await asyncio.wait([task])
    assert sorted(informer.store.values()) == [1, 2]
    assert skipped == ["Pod shop/bad", "Pod shop/worse"]
