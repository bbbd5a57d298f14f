"""The output and exit code of a dry run."""

from __future__ import annotations

import pytest

from netqos.model.health import Finding, error, info, warning
from netqos.model.plan import Operation, Plan, Verb
from netqos.runtime.startup.modes import _dry_run_result
from tests.unit.status.sample import view

NO_RIGHT = error("no-right", "backend tc", "not allowed", hint="be root")
MAKES = Operation(verb=Verb.CREATE, subject="class 4e51:10 on eth0", detail="rate 1M")


@pytest.mark.parametrize(
    ("operations", "findings", "code", "lines"),
    [
        ((), [], 0, ["nothing to change"]),
        (
            (),
            [warning("w", "eth0", "m"), info("i", "x", "n")],
            0,
            ["nothing to change", "warning: eth0: m", "info: x: n"],
        ),
        (
            (),
            [warning("w", f"pod {name}", "m") for name in "abcdea"],
            0,
            ["nothing to change", "warning: pod a, pod b, pod c and 2 more: m"],
        ),
        (
            (MAKES,),
            [],
            0,
            ["dry run: would create 1 object; no problems", "tc: create class 4e51:10 on eth0: rate 1M"],
        ),
        (
            (),
            [NO_RIGHT],
            1,
            [
                "cannot determine the changes, see the errors",
                "error: backend tc: not allowed (be root)",
            ],
        ),
        (
            (MAKES,),
            [NO_RIGHT],
            1,
            [
                "dry run: would create 1 object; 1 error",
                "tc: create class 4e51:10 on eth0: rate 1M",
                "error: backend tc: not allowed (be root)",
            ],
        ),
    ],
)
def test_dry_run_fails_if_an_error_may_hide_changes(
    operations: tuple[Operation, ...], findings: list[Finding], code: int, lines: list[str]
) -> None:
    plans = [Plan(backend="tc", operations=operations), Plan(backend="files")]
    assert _dry_run_result(plans, findings) == (code, "\n".join(lines))


def test_dry_run_says_what_the_changes_are_for():
    _, text = _dry_run_result([Plan(backend="tc", operations=(MAKES,))], [], view().composition)
    assert text.splitlines()[1] == "  uplinks: up0; totals: egress 1G, ingress 600M; pods and workloads: 4"
