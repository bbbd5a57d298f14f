from __future__ import annotations

from contextlib import ExitStack, closing

import pytest

from tests.unit.cluster.quota.simulation import Simulation


@pytest.fixture
def simulate(monkeypatch):
    """Provide `simulate(hard, ...)`, where a number stands for that egress in Mbit/s."""
    with ExitStack() as stack:

        def start(hard, **more):
            limits = {"egress": f"{hard}M"} if isinstance(hard, int) else hard
            return stack.enter_context(closing(Simulation(monkeypatch, limits, **more)))

        yield start
