"""Not-enforced findings for failed and postponed operations."""

from __future__ import annotations

from netqos.model.health import Finding, error, warning
from netqos.model.plan import Failure, Operation, Plan, Verb
from netqos.runtime.backends import retries

WHY, STEP = "another process keeps changing it", "find out who"
TX, RX = ("not-enforced-egress", "pod ns/a"), ("not-enforced-ingress", "pod ns/a")


def operation(subject: str, *concerns: str, denies: str = "", awaits: tuple[str, ...] = ()) -> Operation:
    return Operation(verb=Verb.CREATE, subject=subject, concerns=concerns, denies=denies, awaits=awaits)


def reported(
    *failed: Operation, postponed: dict[str, tuple[retries.Denied, ...]] | None = None
) -> dict[tuple[str, str], str]:
    failures = [Failure(operation=operation, code="EPERM", message="no") for operation in failed]
    findings = retries.findings(failures, postponed or {}, why=WHY, hint=STEP)
    return {
        (finding.code, finding.subject): finding.message.removeprefix("not enforced: ")
        for finding in findings
    }


def test_one_node_wide_object_makes_the_whole_incident_node_wide() -> None:
    web = operation("element", "pod ns/a", denies="ingress", awaits=("table",))
    assert (
        retries.affected_by_backoff(Plan(backend="tc", operations=(operation("table"), web)), "table") == ()
    )
    assert retries.affected_by_backoff(Plan(backend="tc", operations=(operation("other"), web)), "table") == (
        RX,
    )


def test_message_names_the_direction() -> None:
    assert reported(operation("class 4e51:1001 on up0", "pod ns/a", denies="egress")) == {
        TX: "its egress; class 4e51:1001 on up0 differs from the desired state: EPERM: no"
    }
    assert reported(operation("chain x", "pod ns/a", denies="rules-ingress")) == {
        (
            "not-enforced-rules-ingress",
            "pod ns/a",
        ): "its ingress rules; chain x differs from the desired state: EPERM: no"
    }


def test_same_reason_in_both_directions_gives_one_finding() -> None:
    both = ("not-enforced", "pod ns/a")
    assert reported(postponed={"set": (TX, RX)}) == {both: f"set differs from the desired state: {WHY}"}
    assert set(reported(postponed={"element tx": (TX,), "element rx": (RX,)})) == {TX, RX}
    assert set(reported(operation("queue", "pod ns/a", denies="egress"), postponed={"set": (TX, RX)})) == {
        TX,
        RX,
    }
    assert reported(operation("class", "pod ns/a"), operation("x", "pod ns/b", denies="egress")).keys() == {
        both,
        ("not-enforced-egress", "pod ns/b"),
    }


def test_workload_gets_a_warning_and_device_an_error() -> None:
    findings = list(retries.findings((), {"root": (("not-enforced", "up0"), TX)}, why=WHY, hint=STEP))
    assert [type(finding) for finding in findings] == [Finding, Finding]
    assert findings == [
        error("not-enforced", "up0", f"not enforced: root differs from the desired state: {WHY}", hint=STEP),
        warning(*TX, f"not enforced: its egress; root differs from the desired state: {WHY}", hint=STEP),
    ]
