from __future__ import annotations

from netqos.kube.reflector import NOT_LISTED
from netqos.model.inputs import Freshness, SourceState
from netqos.sources.informers import (
    failure_findings,
    last_fresh_times,
    node_unknown,
    undelivered,
    with_saved_ages,
)
from netqos.sources.kubelet import NOT_POLLED

FRESH = SourceState(freshness=Freshness.FRESH, since_s=90.0)
LOST = SourceState(freshness=Freshness.STALE, since_s=80.0, detail="refused")
NEVER = SourceState(freshness=Freshness.WAITING, detail="403: no")
STATES = {
    "pods": FRESH,
    "nodeslo": LOST,
    "node": NEVER,
    "kubelet": SourceState(freshness=Freshness.WAITING, detail=NOT_POLLED),
}


def test_only_waiting_sources_take_the_age_of_the_checkpoint() -> None:
    aged_states = with_saved_ages(STATES, {"node": -7.0, "nodeslo": 1.0})
    assert aged_states["node"] == SourceState(
        freshness=Freshness.STALE, since_s=-7.0, detail="403: no; using the state saved before the restart"
    )
    assert {name: aged_states[name] for name in ("pods", "nodeslo", "kubelet")} == {
        name: STATES[name] for name in ("pods", "nodeslo", "kubelet")
    }


def test_undelivered_sources_exclude_the_kubelet() -> None:
    assert undelivered(STATES) == {"node": "403: no"}


def test_good_until_is_the_last_fresh_time() -> None:
    assert last_fresh_times(STATES, 100.0) == {"pods": 100.0, "nodeslo": 80.0}


def test_failed_source_gives_a_finding_with_its_effect() -> None:
    starting = {"pods": SourceState(freshness=Freshness.WAITING, detail=NOT_LISTED)}
    assert failure_findings({**STATES, **starting}, {}) == failure_findings(
        {"nodeslo": LOST, "node": NEVER}, {}
    )
    reported = [(finding.subject, finding.message) for finding in failure_findings(STATES, {})]
    assert reported == [
        ("source nodeslo", "refused; using the last known state"),
        ("source node", "403: no; changes that depend on it are deferred"),
    ]
    (saved,) = failure_findings({"node": NEVER}, {"node": 1.0})
    assert saved.message == "403: no; using the last known state"
    (kubelet,) = failure_findings({"kubelet": LOST}, {})
    assert "nodes/pods" in kubelet.hint


def test_hint_suggests_similar_node_names() -> None:
    assert "w1, w1.x" in node_unknown("W1", ("w1", "w1.x")).hint
    assert node_unknown("W1", ()).hint.startswith("set node.name")
