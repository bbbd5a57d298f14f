"""The summary of pod findings does not grow with the number of pods."""

from __future__ import annotations

from dataclasses import replace

from netqos.model.health import Finding, info, warning
from netqos.status.findings.pods import summarize
from tests.unit.status.sample import NAMED, view_of

CRUNCH = view_of(NAMED["batch/crunch"], "kubernetes class")


def not_enforced(name: str, direction: str = "egress") -> Finding:
    return warning(
        "not-enforced",
        f"pod batch/{name}",
        f"{direction}: qos-class of a rule is not enforced",
        hint="fix it",
    )


def pods(*names: str, directions: tuple[str, ...] = ("egress",)) -> tuple[Finding, ...]:
    pod_views = [
        replace(CRUNCH, name=name, findings=tuple(not_enforced(name, direction) for direction in directions))
        for name in names
    ]
    return summarize(pod_views)


def test_a_single_finding_is_unchanged() -> None:
    assert pods("a") == (not_enforced("a"),)


def test_findings_with_one_code_are_merged() -> None:
    assert pods("a", directions=("egress", "ingress")) == (
        warning(
            "not-enforced",
            "pod batch/a",
            "egress: qos-class of a rule is not enforced; 1 more with this code, in batch/a",
            hint="fix it; `netqosctl explain POD` shows the details",
        ),
    )
    assert pods(*(f"p{number:03}" for number in range(250))) == (
        warning(
            "not-enforced",
            "250 pods",
            "egress: qos-class of a rule is not enforced; 249 more with this code, in batch/p000, batch/p001, "
            "batch/p002, and 247 more",
            hint="fix it; `netqosctl explain POD` shows the details",
        ),
    )


def test_rejected_inputs_and_info_findings_are_omitted() -> None:
    invalid = warning("invalid-limit", "pod batch/a", "no quantity")
    forbidden = warning("not-allowed", "pod batch/a", "egress[0]: qos-class l0 is not allowed")
    noted = info("pending", "pod batch/a", "no address yet")
    summary = summarize([replace(CRUNCH, findings=(invalid, noted, forbidden, not_enforced("a")))])
    assert summary == (forbidden, not_enforced("a"))
