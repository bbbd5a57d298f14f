"""Fixtures for the controller's tests, which share one control plane on each pytest worker."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest

from testbed.cluster.controllers import Controllers
from testbed.cluster.objects import Objects
from testbed.cluster.plane import Plane


@pytest.fixture(scope="session")
def shared_plane(apiserver_programs, tmp_path_factory) -> Iterator[Plane]:
    with Plane(tmp_path_factory.mktemp("cluster")) as plane:
        yield plane


@pytest.fixture(scope="session")
def shared_controllers(shared_plane) -> Iterator[Controllers]:
    with Controllers(shared_plane) as controllers:
        yield controllers


@pytest.fixture
def plane(shared_plane) -> Iterator[Plane]:
    """The shared control plane. The scheduler, manager and kubelets that a test starts end with it."""
    yield shared_plane
    shared_plane.stop_components()


@pytest.fixture
def objects(plane) -> Iterator[Objects]:
    objects = Objects(plane)
    yield objects
    plane.stop_components()
    objects.close()


@pytest.fixture
def own_controllers(shared_controllers) -> Iterator[Controllers]:
    """No replica and no webhook until the test calls `start(*flags)`."""
    shared_controllers.stop()
    yield shared_controllers
    shared_controllers.stop()


@pytest.fixture
def controllers(shared_controllers) -> Iterator[Controllers]:
    """Two ready replicas with the default flags. They keep running between tests, unless a test kills one.

    Its tests run in a row on one worker (tests/sizes.py), so that no other test stops the replicas between them.
    """
    if not shared_controllers.is_default:
        shared_controllers.start()
    yield shared_controllers
    if not shared_controllers.is_default:
        shared_controllers.stop()


@pytest.fixture
def start_plane(apiserver_programs, tmp_path) -> Iterator[Callable[..., Plane]]:
    """Provide `start_plane(*apiserver_flags, audit=False)`, for a hub, a second cluster or a server to break."""
    numbers = itertools.count()
    with ExitStack() as stack:
        yield lambda *flags, **more: stack.enter_context(
            Plane(tmp_path / f"plane-{next(numbers)}", *flags, **more)
        )
