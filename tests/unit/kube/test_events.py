from __future__ import annotations

import json

from netqos.kube.events import rejection_event, rejections
from netqos.model.health import info, warning
from tests.unit.status.podviews import rejected, view

BAD = warning("invalid-annotation", "pod shop/web", "no quantity; allowed: 10M", hint="write 10M")


def test_only_findings_that_an_owner_can_fix_become_events() -> None:
    others = (info("pod-cgroup-missing", "x", "y"), warning("address-conflict", "x", "y"))
    web, workload = (
        view(rejected("a"), *others, rejected("b")),
        view(rejected(), uid="workload:w", namespace=""),
    )
    assert list(rejections((web, workload))) == [(web, rejected("a")), (web, rejected("b"))]


def test_event_matches_the_api_schema() -> None:
    pod = view(BAD)
    event = rejection_event(pod, BAD, 1_700_000_000.25)
    name, made = event.name, event.body("n1")
    assert made == {
        "apiVersion": "events.k8s.io/v1",
        "kind": "Event",
        "metadata": {"name": name, "namespace": "shop"},
        "eventTime": "2023-11-14T22:13:20.250000Z",
        "type": "Warning",
        "reason": "InvalidAnnotation",
        "action": "Reject",
        "note": "no quantity; allowed: 10M (write 10M)",
        "regarding": {"apiVersion": "v1", "kind": "Pod", "namespace": "shop", "name": "web", "uid": "u-1"},
        "reportingController": "koordinator.sh/netqosd",
        "reportingInstance": "n1",
    }
    assert json.dumps(made)


def test_names_and_notes_stay_within_the_servers_bounds() -> None:
    long = warning("invalid-annotation", "pod x", "\u00e9" * 5000)
    pod = view(long, name="a" * 250 + ".x")
    assert len(rejection_event(pod, long, 0).name) <= 253
    note = rejection_event(pod, long, 0).body("n" * 300)["note"]
    assert isinstance(note, str)
    assert len(note.encode()) < 1024
    assert (
        rejection_event(pod, long, 0).name
        != rejection_event(view(long, uid="u-9", name=pod.name), long, 0).name
    )
