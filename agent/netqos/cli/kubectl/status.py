"""kubectl netqos status: one row per node, from its load Lease or else from its agent."""

from __future__ import annotations

import argparse
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from netqos.cli.client import Json, NotFound, Problem
from netqos.cli.commands.base import expect_schema
from netqos.cli.kubectl.access import Forbidden, Kubectl, name_of
from netqos.cli.kubectl.command import Command, node_name
from netqos.cli.kubectl.session import Session
from netqos.cli.output.decisions import short
from netqos.cli.output.format import span
from netqos.cli.output.screen import Column, Screen, Span
from netqos.cluster.model.documents import parse_time, text
from netqos.cluster.model.resources import LEASES, NODES
from netqos.koordinator.load import LOAD_KEY, SEVERITIES, decode_load
from netqos.model.levels import Direction, Level

DIRECTIONS = {"egress": "tx", "ingress": "rx"}
CURRENT_PERIODS = 2
_NO_AGENT = "no current load Lease, and no agent pod is visible"


def run(session: Session) -> int:
    """Show every node, or those named."""
    kubectl = session.kubectl
    leases, agents = _read(kubectl)
    nodes = set(session.arguments.nodes) or {*leases, *agents}
    if selector := session.arguments.selector:
        nodes = set(map(name_of, kubectl.items(NODES, labelSelector=selector)))
        if not nodes:
            raise NotFound(
                f"no node matches {selector}", hint="kubectl get nodes --show-labels lists the labels"
            )
    if not nodes:
        raise kubectl.no_agent("on any node")
    rows = {node: row for node in nodes if (row := from_lease(leases.get(node, {}), time.time()))}

    def ask(node: str) -> Json:
        if node not in agents:
            raise Problem(_NO_AGENT)
        answer = kubectl.ask(agents[node], "status")
        with expect_schema():
            return from_agent(answer)

    for node, result in kubectl.on_each(nodes - set(rows), ask).items():
        rows[node] = {"source": None, "error": result.message} if isinstance(result, Problem) else result
    listed = [{"node": node, **rows[node]} for node in sorted(rows)]
    session.emit({"nodes": listed}, partial(_show, session=session))
    return session.report_unreachable({row["node"]: row["error"] for row in listed if "error" in row})


def _read(kubectl: Kubectl) -> tuple[dict[str, Json], dict[str, Json]]:
    """Return the Leases and the agents' pods by node. The right to list either is enough."""
    with ThreadPoolExecutor(1) as pool:
        agents = pool.submit(kubectl.agents)
        try:
            leases = kubectl.items(LEASES, kubectl.agent_namespace, labelSelector=LOAD_KEY)
        except Forbidden:
            leases = []
        is_lease_only = bool(leases) and isinstance(agents.exception(), Forbidden)
        return {name_of(lease): lease for lease in leases}, {} if is_lease_only else agents.result()


def from_lease(lease: Json, now_s: float) -> Json | None:
    """Return a node's row, or None if the Lease is malformed or out of date."""
    load = decode_load(text(lease, "metadata", "annotations", LOAD_KEY))
    renewed_s = parse_time(text(lease, "spec", "renewTime"))
    if load is None or renewed_s is None or now_s - renewed_s > CURRENT_PERIODS * load.period_s:
        return None
    row: Json = {"source": "lease", "age_s": max(0, round(now_s - renewed_s)), "mean_over_s": load.window_s}
    for direction in Direction:
        one = load.directions[direction]
        row[direction.pod_word] = {
            "total_bps": one.total_bps,
            "rates_bps": {
                level.name: None if one.rates_bps is None else one.rates_bps[level] for level in Level
            },
            "contention": one.is_contended,
        }
    return {**row, "findings": dict(load.findings)}


def from_agent(status: Json) -> Json:
    """Return a node's row from the output of `netqosctl status --json`."""
    row: Json = {"source": "agent", "age_s": 0, "mean_over_s": 1}
    for word, key in DIRECTIONS.items():
        one = status["directions"][key]
        row[word] = {
            "total_bps": one["total_bps"],
            "rates_bps": {
                name: None if level["current_ceiling_bps"] is None else level["mean_rate_bps"]
                for name, level in one["levels"].items()
            },
            "contention": bool(one["contention"]),
        }
    findings = [
        *status["findings"],
        *(one for each in status["backends"].values() for one in each["findings"]),
    ]
    counts = Counter(one["severity"] for one in findings)
    return {**row, "findings": {severity: counts[severity] for severity in SEVERITIES}}


def _show(_: Screen, answer: Json, *, session: Session) -> None:
    is_wide = session.is_wide
    columns = [Column(head="node", flexible=True)]
    for head in ("egress", "ingress"):
        columns += [Column(head=each, right=True) for each in (head, "L0", "L1", "L2")]
    columns += [Column(head="notes"), *([Column(head="source"), Column(head="age")] if is_wide else [])]
    means = " or ".join(map(span, sorted({row["mean_over_s"] for row in answer["nodes"] if row["source"]})))
    legend = f"capacity, then {means} means by level, in bit/s; * contention; E errors, W warnings"
    rows = [_cells(row, is_wide=is_wide)[: len(columns)] for row in answer["nodes"]]
    session.table(columns, rows, legend if means else "")


def _cells(row: Json, *, is_wide: bool) -> list[Span | str]:
    if not row["source"]:
        note = "no agent" if row["error"] == _NO_AGENT else "no reply"
        return [row["node"], *["-"] * 8, Span(note, "bad"), "-", "-"]
    number = short if is_wide else _compact
    cells: list[Span | str] = [row["node"]]
    for word in DIRECTIONS:
        total = number(row[word]["total_bps"])
        cells.append(Span(f"{total}*", "warn") if row[word]["contention"] else total)
        cells += [number(row[word]["rates_bps"].get(level.name)) for level in Level]
    counts = [f"{row['findings'][each]}{each[0].upper()}" for each in SEVERITIES[:2] if row["findings"][each]]
    return [*cells, Span(" ".join(counts), "warn") if counts else "ok", row["source"], span(row["age_s"])]


def _compact(bps: float | None) -> str:
    """Format a rate in at most four characters, so that eight of them leave room for the node's name."""
    if not bps:
        return short(bps)
    rounded = float(f"{bps:.3g}")
    return short(rounded) if len(short(rounded)) <= 4 else short(float(f"{bps:.2g}"))


def _add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("nodes", nargs="*", metavar="NODE", type=node_name, help="only these nodes")
    parser.add_argument("-l", "--selector", default="", help="only nodes with these labels")


def _check(arguments: argparse.Namespace) -> str:
    return "give names or -l, but not both" if arguments.nodes and arguments.selector else ""


COMMAND = Command(
    name="status",
    about="show each node's capacity, load and findings",
    example="-o wide",
    run=run,
    add_arguments=_add_arguments,
    check=_check,
)
