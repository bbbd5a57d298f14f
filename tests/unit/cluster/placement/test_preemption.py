from __future__ import annotations

from contextlib import ExitStack
from dataclasses import replace

import pytest

from netqos.cluster.model.placement import Mode, Placement
from netqos.cluster.model.selectors import Constraints
from netqos.cluster.placement.preemption import GATE, MAX_GATED_S, Preemptions, releasable
from netqos.cluster.placement.room import MBIT, Rooms
from netqos.cluster.state.context import create_context
from netqos.cluster.state.options import Options
from netqos.cluster.state.view import View
from netqos.settings.values import Settings
from tests.unit.cluster.placement.objects import put_node, put_pod


def judge(total, pods, need, *, stale_by=0, view=None, **fields):
    """Return the judge and a pod of priority 1, for one node with pods given as (request, claim)."""
    view = view or View(Settings())
    node = put_node(view, "a", total)
    for number, (request, claim) in enumerate(pods):
        put_pod(view, f"low{number}", "a", claim * MBIT, requested=request)
    offer = Rooms(view).offer(node).map(lambda mbps: mbps + stale_by)
    view.nodes.put("a", replace(node, allocatable_mbps=offer, allocatable={"pods": 110_000}))
    pod = put_pod(view, "vip", "", need * MBIT, requested=need, **{"priority": 1, **fields})
    return Preemptions(view, ExitStack()), pod


@pytest.mark.parametrize(
    ("total", "pods", "need", "is_risky"),
    [
        pytest.param(300, [(100, 100)] * 3, 200, False, id="requests equal claims"),
        pytest.param(400, [(100, 100)] * 3 + [(0, 100)], 200, False, id="a pod without requests"),
        pytest.param(1000, [(100, 300)] * 3, 100, False, id="room"),
        pytest.param(900, [(100, 300)] * 3, 100, False, id="one raised victim"),
        pytest.param(900, [(100, 300)] * 3, 200, True, id="several raised victims"),
        pytest.param(900, [(100, 300)] * 3, 400, False, id="too few requests"),
        pytest.param(100, [(300, 100)], 200, True, id="lowered"),
        pytest.param(200, [(100, 100)] * 3, 100, True, id="exceeded"),
        pytest.param(900, [(500, 500)] * 2, 100, False, id="exceeded by less than any victim"),
        *(
            pytest.param(1000, [(250, 250)] * 3 + [(250, 249)], need, False, id=f"lowered by 1 for {need}")
            for need in (100, 250, 300, 500, 1000)
        ),
        pytest.param(1000, [(240, 240)] * 3 + [(240, 241)], 400, False, id="raised by 1"),
        pytest.param(1000, [(250, 250)] * 3 + [(250, 249)], 251, True, id="lowered by the 1 that decides"),
    ],
)
def test_a_risk_needs_victims_that_the_scheduler_misjudges(total, pods, need, is_risky):
    preemptions, pod = judge(total, pods, need)
    assert (preemptions.risk(pod) is not None) == is_risky


@pytest.mark.parametrize(
    "fields",
    [{"priority": 0}, {"may_preempt": False}, {"constraints": Constraints(node_selector=(("rack", "z"),))}],
)
def test_a_pod_that_cannot_preempt_on_the_node_is_no_risk(fields):
    preemptions, pod = judge(200, [(100, 100)] * 3, 100, **fields)
    assert preemptions.risk(pod) is None


@pytest.mark.parametrize("mode", [Mode.AUTOSCALED, Mode.OFF])
def test_changed_limits_gate_nothing_where_they_do_not_change_the_offer(mode):
    view = View(Settings())
    view.set_placement(Placement(mode=mode, reason=""))
    preemptions, pod = judge(300, [(100, 300)] * 3, 200, view=view)
    assert preemptions.risk(pod) is None


def test_a_gate_ends_after_three_minutes():
    context = create_context(Options(), Settings())
    preemptions, pod = judge(200, [(100, 100)] * 3, 100, view=context.view, gates=(GATE,), created_s=1000)
    assert [releasable(context, preemptions, 1000 + age_s) for age_s in (MAX_GATED_S - 1, 180)] == [[], [pod]]


def test_room_counts_only_once_it_is_offered():
    preemptions, pod = judge(300, [(100, 100)] * 2, 100, stale_by=-100)
    assert preemptions.risk(pod)
    assert not preemptions.fits(pod, [])


def test_a_pod_fits_only_after_the_waiting_pods_of_its_priority_and_with_its_other_requests():
    preemptions, pod = judge(150, [], 100)
    assert preemptions.fits(pod, [replace(pod, priority=0)])
    assert not preemptions.fits(pod, [pod])
    assert not preemptions.fits(replace(pod, requests={"cpu": 1}), [])
