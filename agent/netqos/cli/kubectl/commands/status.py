"""kubectl netqos status: one row per node, from its load Lease or else from its agent."""

from __future__ import annotations

import argparse
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from netqos.cli import values
from netqos.cli.client import Json, NotFound, Problem, Unreachable
from netqos.cli.commands.base import FAILED, expect_schema
from netqos.cli.kubectl.access.client import PARALLEL, Forbidden, Kubectl, name_of
from netqos.cli.kubectl.command import Handler, node_name
from netqos.cli.kubectl.commands import health, links, pools, rollout
from netqos.cli.kubectl.commands.version import versions_of
from netqos.cli.kubectl.session import Session
from netqos.cli.output.decisions import short
from netqos.cli.output.delay import delays_of
from netqos.cli.output.format import span
from netqos.cli.output.screen import Column, Screen, Span
from netqos.cli.output.summary import level_rate_bps, observes_levels
from netqos.cluster.model.documents import parse_time, text
from netqos.cluster.model.resources import LEASES, NODES
from netqos.koordinator.load import LOAD_KEY, SEVERITIES, decode_load
from netqos.model.finding_codes import effect_of
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.protection import Reason

DIRECTIONS = {"egress": "tx", "ingress": "rx"}
CURRENT_PERIODS = 2
MAX_DETAILS = PARALLEL
"""The most nodes with a current Lease that are asked for their findings' text, unless the user wants all."""
WAIT_S = 300.0
POLL_S = 3.0
_WIDE_COLUMNS = (Column(head="source"), Column(head="age"), Column(head="host in", right=True))
_NO_AGENT = "no current load Lease, and no agent pod is visible"


def run(session: Session) -> int:
    """Show every node, or those chosen. With `--wait`, first wait until all is healthy."""
    arguments = session.arguments
    read = partial(collect, session.kubectl, arguments.nodes, arguments.selector, asks_all=arguments.ask_all)
    answer = _wait(session, read) if arguments.wait else read()
    session.emit(answer, partial(_show, session=session))
    errors = {row["node"]: row["error"] for row in answer["nodes"] if "error" in row}
    code = session.report_unreachable(
        {node: Problem(error, hint=answer["hints"].get(node, "")) for node, error in errors.items()}
    )
    if arguments.wait and not answer["healthy"]:
        session.note(f"error: not healthy after {span(arguments.timeout or WAIT_S)}")
        return code or FAILED
    return code


def _wait(session: Session, read: Callable[[], Json]) -> Json:
    """Return the first healthy status, or the last one at the timeout. Say what is awaited whenever that changes."""
    end_s = time.monotonic() + (session.arguments.timeout or WAIT_S)
    said = ""
    while True:
        try:
            answer = read()
        except Problem as problem:
            # Any other error on the first attempt, such as a wrong context, will not go away.
            is_passing = isinstance(problem, Unreachable | NotFound) or bool(said)
            if isinstance(problem, Forbidden) or not is_passing or time.monotonic() >= end_s:
                raise
            awaited = problem.message
        else:
            if answer["healthy"] or time.monotonic() >= end_s:
                return answer
            awaited = "; ".join(answer["problems"])
        if awaited != said:
            session.note(f"waiting: {awaited}")
        said = awaited
        time.sleep(max(0, min(POLL_S, end_s - time.monotonic())))


def collect(
    kubectl: Kubectl, names: Sequence[str] = (), selector: str = "", *, asks_all: bool = False
) -> Json:
    """Read the status of the named or selected nodes, or of all."""
    with ThreadPoolExecutor(3) as pool:
        kubectl.context()
        controller = pool.submit(health.read_controller, kubectl)
        reading = pool.submit(kubectl.daemon_set, names[0] if len(names) == 1 else None)
        installed_pools = pool.submit(pools.read, kubectl)
        leases, visible_agents = _read(kubectl)
    agents = visible_agents or {}
    daemon_set = reading.result()
    nodes = set(names) or {*leases, *agents}
    if selector:
        nodes = set(map(name_of, kubectl.items(NODES, labelSelector=selector)))
        if not nodes:
            raise NotFound(
                f"no node matches {selector}", hint="kubectl get nodes --show-labels lists the labels"
            )
    if not nodes:
        raise kubectl.no_agent("on any node", daemon_set)
    rows = {node: row for node in nodes if (row := from_lease(leases.get(node, {}), time.time()))}
    wanted = _in_need_of_details(rows, asks_all=asks_all or bool(names))
    shown = links.shown_nodes(rows)
    postponed = set() if asks_all or names else set(wanted[MAX_DETAILS:]) - shown
    missing = {"not asked; name them, or give --ask-all": sorted(postponed)} if postponed else {}
    details: dict[str, Json] = {}
    asked = (nodes - set(rows)) | (set(wanted) - postponed) | shown
    results = kubectl.on_each(asked, partial(_ask, kubectl, agents), retries=True)
    for node, result in results.items():
        if not isinstance(result, Problem):
            details[node] = result
            rows[node] = _refreshed(rows[node], result["row"]) if node in rows else result["row"]
        elif node in rows:
            missing.setdefault(_without_names(result, agents.get(node)), []).append(node)
        else:
            rows[node] = {"source": None, "error": result.message}
    answer: Json = {
        "nodes": [{"node": node, **rows[node]} for node in sorted(rows)],
        "findings": health.by_code(
            {
                node: details[node]["findings"] if node in details else _findings_in_lease(row)
                for node, row in rows.items()
            }
        ),
        "links": links.ranked(rows, details),
        "details_missing": missing,
        "hints": {
            node: result.hint
            for node, result in results.items()
            if isinstance(result, Problem) and result.hint
        },
        "qos_off": [node for node, node_details in details.items() if not node_details["enabled"]],
        "observations": {
            node: node_details["observation"]
            for node, node_details in details.items()
            if node_details["observation"]
        },
        "sustained": {node: node_details["sustained"] for node, node_details in details.items()},
        "totals": {node: node_details["totals"] for node, node_details in details.items()},
        "delays": {node: node_details["delays"] for node, node_details in details.items()},
        "versions": versions_of(agents[node] for node in nodes if node in agents),
        "helm_release": daemon_set and daemon_set.helm_release,
        "controller": controller.result(),
        "pools": pools.summarize(
            installed_pools.result(), daemon_set, rows, has_all_nodes=not (names or selector)
        ),
        "rollout": rollout.unfinished(daemon_set, agents),
        "without_agent": rollout.without_agent(
            daemon_set, visible_agents, nodes if names or selector else None
        ),
    }
    problems = list(health.problems(answer, agents, details))
    return {**answer, "healthy": not problems, "problems": problems}


def _refreshed(lease_row: Json, agent_row: Json) -> Json:
    """Keep a Lease's means, and take from the agent what the links and findings repeat. A Lease can be minutes old."""
    row = lease_row | {key: agent_row[key] for key in ("findings", "bypassed_pods", "mode")}
    for word in DIRECTIONS:
        keys = ("total_bps", "guarantees_bps", "full_share", "protection_reason")
        row[word] = row[word] | {key: agent_row[word][key] for key in keys}
    return row


def _without_names(problem: Problem, agent: Json | None) -> str:
    """Word an error so that nodes with the same cause share it."""
    return problem.message.replace(name_of(agent), "AGENT") if agent else "no agent pod is visible"


def _in_need_of_details(rows: dict[str, Json], *, asks_all: bool) -> list[str]:
    """Choose among the nodes with a current Lease those whose agent is asked, the worst first.

    A Lease has no text, so one node is asked for each code. An error may have ended since the Lease was written, and a
    Lease without rates can mean that QoS is off. One observing node is asked too,
    and so is a node whose Lease was written too early to tell whether its link has room.
    """
    chosen = []
    seen = set[tuple[str, str]]()
    for node in sorted(
        rows, key=lambda node: (-rows[node]["findings"]["error"], -rows[node]["findings"]["warning"], node)
    ):
        row = rows[node]
        codes = {(finding["severity"], finding["code"]) for finding in _findings_in_lease(row)}
        is_unmeasured = all(bps is None for word in DIRECTIONS for bps in row[word]["rates_bps"].values())
        is_unmeasured |= any(row[word]["protection_reason"] == Reason.TOO_EARLY.value for word in DIRECTIONS)
        codes |= {("mode", "observe")} if row["mode"] == "observe" else set()
        if asks_all or codes - seen or row["findings"]["error"] or is_unmeasured:
            chosen.append(node)
            seen |= codes
    return chosen


def _findings_in_lease(row: Json) -> list[Json]:
    return [
        {"code": code, "severity": severity, "subject": "", "message": "", "hint": ""}
        for severity, codes in row.get("codes", {}).items()
        for code in codes
    ]


def _ask(kubectl: Kubectl, agents: dict[str, Json], node: str) -> Json:
    if node not in agents:
        raise Problem(_NO_AGENT)
    status = kubectl.ask(agents[node], "status")
    with expect_schema():
        # Status has an echo already, unless it repeats `shaping-bypassed`.
        findings = [
            *health.findings_of(status),
            *(finding for finding in status["pod_findings"] if not effect_of(finding["code"]).is_echo),
        ]
        return {
            "row": from_agent(status),
            "ready": status["ready"],
            "enabled": status["enabled"],
            "observation": status["observation"],
            "links": links.from_agent(status, findings),
            "delays": delays_of(status),
            "sustained": {
                key: {name: direction[name] for name in ("total_bps", "sustained_bps", "sustained_s")}
                for key, direction in status["directions"].items()
            },
            "totals": {
                word: {name: status["directions"][key][name] for name in ("total_bps", "total_source")}
                for word, key in DIRECTIONS.items()
            },
            "findings": findings,
        }


def _read(kubectl: Kubectl) -> tuple[dict[str, Json], dict[str, Json] | None]:
    """Return the Leases and the agents' pods by node. The right to list either is enough; hidden pods are None."""
    with ThreadPoolExecutor(1) as pool:
        agents = pool.submit(kubectl.agents)
        try:
            leases = kubectl.items(LEASES, kubectl.agent_namespace, labelSelector=LOAD_KEY)
        except Forbidden:
            leases = []
        is_lease_only = bool(leases) and isinstance(agents.exception(), Forbidden)
        return {name_of(lease): lease for lease in leases}, None if is_lease_only else agents.result()


def from_lease(lease: Json, now_s: float) -> Json | None:
    """Return a node's row, or None if the Lease is malformed or out of date."""
    load = decode_load(text(lease, "metadata", "annotations", LOAD_KEY))
    renewed_s = parse_time(text(lease, "spec", "renewTime"))
    if load is None or renewed_s is None or now_s - renewed_s > CURRENT_PERIODS * load.period_s:
        return None
    row: Json = {"source": "lease", "age_s": max(0, round(now_s - renewed_s)), "mean_over_s": load.window_s}
    for direction in Direction:
        direction_load = load.directions[direction]
        full_percent = direction_load.full_percent
        row[direction.pod_word] = {
            "total_bps": direction_load.total_bps,
            "rates_bps": _by_level(direction_load.rates_bps),
            "guarantees_bps": _by_level(direction_load.guarantees_bps),
            "host_bps": direction_load.host_bps,
            "headroom_bps": direction_load.headroom_bps,
            "contention": direction_load.is_contended,
            "full_share": None if full_percent is None else full_percent / 100,
            "protection_reason": direction_load.protection and direction_load.protection.value,
        }
    return {
        **row,
        "findings": dict(load.findings),
        "codes": dict(load.codes),
        "mode": load.mode.value,
        "bypassed_pods": load.bypassed_pods,
        "nic_bps": load.nic_bps,
    }


def _by_level(amounts: PerLevel[int] | None) -> dict[str, int | None]:
    return {level.name: None if amounts is None else amounts[level] for level in Level}


def from_agent(status: Json) -> Json:
    """Return a node's row from the output of `netqosctl status --json`."""
    row: Json = {"source": "agent", "age_s": 0, "mean_over_s": 1}
    for word, key in DIRECTIONS.items():
        direction_status = status["directions"][key]
        row[word] = {
            "total_bps": direction_status["total_bps"],
            "rates_bps": {
                name: level_rate_bps(level, is_observed=observes_levels(status, key))
                for name, level in direction_status["levels"].items()
            },
            "guarantees_bps": {
                name: None if level["ceiling_bps"] is None else level["guarantee_bps"]
                for name, level in direction_status["levels"].items()
            },
            "host_bps": direction_status["host_bps"],
            "headroom_bps": direction_status["headroom_bps"],
            "contention": bool(direction_status["contention"]),
            "full_share": (direction_status["recently_full"] or {}).get("full_share"),
            "protection_reason": (direction_status["protection"] or {}).get("reason"),
        }
    counts = Counter(finding["severity"] for finding in health.findings_of(status))
    return {
        **row,
        "mode": status["mode"],
        "bypassed_pods": status["evidence"].get("bypassed", 0),
        "nic_bps": status.get("nic_bps"),
        "findings": {severity: counts[severity] for severity in SEVERITIES},
    }


def _show(screen: Screen, answer: Json, *, session: Session) -> None:
    is_wide = session.is_wide
    is_detailed = is_wide or bool(session.arguments.nodes)
    columns = [Column(head="node", flexible=True)]
    for head in ("egress", "ingress"):
        columns += [Column(head=title, right=True) for title in (head, "L0", "L1", "L2")]
    columns += [Column(head="notes"), *(_WIDE_COLUMNS if is_wide else ())]
    means = " or ".join(map(span, sorted({row["mean_over_s"] for row in answer["nodes"] if row["source"]})))
    legend = (
        f"bit/s: the capacity, and each level's mean rate over {means}; * contention; E errors, W warnings"
    )
    if is_wide:
        legend += "; a level shows its rate/guarantee; HOST IN is the host's unshaped ingress"
    counts = health.listed_counts(answer)
    concerned = links.nodes_of_concern(answer["links"])
    rows = [
        _cells(row, counts[row["node"]], is_wide=is_wide, has_concern=row["node"] in concerned)[
            : len(columns)
        ]
        for row in answer["nodes"]
    ]
    if not session.arguments.no_headers:
        health.show_headline(screen, answer, is_detailed=is_detailed)
    session.table(columns, rows, legend if means else "")
    if not session.arguments.no_headers:
        has_all_nodes = not (session.arguments.nodes or session.arguments.selector)
        health.show(screen, answer, is_detailed=is_detailed, has_all_nodes=has_all_nodes)


def _cells(row: Json, findings: Counter[str], *, is_wide: bool, has_concern: bool) -> list[Span | str]:
    if not row["source"]:
        note = "no agent" if row["error"] == _NO_AGENT else "no reply"
        return [row["node"], *["-"] * 8, Span(note, "bad"), *["-"] * len(_WIDE_COLUMNS)]
    number = short if is_wide else _compact
    cells: list[Span | str] = [row["node"]]
    for word in DIRECTIONS:
        total = number(row[word]["total_bps"])
        cells.append(Span(f"{total}*", "warn") if row[word]["contention"] else total)
        for level in Level:
            rate, guarantee = (row[word][key].get(level.name) for key in ("rates_bps", "guarantees_bps"))
            cells.append(number(rate) + (f"/{short(guarantee)}" if is_wide and guarantee is not None else ""))
    counts = [
        f"{findings[severity]}{severity[0].upper()}" for severity in SEVERITIES[:2] if findings[severity]
    ]
    counts += ["observing"] if row["mode"] == "observe" else []
    return [
        *cells,
        Span(" ".join(counts) or "see links", "warn") if counts or has_concern else "ok",
        row["source"],
        span(row["age_s"]),
        short(row["ingress"]["host_bps"]),
    ]


def _compact(bps: float | None) -> str:
    """Format a rate in at most four characters, so that eight of them leave room for the node's name."""
    if not bps:
        return short(bps)
    rounded = float(f"{bps:.3g}")
    return short(rounded) if len(short(rounded)) <= 4 else short(float(f"{bps:.2g}"))


def _add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("nodes", nargs="*", metavar="NODE", type=node_name, help="only these nodes")
    parser.add_argument("-l", "--selector", default="", help="only nodes with these labels")
    parser.add_argument(
        "--wait", action="store_true", help="wait until the agents and the controller are healthy"
    )
    parser.add_argument("--timeout", metavar="TIME", type=values.time_span, help="of --wait (default: 5m)")
    parser.add_argument(
        "--ask-all", action="store_true", help="ask every agent, also those with a current Lease"
    )


def _check(arguments: argparse.Namespace) -> str:
    if arguments.timeout and not arguments.wait:
        return "--timeout has an effect only with --wait; --request-timeout limits each request"
    return "give names or -l, but not both" if arguments.nodes and arguments.selector else ""


HANDLER = Handler(run=run, add_arguments=_add_arguments, check=_check)
