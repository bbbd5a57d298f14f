"""No rule keeps a pod from the slot that holds its level and limits."""

from dataclasses import replace

import pytest

from netqos.model.levels import Level, PerDirection
from netqos.runtime.backends.convergence import ROUNDS
from netqos.testing import states
from netqos.testing.states import M
from netqos_ebpf.kernel.values import MAX_RULES
from netqos_ebpf.plan.objects import AddressKey, Observed, RulesKey
from netqos_ebpf.plan.slots import CAPACITY
from tests.unit.netqos_ebpf.plan.planning import ROUTED, RULE, crowd, layout, step

RULES = (RULE,) * MAX_RULES
GREEDY = [
    replace(pod, rules=PerDirection(tx=RULES, rx=RULES), limits_bps=PerDirection(tx=100 * M, rx=100 * M))
    for pod in crowd(CAPACITY // (2 * MAX_RULES) + 1)
]
LEVEL_ONLY = states.pod("b/level", Level.L2, addresses=("10.88.0.10",))
LIMITED = replace(states.pod("b/limit", addresses=("10.88.0.11",)), limits_bps=PerDirection(tx=M, rx=M))
NEW_PODS = [LEVEL_ONLY, LIMITED]


def reconcile(desired, observed):
    for _ in range(ROUNDS + 1):
        operations, _deferred, observed = step(desired, observed)
        if not operations:
            break
    assert operations == ()
    return observed


@pytest.fixture(scope="module")
def full():
    observed = reconcile(states.node(GREEDY), Observed(network=ROUTED))
    assert len(observed.slots) == CAPACITY
    return observed


def assert_every_pod_has_its_slot(observed):
    slots = observed.slots
    for pod in (*GREEDY, *NEW_PODS):
        slot = slots[observed.specs[AddressKey(pod.addresses[0])]]
        assert (slot.owner, slot.level.tx, slot.limit_bps) == (pod.uid, pod.level, pod.limits_bps)


def taken_slots(before, after):
    slots = after.slots
    return [slot for number, slot in before.slots.items() if slots[number] != slot]


def test_pods_that_are_listed_after_too_many_rules_get_slots():
    observed = reconcile(states.node([*GREEDY, *NEW_PODS]), Observed(network=ROUTED))
    assert_every_pod_has_its_slot(observed)


def test_new_pods_take_the_slots_of_rules(full):
    assert_every_pod_has_its_slot(reconcile(states.node([*GREEDY, *NEW_PODS]), full))


@pytest.mark.parametrize("is_policy_known", [True, False])
@pytest.mark.parametrize("listed", [GREEDY, []], ids=["listed", "unlisted"])
def test_new_pods_take_the_slots_of_rules_while_a_source_is_missing(full, listed, is_policy_known):
    desired = replace(states.node([*listed, *NEW_PODS]), complete=False, is_policy_known=is_policy_known)
    observed = reconcile(desired, full)
    assert_every_pod_has_its_slot(observed)
    taken = taken_slots(full, observed)
    assert len(taken) == len(NEW_PODS)
    for slot in taken:  # its old rules would send their packets to the new pod's slot
        rules = RulesKey(slot.parent, slot.direction)
        assert observed.specs.get(rules) != full.specs[rules]


def test_new_rules_take_no_slot_from_pods_that_are_not_listed_yet(full):
    newcomer = replace(LIMITED, rules=PerDirection(tx=RULES, rx=()))
    desired = states.incomplete(states.node([newcomer]))
    observed = reconcile(desired, full)
    assert len(taken_slots(full, observed)) == 1
    assert "not-enforced-rules-egress" in {
        finding.code for finding in layout(desired, observed=observed).findings
    }
