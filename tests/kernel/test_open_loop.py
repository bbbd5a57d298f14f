"""The busy service of the benchmarks, on lines whose effect is known."""

import itertools
from dataclasses import replace

import pytest

from netqos.model.levels import Direction
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from testbed.namespaces import open_loop
from testbed.namespaces.open_loop import Demand
from testbed.namespaces.rack_lines import RACK_1G, add_rack_line

pytestmark = [pytest.mark.kernel("virtual-time"), pytest.mark.serial]

SIZE = 500_000
DEMAND = Demand(direction=Direction.TX, rate_bps=100e6, sizes={SIZE: 1})


@pytest.fixture
def rig():
    with Rig(["service"], network=Network(hop=True)) as rig:
        add_rack_line(rig, RACK_1G)
        yield rig


@pytest.mark.parametrize("direction", Direction)
def test_a_request_on_an_idle_line_takes_the_time_of_its_bytes(rig, direction):
    demand = replace(DEMAND, direction=direction)
    with open_loop.serving(demand, [rig.pod("service")], rig.wire, seed=0, seconds=1) as service:
        outcome = service.result()
    assert outcome.delays[SIZE].percentile_s(50) == pytest.approx(8 * SIZE / RACK_1G.rate_bps, rel=0.15)
    assert (outcome.unfinished, outcome.timeouts) == (0, 0)


def test_requests_fall_due_on_a_dead_line_and_count_with_their_age(rig):
    with open_loop.serving(DEMAND, [rig.pod("service")], rig.wire, seed=0, seconds=1) as service:
        rig.hop.run(["ip", "link", "set", "sw", "down"])
        outcome = service.result()
    due = list(itertools.takewhile(lambda request: request.due_s <= 1, open_loop.arrivals(DEMAND, seed=0)))
    assert outcome.delays[SIZE].seconds == pytest.approx([1.5 - request.due_s for request in due], abs=0.01)
    assert outcome.timeouts >= outcome.unfinished == len(due)
