"""All outputs agree on the findings of one snapshot."""

import json
from dataclasses import replace
from types import SimpleNamespace

from netqos.cli.kubectl.commands import health, status
from netqos.cli.output.findings import summarized
from netqos.koordinator.load import LOAD_KEY, encode_load
from netqos.model.evidence import Evidence, TrafficVerdict
from netqos.model.health import error, info, warning
from netqos.model.levels import Direction
from netqos.status import schema
from netqos.status.findings.collect import Findings
from netqos.status.presentation import convert, responses
from netqos.status.view import Moment
from netqos.telemetry.collector import measure
from netqos.telemetry.kube_reporter import status_text
from netqos.telemetry.load_meter import LoadMeter
from netqos.telemetry.transitions import Transitions
from tests.unit.status.sample import CLOCK, DESIRED, PODS, TC, composition, view
from tests.unit.telemetry.log_lines import Lines

NOW = Moment.now(CLOCK)
POD_CODES = ("limit-escaped", "not-enforced", "not-enforced", "invalid-limit")
TROUBLED = tuple(
    replace(pod, findings=(warning(code, pod.subject, "text"),))
    for pod, code in zip(PODS, POD_CODES, strict=True)
)
OF_BACKEND = (warning("counters-disagree", "up0", "text"), info("not-enforced-ingress", "pod a/b", "text"))
VIEW = view(
    composition=composition(DESIRED, TROUBLED),
    evidence={(PODS[0].uid, Direction.TX): Evidence(TrafficVerdict.BYPASSED)},
    backends={"tc": replace(TC, findings=OF_BACKEND)},
    findings=(
        *(warning("program-may-bypass", f"cali_{number}", f"on veth{number}") for number in range(10)),
        warning("shaping-bypassed", PODS[0].subject, "text"),
        error("no-backend", "node", "text"),
    ),
)
SUMMARY = ["no-backend", "counters-disagree", "not-enforced", "program-may-bypass", "shaping-bypassed"]


def as_json(wire):
    return json.loads(schema.encode(wire))


def lease_row():
    report = encode_load(LoadMeter(60).measure(VIEW, VIEW.composition))
    lease = {
        "metadata": {"annotations": {LOAD_KEY: report}},
        "spec": {"renewTime": "2020-01-01T00:00:00.000000Z"},
    }
    return status.from_lease(lease, 0)


def test_all_outputs_name_the_same_codes():
    answers = {
        "status": as_json(responses.status(VIEW, NOW)),
        "pods": {"pods": [{"findings": as_json(convert.findings(pod.findings))} for pod in TROUBLED]},
    }
    assert json.loads(status_text(VIEW, VIEW.composition))["findings"] == SUMMARY
    assert {finding["code"] for finding in health.findings_of(answers["status"])} == set(SUMMARY)

    asked = status._ask(SimpleNamespace(ask=lambda _agent, command: answers[command]), {"a": {}}, "a")
    in_lease = {code for codes in lease_row()["codes"].values() for code in codes}
    assert {finding["code"] for finding in asked["findings"]} == in_lease == {*SUMMARY, "invalid-limit"}

    log = Lines()
    Transitions(log).observe_findings(Findings(VIEW).all, 0)
    exported = {sample.labels[0] for sample in measure(VIEW, {}, NOW) if sample.name == "netqos_finding"}
    assert {code for _level, code in log.take()} == exported == {*SUMMARY, *POD_CODES}


def test_all_outputs_give_the_same_counts():
    answer = as_json(responses.status(VIEW, NOW))
    lease, agent = lease_row(), status.from_agent(answer)
    assert lease["findings"] == agent["findings"] == {"error": 1, "warning": 13, "info": 0}
    assert lease["bypassed_pods"] == agent["bypassed_pods"] == 1
    assert json.loads(status_text(VIEW, VIEW.composition))["rejected"] == answer["rejected"]["pods"] == 1


def test_text_begins_with_what_was_seen_and_has_one_entry_for_the_guesses():
    entries = as_json(responses.status(VIEW, NOW))["findings"]
    shown = summarized(entries)
    assert [entry["code"] for entry in shown] == [
        "no-backend",
        "shaping-bypassed",
        "not-enforced",
        "program-may-bypass",
    ]
    assert ("9 more" in shown[-1]["message"], len(entries)) == (True, 13)
