"""Run named tasks so that a failing one is restarted and affects no other."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping

from netqos.cluster.state.metrics import Metrics
from netqos.errors import NetqosError
from netqos.kube.responses import RequestFailed
from netqos.telemetry.logs import get_logger

Task = Callable[[], Awaitable[None]]

FIRST_DELAY_S = 0.5
MAX_DELAY_S = 30.0

_LOG = get_logger("netqos.cluster.tasks")


async def supervise(tasks: Mapping[str, Task], metrics: Metrics) -> None:
    """Run the tasks until all have returned. Cancellation returns only after all have ended."""
    async with asyncio.TaskGroup() as group:
        for name, task in tasks.items():
            group.create_task(_keep_running(name, task, metrics), name=name)


async def _keep_running(name: str, task: Task, metrics: Metrics) -> None:
    failures = metrics.loop_failures.labels(name)
    delay_s = FIRST_DELAY_S
    current = asyncio.current_task()
    assert current is not None
    while True:
        started_s = time.monotonic()
        # In a task of its own, so that only a cancellation from outside counts on `current`.
        attempt = asyncio.ensure_future(task())
        try:
            await attempt
        except (Exception, asyncio.CancelledError) as problem:
            if current.cancelling():
                raise asyncio.CancelledError from problem
            is_expected = isinstance(problem, RequestFailed | NetqosError)
            _LOG.error(
                "loop-failed", loop=name, error=str(problem), exc_info=None if is_expected else problem
            )
        else:
            return
        failures.inc()
        if time.monotonic() - started_s > MAX_DELAY_S:
            delay_s = FIRST_DELAY_S
        await asyncio.sleep(delay_s)
        delay_s = min(2 * delay_s, MAX_DELAY_S)
