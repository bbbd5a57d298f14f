"""The teams' virtual queues, and the slots' weights."""

from dataclasses import replace

from netqos.model.desired import SharedLimit, Team
from netqos.model.levels import Direction, Level, PerDirection
from netqos.model.rules import Rule
from netqos.model.weights import Sharer
from netqos.testing import states
from netqos.testing.states import M
from netqos_ebpf.plan.objects import Layout, Observed
from netqos_ebpf.plan.slots import add_slots
from tests.unit.netqos_ebpf.plan.planning import NODE

TO_L2 = PerDirection(tx=(Rule(matches=(), level=Level.L2),), rx=())


def member(name, level, **more):
    limit = SharedLimit(namespace=name.partition("/")[0], level=level, bps=PerDirection(tx=10 * M, rx=None))
    return replace(states.pod(name.replace("/", "-"), level), name=name, shared_limit=limit, **more)


def planned(pods, earlier=None):
    layout = Layout()
    add_slots(replace(NODE, pods=tuple(pods)), pods, Observed(ours=earlier.specs if earlier else {}), layout)
    return layout


def test_a_rule_in_another_level_is_outside_the_shared_limit_and_numbers_stay():
    service = member("a/service", Level.L1, rules=TO_L2)
    first = planned([service])
    queues = {slot.owner: slot.shared_queue for slot in first.specs.values() if hasattr(slot, "owner")}
    assert queues == {service.uid: 1, f"{service.uid}/tx/0": 0}

    second = planned([member("b/new", Level.L2), service], first)
    assert second.team_queues == {Team("a", Level.L1): 1, Team("b", Level.L2): 2}


def test_a_weight_applies_to_the_slot_of_its_level_and_direction():
    service = member("a/service", Level.L1, rules=TO_L2)
    layout = planned([service])
    (pod_slot,), (rule_slot,) = layout.pods, layout.rule_slots
    weights = PerDirection(tx={Sharer(service.uid, Level.L2): 3}, rx={Sharer(service.uid, Level.L1): 2})
    assert layout.slot_weights(weights) == {(rule_slot, Direction.TX): 3, (pod_slot, Direction.RX): 2}
