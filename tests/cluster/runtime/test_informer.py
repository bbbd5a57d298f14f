"""An informer's store converges after faults, and follows a kind that is installed late."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from netqos.cluster.api.client import ApiError, Client
from netqos.cluster.api.informer import Informer
from netqos.cluster.model.resources import CONFIG_MAPS, PROJECTS, Resource
from netqos.cluster.placement.modes import choose
from netqos.cluster.state.options import Options
from testbed.apiserver.crds import CRDS
from testbed.apiserver.launch import write_kubeconfig
from testbed.cluster.plane import DEADLINE_S
from testbed.faults.replies import Body, HalfBody, gone, status
from testbed.waiting import wait_until


async def until(check):
    await asyncio.to_thread(wait_until, check, DEADLINE_S)


@contextlib.asynccontextmanager
async def following(kubeconfig, resource, namespace):
    async with Client(kubeconfig) as client:
        informer = Informer(client, resource, lambda document: document["data"]["value"], namespace=namespace)
        informer.on_skip = lambda *_: None  # Rendering the traceback would hold the event loop at each list.
        task = asyncio.create_task(informer.run())
        try:
            yield informer.store
            assert not task.done()
        finally:
            task.cancel()
            await asyncio.wait([task])


async def test_changes_made_during_a_fault_arrive_and_nothing_is_lost_meanwhile(
    objects, plane, make_proxy, tmp_path
):
    proxy, namespace = make_proxy(plane.server), objects.namespace()
    kubeconfig = write_kubeconfig(tmp_path / "kubeconfig", proxy.url, proxy.ca_file, token=plane.api.token)
    path = CONFIG_MAPS.path(namespace=namespace)
    plane.api.create(path, {"metadata": {"name": "unparsable"}})
    plane.api.create(path, {"metadata": {"name": "item-0"}, "data": {"value": "0"}})
    async with following(kubeconfig, CONFIG_MAPS, namespace) as store:
        faults = (
            status(500),
            status(401),
            status(410),
            status(404),
            Body(content=b"404 page not found", status=404),
            Body(content=b"<html>"),
            Body(content=b"{}"),
            HalfBody(),
        )
        for number, fault in enumerate(faults):
            await until(lambda number=number: store.is_fresh and list(store.values()) == [str(number)])
            proxy.answer(fault)
            # The store is fresh before its watch opens, and half of a watch's body never comes. So reset repeatedly.
            await until(lambda: not store.is_fresh or proxy.reset())
            plane.api.delete(f"{path}/item-{number}")
            plane.api.create(
                path, {"metadata": {"name": f"item-{number + 1}"}, "data": {"value": str(number + 1)}}
            )
            assert (store.is_synced, list(store.values())) == (True, [str(number)])
            proxy.clear()
            proxy.answer(gone(), watch=True, times=number % 2 + 1)
        await until(lambda: list(store.values()) == [str(len(faults))])


async def test_a_declared_kind_is_empty_while_it_has_no_crd(objects, plane):
    resource, namespace = Resource("late.example.org", "v1", "tasks", ""), objects.namespace()
    async with following(plane.kubeconfig, resource, namespace) as store:
        await until(lambda: store.is_synced and store.is_absent)
        await asyncio.to_thread(objects.custom_kind, resource.api_version, "Task")
        task = {
            "apiVersion": resource.api_version,
            "kind": "Task",
            "metadata": {"name": "a"},
            "data": {"value": "1"},
        }
        plane.api.create(resource.path(namespace=namespace), task)
        await until(lambda: store.get("a", namespace) == "1" and not store.is_absent)
        plane.api.delete(f"{CRDS}/tasks.late.example.org")
        await until(lambda: store.is_absent and not store.values())


async def test_no_answer_of_a_proxy_counts_as_the_api_servers(plane, make_proxy, tmp_path):
    proxy = make_proxy(plane.server)
    kubeconfig = write_kubeconfig(tmp_path / "kubeconfig", proxy.url, proxy.ca_file, token=plane.api.token)
    replies = [
        Body(content=content, status=code) for content in (b"<html>", b"{}") for code in (200, 403, 404, 409)
    ]
    async with Client(kubeconfig) as client:
        for path in (
            PROJECTS.path("none"),
            f"{PROJECTS.root}/nones",
            "/apis/none.example.org",
            "/apis/apps/v9",
        ):
            assert await client.find(path) is None
        calls = (
            lambda: client.find(PROJECTS.path("none")),
            lambda: client.delete(PROJECTS.path("none")),
            lambda: client.list(PROJECTS.path()),
            lambda: choose(client, Options()),
        )
        for reply in (*replies, status(404)):
            for paths in ([""], [PROJECTS.plural, CONFIG_MAPS.plural]):  # discovery fails too, or it works
                proxy.clear()
                for path in paths:
                    proxy.answer(reply, path=path)
                for call in calls:
                    with pytest.raises(ApiError) as raised:
                        await call()
                    assert raised.value.code == 0
