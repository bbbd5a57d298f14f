"""netqosctl plan and reconcile: show pending changes, or apply them now."""

from __future__ import annotations

from netqos.cli.client import Json
from netqos.cli.commands.base import DONE, FAILED, Call, expect_schema, print_response
from netqos.cli.output.findings import show_findings
from netqos.cli.output.format import count
from netqos.cli.output.screen import Screen, Span
from netqos.status.findings.repeats import merge_subjects

SIGNS = {"create": Span("+", "good"), "change": Span("~", "warn"), "delete": Span("-", "bad")}


def run(call: Call) -> int:
    """Show what the next reconcile would change."""
    return print_response(call, "plan", call.client.get("/v1/plan"), show)


def show(screen: Screen, answer: Json) -> None:
    """Print every backend's plan, then their findings."""
    for plan in answer["plans"]:
        show_plan(screen, plan)
    show_findings(screen, [finding for plan in answer["plans"] for finding in plan["findings"]])


def show_plan(screen: Screen, plan: Json) -> None:
    """Print one backend's changes in order."""
    operations = plan["operations"]
    deferred = plan["deferred"]
    name = Span(plan["backend"], "head")
    if operations or not deferred:
        screen.line(name, ": ", count(len(operations), "change") if operations else "nothing to do")
        _show_operations(screen, operations)
    if deferred:
        waiting = f"{count(len(deferred), 'change')} deferred until every source has delivered"
        screen.prose(name, ": ", Span(waiting, "warn"), hang=2)
        _show_operations(screen, deferred)


def _show_operations(screen: Screen, operations: list[Json]) -> None:
    for operation in operations:
        detail = f"  {operation['detail']}" if operation["detail"] else ""
        screen.prose("  ", SIGNS[operation["verb"]], f" {operation['subject']}", Span(detail, "dim"), hang=6)


def reconcile(call: Call) -> int:
    """Reconcile now; exit with 1 if a backend fails."""
    answer = call.client.post("/v1/reconcile")
    with expect_schema():
        ok = answer["ok"] is True
        if call.wants_json:
            call.screen.json("reconcile", answer)
        else:
            for name, result in answer["results"].items():
                show_result(call.screen, name, result)
    return DONE if ok else FAILED


def show_result(screen: Screen, name: str, result: Json) -> None:
    """Print one backend's result, with its failures on stderr."""
    verdict = Span("ok", "good") if result["ok"] else Span("failed", "bad")
    screen.line(Span(name, "head"), ": ", verdict, f", {count(result['applied'], 'change')} made")
    failures = (
        (f"{failure['verb']} {failure['subject']}", f"{failure['message']} ({failure['code']})")
        for failure in result["failures"]
    )
    for message, operations in merge_subjects(failures).items():
        screen.note(f"{name}: {operations}: {message}")
