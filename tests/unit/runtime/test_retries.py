"""What is denied to whom, in which words, and once."""

from __future__ import annotations

from netqos.model.health import Finding, error, warning
from netqos.model.plan import Failure, Operation, Plan, Verb
from netqos.runtime import retries

WHY, STEP = "somebody keeps changing it", "find out who"
TX, RX = ("not-enforced-egress", "pod ns/a"), ("not-enforced-ingress", "pod ns/a")


def operation(subject: str, *concerns: str, denies: str = "", awaits: tuple[str, ...] = ()) -> Operation:
    return Operation(verb=Verb.CREATE, subject=subject, concerns=concerns, denies=denies, awaits=awaits)


def told(
    *failed: Operation, held: dict[str, tuple[retries.Denied, ...]] | None = None
) -> dict[tuple[str, str], str]:
    failures = [Failure(operation=one, code="EPERM", message="no") for one in failed]
    found = retries.findings(failures, held or {}, why=WHY, hint=STEP)
    return {(one.code, one.subject): one.message.removeprefix("not enforced: ") for one in found}


def test_while_one_object_of_an_incident_concerns_everybody_all_is_denied_to_everybody() -> None:
    web = operation("element", "pod ns/a", denies="ingress", awaits=("table",))
    assert retries.while_held(Plan(backend="tc", operations=(operation("table"), web)), "table") == ()
    assert retries.while_held(Plan(backend="tc", operations=(operation("other"), web)), "table") == (RX,)


def test_the_direction_is_named() -> None:
    assert told(operation("class 4e51:1001 on up0", "pod ns/a", denies="egress")) == {
        TX: "its egress; class 4e51:1001 on up0 is not as it should be: EPERM: no"
    }
    assert told(operation("chain x", "pod ns/a", denies="rules-ingress")) == {
        (
            "not-enforced-rules-ingress",
            "pod ns/a",
        ): "its ingress rules; chain x is not as it should be: EPERM: no"
    }


def test_both_directions_for_one_reason_are_one_finding() -> None:
    both = ("not-enforced", "pod ns/a")
    assert told(held={"set": (TX, RX)}) == {both: f"set is not as it should be: {WHY}"}
    assert set(told(held={"element tx": (TX,), "element rx": (RX,)})) == {TX, RX}
    assert set(told(operation("queue", "pod ns/a", denies="egress"), held={"set": (TX, RX)})) == {TX, RX}
    assert told(operation("class", "pod ns/a"), operation("x", "pod ns/b", denies="egress")).keys() == {
        both,
        ("not-enforced-egress", "pod ns/b"),
    }


def test_of_a_workload_it_is_a_warning_and_of_a_device_an_error() -> None:
    found = list(retries.findings((), {"root": (("not-enforced", "up0"), TX)}, why=WHY, hint=STEP))
    assert [type(one) for one in found] == [Finding, Finding]
    assert found == [
        error("not-enforced", "up0", f"not enforced: root is not as it should be: {WHY}", hint=STEP),
        warning(*TX, f"not enforced: its egress; root is not as it should be: {WHY}", hint=STEP),
    ]
