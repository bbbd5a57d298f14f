"""Plans made while the policy is known and the pod list is not: edits apply, and unlisted pods keep their objects."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import given, settings
from hypothesis import strategies as st

from netqos.model.desired import DesiredState
from netqos.model.levels import Level
from netqos.testing import states
from netqos.testing.states import M
from netqos.testing.strategies import NAMES, desired_states
from netqos_tc.model import handles
from netqos_tc.model.keys import ClassKey, RulesKey
from netqos_tc.plan.deferral import unlisted
from tests.unit.netqos_tc.plan.deferred_plans import apply
from tests.unit.netqos_tc.plan.planning import BATCH, DB, UP, WEB, kernel, leaf_of

JOB = states.pod("job", Level.L1, addresses=("10.88.0.20",), tx_bps=9 * M)


def without_pod_list(desired: DesiredState) -> DesiredState:
    return replace(desired, complete=False, is_policy_known=True)


def without(desired: DesiredState, names: set[str]) -> DesiredState:
    return replace(desired, pods=tuple(pod for pod in desired.pods if pod.name not in names))


@settings(max_examples=40)
@given(desired_states(UP), desired_states(UP), st.sets(st.sampled_from(NAMES)))
def test_any_edit_settles_and_spares_unlisted_pods(
    first: DesiredState, second: DesiredState, missing: set[str]
) -> None:
    model = kernel()
    apply(model, first)
    early = without_pod_list(without(second, missing))
    unlisted_pods, before = unlisted(early, model.observe()), set(model.specs)
    apply(model, early)
    if unlisted_pods is not None:
        theirs = {
            key
            for key in before
            if isinstance(key, ClassKey | RulesKey) and key.minor in unlisted_pods.minors
        }
        assert theirs | unlisted_pods.elements <= model.specs.keys()
    apply(model, early)
    assert apply(model, early)[0] == ()
    apply(model, second)
    assert apply(model, second) == ((), ())


@settings(max_examples=40)
@given(desired_states(UP), st.sets(st.sampled_from(NAMES)))
def test_a_restart_before_the_pod_list_writes_nothing(desired: DesiredState, missing: set[str]) -> None:
    model = kernel()
    apply(model, desired)
    classified = {element_spec.owner for element_spec in model.observe().elements.values()}
    pods = {name for name in missing if "/" in name and states.pod_uid(name) in classified}
    operations, deferred = apply(model, without_pod_list(without(desired, pods)))
    assert operations == ()
    assert [operation for operation in deferred if operation.concerns] == []


def test_levels_and_workloads_follow_the_file_beside_an_unlisted_pod() -> None:
    model = kernel()
    apply(model, states.node((WEB, DB, BATCH, JOB), uplinks=(UP,)))
    unlisted_leaf, old_leaf = ClassKey(2, leaf_of(model, "prod/db")), ClassKey(2, leaf_of(model, "job"))
    edited = states.node(
        (WEB, BATCH, replace(JOB, level=Level.L2)),
        uplinks=(states.uplink(index=2, tx_bps=100 * M),),
        tx=states.direction(100 * M),
    )
    _, deferred = apply(model, without_pod_list(edited))
    assert model.specs[ClassKey(2, handles.TOTAL)].ceil * 8 == 100 * M
    moved = model.specs[ClassKey(2, leaf_of(model, "job"))]
    assert handles.minor_of(moved.parent) == handles.LEVELS[Level.L2]
    assert (unlisted_leaf in model.specs, old_leaf in model.specs) == (True, False)
    assert unlisted_leaf in {operation.payload.key for operation in deferred}
    assert [operation for operation in deferred if operation.concerns] == []


def test_with_an_unknown_policy_the_levels_are_deferred_and_reported() -> None:
    model = kernel()
    apply(model, states.node((WEB,), uplinks=(UP,)))
    total = model.specs[ClassKey(2, handles.TOTAL)]
    uplinks = (states.uplink(index=2, tx_bps=100 * M),)
    edited = states.node((WEB,), uplinks=uplinks, tx=states.direction(100 * M), complete=False)
    _, deferred = apply(model, edited)
    assert model.specs[ClassKey(2, handles.TOTAL)] == total
    assert {concern for operation in deferred for concern in operation.concerns} == {"up0"}
