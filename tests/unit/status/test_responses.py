"""Status names what pods do not have, in a number of findings that does not grow with the pods."""

from __future__ import annotations

from dataclasses import replace

from netqos.model.health import Finding, info, warning
from netqos.status.responses import summary
from tests.unit.status.sample import NAMED, view_of

CRUNCH = view_of(NAMED["batch/crunch"], "kubernetes class")


def refused(name: str, way: str = "egress") -> Finding:
    return warning(
        "not-enforced", f"pod batch/{name}", f"{way}: qos-class of a rule is not enforced", hint="mend it"
    )


def pods(*names: str, ways: tuple[str, ...] = ("egress",)) -> tuple[Finding, ...]:
    found = [replace(CRUNCH, name=name, findings=tuple(refused(name, way) for way in ways)) for name in names]
    return summary(found)


def test_what_one_pod_lacks_is_told_as_it_is() -> None:
    assert pods("a") == (refused("a"),)


def test_more_of_a_kind_are_one_finding() -> None:
    assert pods("a", ways=("egress", "ingress")) == (
        warning(
            "not-enforced",
            "pod batch/a",
            "egress: qos-class of a rule is not enforced; 1 more of this kind, all in batch/a",
            hint="mend it; `netqosctl explain POD` shows each",
        ),
    )
    assert pods(*(f"p{number:03}" for number in range(250))) == (
        warning(
            "not-enforced",
            "250 pods",
            "egress: qos-class of a rule is not enforced; 249 more of this kind, all in batch/p000, batch/p001, "
            "batch/p002, and 247 more",
            hint="mend it; `netqosctl explain POD` shows each",
        ),
    )


def test_rejected_inputs_have_their_count_and_what_is_good_to_know_its_place_in_explain() -> None:
    invalid = warning("invalid-limit", "pod batch/a", "no quantity")
    forbidden = warning("not-allowed", "pod batch/a", "egress[0]: qos-class l0 is not allowed")
    noted = info("pending", "pod batch/a", "no address yet")
    found = summary([replace(CRUNCH, findings=(invalid, noted, forbidden, refused("a")))])
    assert found == (forbidden, refused("a"))
