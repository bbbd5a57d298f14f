"""Leader election by a Lease, with client-go's rules.

A candidate takes over once the Lease has not changed for its duration, measured on the candidate's own clock, so
clocks need not agree. The leader stops after two thirds of that time without a renewal, before any takeover.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import Awaitable, Callable

from netqos.cluster.api.client import ApiError, Client
from netqos.cluster.model.documents import Json, count, format_micro_time, mapping, text
from netqos.cluster.model.keys import NAME
from netqos.cluster.model.resources import LEASES
from netqos.telemetry.logs import get_logger

_LOG = get_logger("netqos.cluster.election")


class Election:
    """One replica's part in the election."""

    def __init__(self, client: Client, *, namespace: str, identity: str, duration_s: float) -> None:
        self._client = client
        self._namespace = namespace
        self._path = LEASES.path(NAME, namespace)
        self._identity = identity
        self._duration_s = duration_s
        self._renew_s = duration_s * 2 / 15
        self._give_up_s = duration_s * 2 / 3
        self._lease: Json | None = None
        self._changed_s = 0.0
        self._error = ""

    async def run(self, lead: Callable[[], Awaitable[None]]) -> None:
        """Run `lead` whenever this replica holds the Lease, and cancel it when the Lease is lost.

        On cancellation, `lead` ends first and the Lease is then released, so that another replica takes over at once.
        """
        try:
            while True:
                started_s = asyncio.get_running_loop().time()
                if await self._try():
                    await self._lead(lead, started_s)
                await asyncio.sleep(self._renew_s)
        finally:
            await self._release()

    async def _lead(self, lead: Callable[[], Awaitable[None]], renewed_s: float) -> None:
        _LOG.info("leadership-acquired", identity=self._identity)
        task = asyncio.ensure_future(lead())
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(renewed_s + self._give_up_s) as deadline:
                    while self._is_held:
                        await asyncio.sleep(self._renew_s)
                        started_s = asyncio.get_running_loop().time()
                        if await self._try() and not deadline.expired():
                            deadline.reschedule(started_s + self._give_up_s)
            _LOG.warning("leadership-lost", identity=self._identity, error=self._error)
        finally:
            task.cancel()
            await asyncio.wait([task])

    @property
    def _is_held(self) -> bool:
        return text(self._lease, "spec", "holderIdentity") == self._identity

    async def _try(self) -> bool:
        """Acquire or renew the Lease, and return whether that succeeded."""
        timeout_s = self._give_up_s / 2
        try:
            self._observe(await self._client.find(self._path, timeout_s=timeout_s))
            if self._lease is None:
                path = LEASES.path(namespace=self._namespace)
                empty = {"metadata": {"name": NAME}}
                self._observe(await self._client.create(path, self._claimed(empty), timeout_s=timeout_s))
            elif self._is_held or self._is_free():
                self._observe(
                    await self._client.replace(self._path, self._claimed(self._lease), timeout_s=timeout_s)
                )
        except ApiError as problem:
            if problem.code != 409 and not self._error:
                _LOG.warning("lease-failed", lease=f"{self._namespace}/{NAME}", error=str(problem))
            self._error = str(problem)
            return False
        self._error = ""
        return self._is_held

    def _observe(self, lease: Json | None) -> None:
        if mapping(lease, "spec") != mapping(self._lease, "spec"):
            self._changed_s = time.monotonic()
        self._lease = lease

    def _is_free(self) -> bool:
        duration_s = count(self._lease, "spec", "leaseDurationSeconds") or self._duration_s
        return (
            not text(self._lease, "spec", "holderIdentity") or time.monotonic() - self._changed_s > duration_s
        )

    def _claimed(self, lease: Json) -> Json:
        now = format_micro_time(time.time())
        spec = {
            **mapping(lease, "spec"),
            "holderIdentity": self._identity,
            "leaseDurationSeconds": math.ceil(self._duration_s),
            "renewTime": now,
        }
        if not self._is_held:
            transitions = count(spec, "leaseTransitions")
            spec |= {"acquireTime": now, "leaseTransitions": 0 if transitions is None else transitions + 1}
        return {**lease, "apiVersion": LEASES.api_version, "kind": LEASES.kind, "spec": spec}

    async def _release(self) -> None:
        if not self._is_held:
            return
        with contextlib.suppress(ApiError):
            # Read again, since a cancelled renewal may have been written.
            self._observe(await self._client.find(self._path, timeout_s=2))
            if self._lease is not None and self._is_held:
                released = {**self._lease, "spec": {**self._lease["spec"], "holderIdentity": ""}}
                await self._client.replace(self._path, released, timeout_s=2)
