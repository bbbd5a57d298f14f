"""When the leader reports that the API server cannot call the webhooks."""

import asyncio

import pytest

from netqos.cluster.admission import self_test
from netqos.cluster.state.context import create_context
from netqos.cluster.state.options import Options
from netqos.settings.values import Settings


async def test_a_fault_is_reported_from_its_third_time_until_it_ends(monkeypatch):
    context = create_context(Options(), Settings())
    faults, gauges, events = ["new", None, "blocked", "blocked", "blocked", None], [], []

    async def find_fault(_context):
        gauges.append(context.metrics.registry.get_sample_value("netqos_controller_webhook_unreachable"))
        if not faults:
            raise asyncio.CancelledError
        return faults.pop(0)

    for name, value in {"find_fault": find_fault, "_PERIOD_S": 0, "_RETRY_S": 0}.items():
        monkeypatch.setattr(self_test, name, value)
    monkeypatch.setattr(context.events, "emit", lambda _ref, *words, **_: events.append(words))
    with pytest.raises(asyncio.CancelledError):
        await self_test.run(context)
    assert gauges[1:] == [0, 0, 0, 0, 1, 0]
    assert events == [("WebhookUnreachable", "blocked")]
