"""netqosctl pods: list every pod with its level, rates and limits."""

from __future__ import annotations

import time

from netqos.cli.client import Json, StatusClient
from netqos.cli.commands.base import DONE, Call, expect_schema
from netqos.cli.output.decisions import short
from netqos.cli.output.evidence import verdict_notes
from netqos.cli.output.format import count
from netqos.cli.output.screen import Column, Span
from netqos.cli.output.summary import full_name
from netqos.cli.output.top import POD_RATES, Reading, limit_cell, listed_pods, packet_limit_cell, pod_rates

MEASURE_S = 1.0

COLUMNS = (*POD_RATES, Column(head="notes", flexible=True, wraps=True))

Rates = dict[str, float | None]


def run(call: Call) -> int:
    """List the pods. Only the table has rates, which take a second to measure."""
    level = call.arguments.level
    with expect_schema():
        if call.wants_json:
            call.screen.json("pods", call.client.get("/v1/pods"))
        elif call.arguments.names:
            pods = call.client.get("/v1/pods")["pods"]
            call.screen.lines([full_name(pod)] for pod in pods if _has_level(pod, level))
        elif rows := [_row(pod, rates) for pod, rates in measure(call.client) if _has_level(pod, level)]:
            call.screen.table(COLUMNS, rows)
            call.screen.line(Span("rates are 1s means, in bits per second; ! not enforced", "dim"))
        else:
            call.screen.note("no matching pods on this node")
    return DONE


def measure(client: StatusClient) -> list[tuple[Json, Rates]]:
    """Read the pods' counters twice, a second apart, and return each pod with its bits per second by direction."""
    first = client.get("/v1/pods", counters="true")
    if any(pod["counters"] for pod in listed_pods(first)):
        time.sleep(MEASURE_S)
    before = Reading(at_s=first["counters_at_s"], status={}, pods=listed_pods(first))
    second = client.get("/v1/pods", counters="true")
    return [(pod, pod_rates(before, pod, second["counters_at_s"])) for pod in listed_pods(second)]


def _has_level(pod: Json, level: str | None) -> bool:
    return level is None or pod["level"] == level.upper()


def _row(pod: Json, rates: Rates) -> list[Span | str]:
    limits = pod["limits"]
    return [
        full_name(pod),
        pod["level"],
        short(rates["tx"]),
        limit_cell(limits["egress"]),
        short(rates["rx"]),
        limit_cell(limits["ingress"]),
        Span(", ".join(_notes(pod)), "warn" if pod["findings"] else ""),
    ]


def _notes(pod: Json) -> list[str]:
    notes = verdict_notes(pod)
    for direction, word in (("egress", "out"), ("ingress", "in")):
        limit = pod["limits"][direction]
        if limit["packet_rate"]:
            notes.append(f"packets/s {word} {packet_limit_cell(limit).text}")
    if pod["overridden"]:
        notes.append("override")
    if pod["host_network"]:
        notes.append("host network")
    if any(finding["code"] == "limit-escaped" for finding in pod["findings"]):
        notes.append("escapes its limit")
    if pod["findings"]:
        notes.append(count(len(pod["findings"]), "finding"))
    return notes
