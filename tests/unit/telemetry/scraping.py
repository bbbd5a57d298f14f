"""Serve and read an agent's metrics."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from netqos.model.health import Finding
from netqos.server.metrics import serve_metrics
from netqos.status.view import AgentView, Moment
from netqos.telemetry.collector import measure
from netqos.telemetry.metrics import Recorder
from tests.unit.server.serving import Reply, parse, until
from tests.unit.status.sample import (
    CLOCK,
    COUNTERS,
    SampleAgent,
)

Values = dict[tuple[str, tuple[str, ...]], float]


def values(snapshot: AgentView) -> Values:
    samples = measure(snapshot, COUNTERS, Moment.now(CLOCK))
    return {(sample.name, sample.labels): sample.value for sample in samples}


def named(metric_values: Values, name: str) -> dict[tuple[str, ...], float]:
    return {
        labels: value
        for (metric_name, labels), value in metric_values.items()
        if metric_name == f"netqos_{name}"
    }


async def fetch(port: int, target: str, **headers: str) -> Reply:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    more = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    writer.write(f"GET {target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{more}\r\n".encode())
    raw = await reader.read()
    writer.close()
    await writer.wait_closed()
    return parse(raw)


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port: int = probe.getsockname()[1]
        return port


@asynccontextmanager
async def served(
    agent: SampleAgent, recorder: Recorder | None = None, *, port: int = 0
) -> AsyncIterator[tuple[int, list[Finding | None]]]:
    port = port or free_port()
    reports: list[Finding | None] = []
    task = asyncio.create_task(
        serve_metrics(
            f"127.0.0.1:{port}", agent, recorder or Recorder(), CLOCK, report=reports.append, retry_s=0.05
        )
    )
    try:
        await until(lambda: bool(reports) or task.done())
        await asyncio.sleep(0.02)
        yield port, reports
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
