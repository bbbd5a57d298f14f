"""Helpers for the tests of quotas and placement."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

import pytest

from testbed.apiserver.client import Api, ApiError
from testbed.apiserver.kube import pods_path
from testbed.cluster.objects import Objects, condition, pod
from testbed.cluster.plane import DEADLINE_S, PROJECTS, QUOTAS
from testbed.waiting import eventually

EGRESS = "koordinator.sh/egress-bandwidth"


def repeats(default: int) -> int:
    """Return the number of repetitions: NETQOS_REPEAT, or a number that suits CI."""
    return int(os.environ.get("NETQOS_REPEAT", default))


def becomes(read: Callable[[], object], expected: object, timeout_s: float = DEADLINE_S) -> None:
    """Wait until `read` returns the expected value, and show the last one if it never does."""
    if not eventually(lambda: read() == expected, timeout_s, pause_s=0.1):
        last = read()
        assert last == expected, f"{last!r} never became {expected!r}"


def refusal(call: Callable[..., object], *arguments: object, **query: object) -> str:
    """Return the message with which a webhook refuses a request."""
    with pytest.raises(ApiError) as raised:
        call(*arguments, **query)
    assert raised.value.status == 403, raised.value
    return str(raised.value)


def attempt(call: Callable[[], object], delay_s: float = 0.0) -> str:
    """Return `admitted`, `full`, or the text of any other failure."""
    time.sleep(delay_s)
    try:
        call()
    except ApiError as problem:
        return "full" if "has no room" in str(problem) else str(problem)
    return "admitted"


def at_once(calls: Sequence[Callable[[], object]], delays_s: Sequence[float] = ()) -> list[str]:
    with ThreadPoolExecutor(len(calls)) as pool:
        return list(pool.map(attempt, calls, delays_s or [0.0] * len(calls)))


def creations(api: Api, namespace: str, count: int, *, prefix: str = "p", egress: str = "100M"):
    return [
        partial(api.create, pods_path(namespace), pod(f"{prefix}{n}", egress=egress)) for n in range(count)
    ]


def settled(api: Api, path: str, resource: str = "egress") -> str | None:
    """Return a ledger's total, or None while it has reservations."""
    status = api.get(path).get("status", {})
    return None if status.get("reserved") else status.get("total", {}).get(resource)


def wait_ready(api: Api, path: str) -> None:
    becomes(lambda: condition(api.get(path), "Ready").get("status"), "True")


@dataclass(frozen=True)
class Tenant:
    """A project with one quota and one namespace. `ledger` is the path of the object that holds the ledger."""

    api: Api
    project: str
    quota: str
    namespace: str
    ledger: str

    @property
    def pods(self) -> str:
        return pods_path(self.namespace)

    def wait_charged(self, total: str, resource: str = "egress") -> None:
        becomes(lambda: settled(self.api, self.ledger, resource), total)


def tenant(
    objects: Objects, hard: dict, *, scope: str = "Shared", defaults: dict | None = None, **spec
) -> Tenant:
    quota = objects.unique("quota")
    project = objects.unique("team")
    objects.quota(quota, hard, scope=scope, **spec)
    objects.project(project, quotas=[quota], defaults=defaults)
    ledger = f"{QUOTAS}/{quota}" if scope == "Shared" else f"{PROJECTS}/{project}"
    return Tenant(objects.api, project, quota, objects.namespace(project), ledger)
