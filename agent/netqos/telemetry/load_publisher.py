"""Publish the node's load in its Lease, at a bounded rate (docs/cluster/congestion.md).

Each write is one server-side apply, which also recreates a deleted Lease. A failure never affects shaping.

A Lease is used because every watcher of Nodes would receive the whole Node for each write.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Callable
from datetime import UTC, datetime
from urllib.parse import quote

from netqos.host.blocking import in_daemon_thread
from netqos.host.clock import Clock
from netqos.koordinator.load import LOAD_KEY, Load, encode_load
from netqos.kube.client import Connection
from netqos.kube.credentials import own_namespace
from netqos.kube.responses import RequestFailed, read_object
from netqos.model.health import Finding, warning
from netqos.model.levels import Direction
from netqos.settings.values import KubernetesSettings
from netqos.status.view import Agent
from netqos.telemetry.load_meter import LoadMeter
from netqos.telemetry.logs import get_logger


def is_due(load: Load, written: Load | None, age_s: float) -> bool:
    """Return whether to write `load`, given the last written report and its age.

    The last report's period is a promise and is kept. A changed total waits a quarter of the window, which bounds
    the writes of a node whose total follows the path. So does a link that has begun to be full, or to be a concern for
    the services, by which `kubectl netqos status` chooses the agents to ask.
    """
    if written is None or load.mode is not written.mode or age_s >= min(load.period_s, written.period_s):
        return True
    totals, written_totals = (
        node_load.directions.map(lambda direction_load: direction_load.total_bps)
        for node_load in (load, written)
    )
    has_filled = any(
        load.directions[direction].full_percent and not written.directions[direction].full_percent
        for direction in Direction
    )
    has_new_concern = any(
        _is_concern(load, direction) and not _is_concern(written, direction) for direction in Direction
    )
    return (has_filled or has_new_concern or totals != written_totals) and age_s >= load.window_s / 4


def _is_concern(load: Load, direction: Direction) -> bool:
    reason = load.directions[direction].protection
    return reason is not None and reason.is_concern


class LoadPublisher:
    """The task behind `kubernetes.publishLoad`."""

    def __init__(
        self,
        settings: KubernetesSettings,
        node: str,
        connection: Connection,
        clock: Clock,
        *,
        node_uid: Callable[[], str],
    ) -> None:
        """`node_uid` returns the Node's UID, or an empty string while that is unknown."""
        self._node = node
        self._namespace = settings.load_namespace or own_namespace()
        self._interval_s = settings.load_interval_s
        self._connection = connection
        self._clock = clock
        self._node_uid = node_uid
        self._meter = LoadMeter(self._interval_s)
        self._written: Load | None = None
        self._written_s = self._counted_s = self._failed_s = -math.inf
        self.findings: tuple[Finding, ...] = ()

    async def run(self, agent: Agent) -> None:
        """Publish until cancelled."""
        while True:
            await asyncio.sleep(min(5.0, self._interval_s / 4))
            try:
                await self.step(agent)
            except Exception:  # noqa: BLE001 - a failed report must not stop the daemon
                self._failed_s = self._clock.monotonic()
                get_logger("netqos.kubernetes").exception("load-not-published")

    async def step(self, agent: Agent) -> None:
        """Read the counters and write the Lease, each if it is due."""
        view = agent.view()
        uid = self._node_uid()
        composition = view.composition
        now_s = view.now_s
        if composition is None or not composition.desired.complete or not uid:
            return
        if now_s - self._counted_s >= self._interval_s / 2:
            self._counted_s = now_s
            if reading := await agent.counters(0):
                self._meter.add_counters(reading)
        load = self._meter.measure(view, composition)
        if (
            not is_due(load, self._written, now_s - self._written_s)
            or now_s - self._failed_s < self._interval_s / 2
        ):
            return
        try:
            await in_daemon_thread(lambda: self._write(load, uid), name="kube-load")
        except RequestFailed as problem:
            self._failed_s = self._clock.monotonic()
            if problem.failure.code:  # the sources already report an unreachable server
                self.findings = (self._not_published(problem.failure.detail),)
        else:
            self._written = load
            self._written_s = now_s
            self.findings = ()

    def _write(self, load: Load, uid: str) -> None:
        lease = {
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": {
                "name": self._node,
                "labels": {LOAD_KEY: "true"},
                "annotations": {LOAD_KEY: encode_load(load)},
                "ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": self._node, "uid": uid}],
            },
            "spec": {
                "holderIdentity": self._node,
                "leaseDurationSeconds": 2 * load.period_s,
                "renewTime": datetime.fromtimestamp(self._clock.wall(), UTC).strftime(
                    "%Y-%m-%dT%H:%M:%S.%fZ"
                ),
            },
        }
        response = self._connection.request(
            "PATCH",
            f"/apis/coordination.k8s.io/v1/namespaces/{self._namespace}/leases/{quote(self._node, safe='')}",
            query={"fieldManager": "netqosd", "force": "true"},
            body=lease,
            content_type="application/apply-patch+yaml",
        )
        with contextlib.closing(response):
            read_object(response.read_all(), "Lease")

    def _not_published(self, detail: str) -> Finding:
        return warning(
            "load-not-published",
            f"node {self._node}",
            f"cannot write the Lease {self._namespace}/{self._node}: {detail}; the controller does not know this "
            "node's load",
            hint="allow the service account to create and patch leases (daemonset/components/publish-load)",
        )
