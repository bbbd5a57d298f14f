"""Logging of new findings and of source state changes."""

from __future__ import annotations

from netqos.model.health import error, info, warning
from netqos.model.inputs import Freshness, SourceState
from netqos.parsing.issues import REASONS
from netqos.telemetry.transitions import BURST, EVERY_S, REPEAT_INTERVAL_S, Transitions
from tests.unit.telemetry.log_lines import Lines


def state(freshness: Freshness, detail: str = "", since_s: float | None = None) -> SourceState:
    return SourceState(freshness=freshness, detail=detail, since_s=since_s)


FRESH = state(Freshness.FRESH)
BAD = warning(REASONS[0], "pod shop/web", "no quantity: 12Mbps", hint="write 12M")


def test_a_finding_is_logged_each_time_it_appears() -> None:
    lines = Lines()
    log = Transitions(lines)
    log.observe_findings([BAD, info("noted", "x", "y")], 0.0)
    assert lines.logged == [
        (
            "warning",
            BAD.code,
            {"subject": BAD.subject, "message": BAD.message, "hint": BAD.hint},
        )
    ]
    lines.take()
    log.observe_findings([BAD], 1.0)
    assert lines.take() == []
    log.observe_findings([], 2.0)
    log.observe_findings([BAD, error("node-unknown", "node n", "no Node n")], 3.0)
    assert sorted(lines.take()) == [("error", "node-unknown"), ("warning", BAD.code)]


def test_a_changed_message_is_logged_only_for_rejected_inputs() -> None:
    lines = Lines()
    log = Transitions(lines)
    for number in range(3):
        moved = warning("direct-packets", "up0", f"{number} packets")
        log.observe_findings(
            [warning(BAD.code, BAD.subject, f"no quantity: {number}Mbps"), moved], float(number)
        )
    assert sorted(lines.take()) == [("warning", "direct-packets"), *[("warning", BAD.code)] * 3]


def test_a_flood_of_findings_is_rate_limited_and_counted() -> None:
    lines = Lines()
    log = Transitions(lines)
    log.observe_findings([warning(BAD.code, f"pod x/{number}", "bad") for number in range(BURST + 50)], 0.0)
    assert len(lines.take()) == BURST
    log.observe_findings([BAD], EVERY_S)
    assert [(level, event, values.get("count")) for level, event, values in lines.logged] == [
        ("warning", "findings-not-logged", 50),
        ("warning", BAD.code, None),
    ]


def test_each_state_change_of_a_source_is_logged() -> None:
    lines = Lines()
    log = Transitions(lines)
    log.observe_sources({"pods": state(Freshness.WAITING, "not listed yet")}, 0.0)
    assert lines.take() == [("info", "source-away")]
    log.observe_sources({"pods": FRESH}, 1.0)
    log.observe_sources({"pods": state(Freshness.FRESH, since_s=2.0)}, 2.0)
    assert lines.take() == [("info", "source-fresh")]
    log.observe_sources({"pods": state(Freshness.STALE, "refused")}, 3.0)
    assert lines.logged == [
        ("warning", "source-away", {"source": "pods", "state": "stale", "detail": "refused"})
    ]
    lines.take()
    log.observe_sources({"pods": FRESH}, 4.0)
    assert lines.take() == [("info", "source-fresh")]


def test_changing_errors_of_a_source_are_rate_limited() -> None:
    lines = Lines()
    log = Transitions(lines)
    log.observe_sources({"pods": FRESH}, 0.0)
    lines.take()
    for tenth in range(200):
        log.observe_sources({"pods": state(Freshness.STALE, f"reason {tenth % 2}")}, tenth / 10)
    assert len(lines.take()) == round(20 / REPEAT_INTERVAL_S)


def test_the_first_error_after_startup_is_logged_immediately() -> None:
    lines = Lines()
    log = Transitions(lines)
    log.observe_sources({"pods": state(Freshness.WAITING, "not listed yet")}, 0.0)
    log.observe_sources({"pods": state(Freshness.WAITING, "403: no")}, 0.1)
    assert lines.take() == [("info", "source-away"), ("warning", "source-away")]
