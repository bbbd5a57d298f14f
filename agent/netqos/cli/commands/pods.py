"""netqosctl pods: list every pod with its level and limits."""

from __future__ import annotations

from netqos.cli.client import Json
from netqos.cli.commands.base import Call, print_response
from netqos.cli.output.format import count, rate
from netqos.cli.output.screen import Column, Screen, Span
from netqos.cli.output.summary import full_name

COLUMNS = (
    Column(head="pod", flexible=True),
    Column(head="level"),
    Column(head="egress", right=True),
    Column(head="ingress", right=True),
    Column(head="level from", flexible=True),
    Column(head="notes", flexible=True, wraps=True),
)


def run(call: Call) -> int:
    """List the pods, or only their names with --names."""

    def show(screen: Screen, answer: Json) -> None:
        pods = [one for one in answer["pods"] if _has_level(one, call.arguments.level)]
        if call.arguments.names:
            screen.lines([full_name(one)] for one in pods)
        elif pods:
            screen.table(COLUMNS, [_row(one) for one in pods])
        else:
            screen.note("no matching pods on this node")

    return print_response(call, "pods", call.client.get("/v1/pods"), show)


def _has_level(pod: Json, level: str | None) -> bool:
    return level is None or pod["level"] == level.upper()


def _row(pod: Json) -> list[Span | str]:
    limits = pod["limits"]
    return [
        full_name(pod),
        pod["level"],
        _limit(limits["egress"]),
        _limit(limits["ingress"]),
        pod["level_source"],
        Span(", ".join(_notes(pod)), "warn" if pod["findings"] else ""),
    ]


def _limit(limit: Json) -> Span:
    """Format a limit, marking it with `!` if no backend enforces it."""
    if not limit["bps"]:
        return Span("-", "dim")
    return Span(
        rate(limit["bps"]) + ("" if limit["enforced_by"] else " !"), "" if limit["enforced_by"] else "warn"
    )


def _notes(pod: Json) -> list[str]:
    notes = []
    if any(one["bps"] and not one["enforced_by"] for one in pod["limits"].values()):
        notes.append("! not enforced")
    if pod["overridden"]:
        notes.append("override")
    if pod["host_network"]:
        notes.append("host network")
    if pod["findings"]:
        notes.append(count(len(pod["findings"]), "finding"))
    return notes
