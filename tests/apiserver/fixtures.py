"""Fixtures for tests that need an API server; see testbed/apiserver/README.md."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TypeVar

import pytest

from testbed.apiserver.crds import install_crd
from testbed.apiserver.kube import Kube
from testbed.apiserver.programs import Programs, find_programs
from testbed.apiserver.server import ApiServer
from testbed.conda.programs import PROGRAMS, client_folder, program
from testbed.environment import Unavailable
from testbed.faults.proxy import FaultProxy

FIXTURES = frozenset({"apiserver_programs", "renderer", "upstream_programs"})

T = TypeVar("T")

StartServer = Callable[..., ApiServer]
MakeProxy = Callable[..., FaultProxy]


def pytest_configure(config: pytest.Config) -> None:
    """Save CPU time in Go programs while workers share the cores."""
    if hasattr(config, "workerinput"):
        os.environ.setdefault("GOMAXPROCS", "1")  # spare threads spin looking for work
        os.environ.setdefault("GOGC", "200")  # half as many garbage collections


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Do not count a download or a server's start towards a test's time limit."""
    for item in items:
        if isinstance(item, pytest.Function) and not FIXTURES.isdisjoint(item.fixturenames):
            item.add_marker(pytest.mark.timeout(own_timeout(item), func_only=True), append=False)


def own_timeout(item: pytest.Item) -> float:
    """Return a test's timeout in seconds, by default 180: restarting a server on a loaded machine is slow."""
    marker = item.get_closest_marker("timeout")
    seconds: float = 180 if marker is None else (*marker.args, marker.kwargs.get("timeout"))[0]
    return seconds


def needed(what: str, find: Callable[[], T]) -> T:
    """Return the result of `find`, or skip the test with the reason why `what` is unavailable."""
    try:
        return find()
    except Unavailable as problem:
        pytest.skip(f"no {what}: {problem}")


@pytest.fixture(scope="session")
def apiserver_programs() -> Programs:
    """etcd and kube-apiserver. The test is skipped if they cannot be installed."""
    return needed("API server to test with", find_programs)


@pytest.fixture(scope="session")
def renderer() -> Path:
    """The folder that holds kubectl and helm 4, for testbed/manifests.py."""
    return needed("kubectl and helm", client_folder)


@pytest.fixture(scope="session")
def upstream_programs() -> dict[str, Path]:
    """The path of every program in testbed/conda by its name, such as `helm3`, `helm4` or `kubectl`."""
    return needed("upstream programs", lambda: {name: program(name) for name in PROGRAMS})


@pytest.fixture(scope="session")
def apiserver(apiserver_programs: Programs, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServer]:
    """Start the session's API server with the NodeSLO CRD. Tests must leave it running and healthy."""
    server = ApiServer(apiserver_programs, tmp_path_factory.mktemp("apiserver") / "data")
    server.start()
    try:
        install_crd(server.admin)
        yield server
    finally:
        server.close()


@pytest.fixture
def kube(apiserver: ApiServer, request: pytest.FixtureRequest) -> Iterator[Kube]:
    """Create a private namespace and Node on the session's server."""
    kube = Kube(apiserver.admin, request.node.name)
    try:
        yield kube
    finally:
        kube.close()


@pytest.fixture
def start_apiserver(apiserver_programs: Programs, tmp_path: Path) -> Iterator[StartServer]:
    """Provide a factory for private servers: `start_apiserver("--flag=...", crd=True, audit=False)`."""
    servers: list[ApiServer] = []

    def start(*flags: str, crd: bool = True, audit: bool = False) -> ApiServer:
        folder = tmp_path / f"apiserver-{len(servers)}"
        server = ApiServer(apiserver_programs, folder, flags=flags, audit=audit)
        servers.append(server)
        server.start()
        if crd:
            install_crd(server.admin)
        return server

    yield start
    for server in servers:
        server.close()


@pytest.fixture
def make_proxy(tmp_path: Path) -> Iterator[MakeProxy]:
    """Provide a factory for fault proxies: `make_proxy(server)`. With `http=False`, TLS is passed through."""
    proxies: list[FaultProxy] = []

    def make(server: ApiServer, *, http: bool = True) -> FaultProxy:
        proxy = FaultProxy(server.access.url, server.access.ca_file, folder=tmp_path, http=http)
        proxies.append(proxy)
        proxy.start()
        return proxy

    yield make
    for proxy in proxies:
        proxy.close()
