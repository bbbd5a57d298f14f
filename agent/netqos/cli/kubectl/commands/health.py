"""The cluster's health for `kubectl netqos status`: findings by code, the controller, and what `--wait` waits for."""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence

from netqos.cli.client import Json, NotFound, Problem
from netqos.cli.kubectl.access.client import Forbidden, Kubectl, is_ready
from netqos.cli.kubectl.access.daemon_set import is_observed
from netqos.cli.kubectl.commands import links, overrides, pools
from netqos.cli.kubectl.commands.version import describe, versions_of
from netqos.cli.output.delay import figure_lines, state_line
from netqos.cli.output.findings import SEVERITY_STYLE, text_order
from netqos.cli.output.format import count, cut_middle, rate
from netqos.cli.output.observation import full_seconds, has_results, show_observations
from netqos.cli.output.screen import Screen, Span
from netqos.cli.output.summary import DIRECTION_NAMES, sustained_rate
from netqos.cluster.model.documents import count as number
from netqos.cluster.model.documents import dig, parse_time, text
from netqos.cluster.model.keys import NAME
from netqos.cluster.model.resources import DEPLOYMENTS, LEASES
from netqos.koordinator.load import SEVERITIES
from netqos.status.findings.repeats import merge_subjects

MAX_NAMED = 3
MAX_NAME_COLUMNS = 63
CLOCK_SKEW_S = 30
OK = "ok"
NOT_INSTALLED = "not installed"
UNKNOWN = "unknown"
UNHEALTHY = "unhealthy"
SUGGESTIONS = frozenset(
    {
        "level-crowded",
        "host-downloads-unshaped",
        "total-lowered",
        "baseline-not-used",
        "configuration-ignored",
    }
)
"""The info findings that call for a change. The others are background, which only the detailed output lists."""

_POD_NAMESPACES = "backendOptions.ebpf.podNamespaces"
"""Beside an eBPF CNI, no ingress is shaped without this setting. So a hint that names it gets the whole command."""


def findings_of(status: Json) -> list[Json]:
    """Return the findings of a node and its backends."""
    return [
        *status["findings"],
        *(finding for backend in status["backends"].values() for finding in backend["findings"]),
    ]


def by_code(findings: Mapping[str, Sequence[Json]]) -> list[Json]:
    """Group the nodes' findings, the most severe and widespread first.

    Each group has the first text that is known, and under `directions` the first one about each direction.
    """
    groups: dict[tuple[str, str], Json] = {}
    for node in sorted(findings):
        for finding in findings[node]:
            sample = {key: finding[key] for key in ("code", "severity", "subject", "message", "hint")}
            group = groups.setdefault(
                (finding["code"], finding["severity"]), {**sample, "nodes": [], "directions": {}}
            )
            if not group["message"]:
                group.update(sample)
            if direction := DIRECTION_NAMES.get(finding["subject"]):
                group["directions"].setdefault(direction, sample)
            if node not in group["nodes"][-1:]:
                group["nodes"].append(node)
    return sorted(
        groups.values(),
        key=lambda finding_group: (
            SEVERITIES.index(finding_group["severity"]),
            -len(finding_group["nodes"]),
            finding_group["code"],
        ),
    )


def read_controller(kubectl: Kubectl) -> Json:
    """Describe the controller from its Deployment and its Lease. Outside the cluster it has only the Lease."""
    try:
        deployment, lease = (
            _find(kubectl, kind.path(NAME, kubectl.agent_namespace)) for kind in (DEPLOYMENTS, LEASES)
        )
    except Forbidden:
        return {"state": UNKNOWN, "detail": "you may not read its Deployment and Lease"}
    except Problem as problem:
        return {"state": UNKNOWN, "detail": problem.message}
    renewed_s = parse_time(dig(lease, "spec", "renewTime")) or 0
    is_current = time.time() < renewed_s + (number(lease, "spec", "leaseDurationSeconds") or 0) + CLOCK_SKEW_S
    leader = text(lease, "spec", "holderIdentity") if is_current else ""
    if not deployment:
        return (
            {"state": OK, "detail": f"leader {leader}"} if leader else {"state": NOT_INSTALLED, "detail": ""}
        )
    desired = number(deployment, "spec", "replicas") or 0
    ready, updated = (number(deployment, "status", key) or 0 for key in ("readyReplicas", "updatedReplicas"))
    parts = [f"{ready} of {count(desired, 'replica')} ready", f"leader {leader}" if leader else "no leader"]
    is_rolled_out = updated == desired == (number(deployment, "status", "replicas") or 0) and is_observed(
        deployment
    )
    parts += [] if is_rolled_out else ["rolling out"]
    parts += [f"version {version}" for version in versions_of([dig(deployment, "spec", "template")])]
    return {
        "state": OK if leader and is_rolled_out and ready >= desired else UNHEALTHY,
        "detail": ", ".join(parts),
    }


def problems(answer: Json, agents: Mapping[str, Json], asked: Mapping[str, Json]) -> Iterator[str]:
    """Yield each reason why the cluster is not healthy. Warnings, and QoS that is switched off, are none."""
    with_errors = {
        node for finding in answer["findings"] if finding["severity"] == "error" for node in finding["nodes"]
    }
    reasons: dict[str, list[str]] = {"no reply from": [], "the agent is not ready on": [], "errors on": []}
    for row in answer["nodes"]:
        node = row["node"]
        if not row["source"]:
            reasons["no reply from"].append(node)
        elif (node in agents and not is_ready(agents[node])) or (node in asked and not asked[node]["ready"]):
            reasons["the agent is not ready on"].append(node)
        elif node in with_errors or (node not in asked and row["findings"]["error"]):
            reasons["errors on"].append(node)
    yield from (f"{reason} {_nodes(nodes)}" for reason, nodes in reasons.items() if nodes)
    if rollout := answer["rollout"]:
        state = "the agents' rollout is stalled" if rollout["reason"] else "the agents are rolling out"
        yield f"{state}: {rollout['updated']} of {rollout['desired']} are up to date"
        if rollout["not_ready"]:
            yield f"the kubelet is not ready on {_nodes(rollout['not_ready'])}"
    if answer["controller"]["state"] == UNHEALTHY:
        yield "the controller is unhealthy"


def listed_counts(answer: Json) -> dict[str, Counter[str]]:
    """Count each node's entries in the list of findings by severity. A Lease without codes has only counts."""
    listed: dict[str, Counter[str]] = defaultdict(Counter)
    for finding in answer["findings"]:
        for node in finding["nodes"]:
            listed[node][finding["severity"]] += 1
    return {row["node"]: listed[row["node"]] or Counter(row.get("findings")) for row in answer["nodes"]}


def show_headline(screen: Screen, answer: Json, *, is_detailed: bool) -> None:
    """Print the links and the problems, and count what fails no `--wait`, such as a bypass that a tenant can cause."""
    _show_links(screen, answer, is_detailed=is_detailed)
    parts = list(answer["problems"])
    if without_agent := sorted(node for group in answer["without_agent"] for node in group["nodes"]):
        parts.append(f"no agent on {_nodes(without_agent)}")
    if warned := {
        node: counts["warning"] for node, counts in listed_counts(answer).items() if counts["warning"]
    }:
        parts.append(f"{count(sum(warned.values()), 'warning')} on {_nodes(list(warned))}")
    if bypassed := {row["node"]: row["bypassed_pods"] for row in answer["nodes"] if row.get("bypassed_pods")}:
        parts.append(f"{count(sum(bypassed.values()), 'pod')} bypassed on {_nodes(list(bypassed))}")
    parts += (
        f"{overrides.NAMES[group['by']]} overrides the pool on {_nodes(group['nodes'])}"
        for group in (answer["pools"]["overrides"] if answer["pools"] else ())
    )
    suggestions = sum(finding["severity"] == "info" for finding in filter(_needs_action, answer["findings"]))
    below = f"; {count(suggestions, 'suggestion')} below" if suggestions else ""
    fine = "the agents work, but see the links above" if links.nodes_of_concern(answer["links"]) else "ok"
    screen.prose(Span(f"{'health':<12}", "head"), "; ".join(parts) or fine, below, hang=12)
    screen.line()


def _show_links(screen: Screen, answer: Json, *, is_detailed: bool) -> None:
    samples = (
        sample for finding in answer["findings"] for sample in (finding, *finding["directions"].values())
    )
    said_below = [sample["message"] for sample in samples if sample["severity"] != "info"]
    lines = [*links.lines(answer["links"], said_below, is_detailed=is_detailed), *_not_full(answer)]
    for index, line in enumerate(lines):
        indent = 15 if line.text.startswith("->") else 12
        screen.prose(Span(f"{'' if index else 'links':<12}", "head"), line, hang=indent)
    _show_delays(screen, answer, is_detailed=is_detailed)
    _show_missing_totals(screen, answer)


def _show_delays(screen: Screen, answer: Json, *, is_detailed: bool) -> None:
    """Print the delays of the nodes that were asked, the slowest first."""
    delays = answer["delays"]
    nodes = sorted(delays, key=lambda node: (-sum(delay["slow_s"] for delay in delays[node].values()), node))
    lines = [Span(f"{node} {line.text}", line.style) for node in nodes for line in figure_lines(delays[node])]
    for index, line in enumerate(lines if is_detailed else lines[:MAX_NAMED]):
        screen.prose(Span(f"{'' if index else 'delay':<12}", "head"), line, hang=12)


def _show_delay_states(screen: Screen, answer: Json, *, is_detailed: bool) -> None:
    """Say where the delay is not measured, and why. Unless `is_detailed`, give only the most common reason."""
    states: dict[str, list[str]] = defaultdict(list)
    for node, delays in sorted(answer["delays"].items()):
        is_unmeasured = any(delay["not_measured"] for delay in delays.values())
        if (state := state_line(delays)) and (is_detailed or is_unmeasured):
            states[state].append(node)
    ranked = sorted(states, key=lambda state: -len(states[state]))
    for state in ranked if is_detailed else ranked[:1]:
        screen.prose(Span(f"{'delay':<12}", "head"), f"{_nodes(states[state])}: {state}", hang=12)


def _show_missing_totals(screen: Screen, answer: Json) -> None:
    """Group the nodes that lack a total. Name the direction if the other one has a total."""
    missing = links.directions_without_total(answer["nodes"])
    groups: dict[str, list[str]] = defaultdict(list)
    for node in sorted({*_without_total(answer), *missing}):
        directions = missing.get(node, [])
        groups[f" for {directions[0]}" if len(directions) == 1 else ""].append(node)
    command = pools.measure_command(answer["pools"]) or "kubectl netqos measure NODE"
    for scope, nodes in sorted(groups.items()):
        advice = f"services get no priority{scope} until you set one; run `{command}`"
        screen.prose(Span(f"{'no total':<12}", "head"), f"{_nodes(nodes)}: {advice}", hang=12)


def _not_full(answer: Json) -> list[Span]:
    """Group the links that were not full by what is known of them, and by their directions."""
    directions: dict[tuple[str, str], list[str]] = defaultdict(list)
    for link in answer["links"]:
        if not links.is_listed(link):
            text = links.not_full_text(link)
            directions[link["node"], text].append(link["direction"])
    groups: dict[tuple[str, str], list[str]] = defaultdict(list)
    for (node, text), names in sorted(directions.items()):
        groups[names[0] if len(names) == 1 else "both directions", text].append(node)
    return [
        Span(f"{subject} of {_nodes(nodes)}: {text}", "") for (subject, text), nodes in sorted(groups.items())
    ]


def _without_total(answer: Json) -> list[str]:
    """Return the observing nodes that lack a total. On an enforcing node, the finding is an error."""
    return [
        node
        for finding in answer["findings"]
        if (finding["code"], finding["severity"]) == ("total-unknown", "info")
        for node in finding["nodes"]
    ]


def show(screen: Screen, answer: Json, *, is_detailed: bool, has_all_nodes: bool = True) -> None:
    """Print the summary and the findings. Unless `is_detailed`, leave out what calls for no action."""
    controller = answer["controller"]
    observing = [row["node"] for row in answer["nodes"] if row.get("mode") == "observe"]
    lines = {
        "agents": describe(answer["versions"]) if answer["versions"] else "",
        "observing": _nodes(observing) if observing else "",
        "headroom": _headroom(answer["nodes"]),
        "QoS off": _nodes(answer["qos_off"]) if answer["qos_off"] else "",
        "controller": ": ".join(filter(None, (controller["state"], controller["detail"]))),
    }
    if controller["state"] == NOT_INSTALLED and not is_detailed:
        del lines["controller"]
    screen.line()
    for label, line in lines.items():
        if line:
            screen.prose(Span(f"{label:<12}", "head"), line, hang=12)
    pools.show(screen, answer["pools"], has_all_nodes=has_all_nodes)
    _show_delay_states(screen, answer, is_detailed=is_detailed)
    _show_rollout(screen, answer)
    if is_detailed:
        _show_totals(screen, answer)
        _show_sustained(screen, answer)
    _show_observations(screen, answer, set(observing), is_detailed=is_detailed)
    _show_findings(screen, answer, is_detailed=is_detailed)


def _show_rollout(screen: Screen, answer: Json) -> None:
    """Print why nodes have no agent and why the rollout is stalled, each cause once."""

    def show_cause(label: str, subject: str, cause: Json) -> None:
        screen.prose(Span(f"{label:<12}", "head"), subject, cause["reason"], hang=12)
        screen.prose(" " * 12, Span(f"-> {cause['hint']}", "dim"), hang=15)

    for group in answer["without_agent"]:
        show_cause("no agent", f"{_nodes(group['nodes'])}: ", group)
    shown = {group["reason"] for group in answer["without_agent"]}
    rollout = answer["rollout"]
    if rollout and rollout["reason"] and rollout["reason"] not in shown:
        subject = f"{_nodes(rollout['not_ready'])} not ready: " if rollout["not_ready"] else ""
        show_cause("rollout", subject, rollout)


def _needs_action(finding: Json) -> bool:
    return finding["severity"] != "info" or finding["code"] in SUGGESTIONS


def _show_findings(screen: Screen, answer: Json, *, is_detailed: bool) -> None:
    shown = [finding for finding in answer["findings"] if is_detailed or _needs_action(finding)]
    for finding in sorted(shown, key=text_order):
        screen.line()
        severity = Span(finding["severity"], SEVERITY_STYLE[finding["severity"]])
        screen.prose(severity, " ", Span(finding["code"], "head"), f" on {_nodes(finding['nodes'])}", hang=4)
        samples = [sample for sample in (finding, *finding["directions"].values()) if sample["message"]]
        for message, subjects in merge_subjects(
            (sample["subject"], sample["message"]) for sample in samples
        ).items():
            screen.prose(f"  {subjects}: {message}", hang=4)
        for hint in dict.fromkeys(sample["hint"] for sample in samples if sample["hint"]):
            screen.prose("  ", Span(f"-> {hint}", "dim"), hang=5)
            if _POD_NAMESPACES in hint and answer["helm_release"]:
                _show_pod_namespaces_command(screen, **answer["helm_release"])
    for reason, nodes in answer["details_missing"].items():
        screen.line()
        screen.prose(Span(f"no details from {_nodes(nodes)}: {reason}", "warn"), hang=2)
        if hint := answer["hints"].get(nodes[0]):
            screen.prose("  ", Span(f"-> {hint}", "dim"), hang=5)
    if hidden := len(answer["findings"]) - len(shown):
        screen.line()
        screen.prose(Span(f"-o wide adds {count(hidden, 'info finding')}", "dim"))


def _show_pod_namespaces_command(screen: Screen, name: str, namespace: str) -> None:
    screen.prose(
        "     ",
        Span(
            "once the node runs ebpf, this command sets it. Name your chart and its installed version:", "dim"
        ),
        hang=5,
    )
    arguments = f"--version VERSION --reuse-values --set config.{_POD_NAMESPACES}=/run/netns"
    screen.command(f"helm upgrade {name} CHART -n {namespace} {arguments}", indent=5)


def _headroom(rows: Sequence[Json]) -> str:
    taken = {row["node"]: bps for row in rows if row["source"] and (bps := row["ingress"]["headroom_bps"])}
    if not taken:
        return ""
    amount = rate(max(taken.values()))
    nodes = _nodes(list(taken))
    return f"up to {amount} of ingress stays unused on {nodes}, to keep other pods fast"


def _show_totals(screen: Screen, answer: Json) -> None:
    """Print the known totals of the nodes that were asked, each with its source."""
    for node, totals in answer["totals"].items():
        known = ", ".join(
            f"{direction} {rate(total['total_bps'])} ({total['total_source']})"
            for direction, total in totals.items()
            if total["total_bps"]
        )
        if known:
            screen.prose(Span(f"{'totals':<12}", "head"), f"{node}: {known}", hang=12)


def _show_sustained(screen: Screen, answer: Json) -> None:
    """Print the highest sustained rates of the first few enforcing nodes that were asked."""
    for node in sorted(answer["sustained"].keys() - answer["observations"].keys())[:MAX_NAMED]:
        for key, direction in answer["sustained"][node].items():
            if direction["sustained_bps"]:
                text = f"{node} {DIRECTION_NAMES[key]}: {sustained_rate(direction)}"
                screen.prose(Span(f"{'link':<12}", "head"), text, hang=12)


def _show_observations(screen: Screen, answer: Json, observing: set[str], *, is_detailed: bool) -> None:
    """Print what enforcement would change, for the nodes on which it would change most."""
    summed_up = set() if is_detailed else set(_without_total(answer))
    observations = {
        node: observation
        for node, observation in answer["observations"].items()
        if node not in summed_up or has_results(observation)
    }

    def impact(node: str) -> tuple[bool, int, float, str]:
        observation = observations[node]
        full_s = sum(map(full_seconds, observation["links"].values()))
        above = len(observation["above_limit"]) + len(observation["above_shared_limit"])
        return bool(observation["backends"]), -above, -full_s, node

    shown = {node: observations[node] for node in sorted(observations, key=impact)[:MAX_NAMED]}
    show_observations(screen, shown, answer["sustained"], is_detailed=is_detailed)
    if shown and (observing - summed_up).union(observations) - shown.keys():
        screen.prose("  ", Span("to see another observing node, name it", "dim"), hang=2)


def _nodes(names: Sequence[str]) -> str:
    more = ", ..." if len(names) > MAX_NAMED else ""
    named = ", ".join(cut_middle(name, MAX_NAME_COLUMNS, "...") for name in names[:MAX_NAMED])
    return f"{count(len(names), 'node')} ({named}{more})"


def _find(kubectl: Kubectl, path: str) -> Json:
    try:
        return kubectl.get(path)
    except NotFound:
        return {}
