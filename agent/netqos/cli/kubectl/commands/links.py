"""The fullest links for `kubectl netqos status`: how often each was full, who filled it, and whether levels apply.

A Lease has only the share of the time, which is enough to choose the agents that are asked for the rest.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from netqos.cli.client import Json
from netqos.cli.output.format import count
from netqos.cli.output.screen import Span
from netqos.cli.output.summary import DIRECTION_NAMES, enforcers, full_time, was_full

MAX_SHOWN = 3


def from_agent(status: Json, findings: Sequence[Json]) -> dict[str, Json]:
    """Return a node's measured links by direction. An older agent has none."""
    return {
        DIRECTION_NAMES[key]: {
            **direction["recently_full"],
            "mode": status["mode"],
            "enforced_by": enforcers(direction["enforced_by"], findings),
            "not_enforced": direction["not_enforced"],
        }
        for key, direction in status["directions"].items()
        if direction.get("recently_full")
    }


def ranked(rows: Mapping[str, Json], details: Mapping[str, Json]) -> list[Json]:
    """List all measured links, the fullest first. An agent's response wins over its Lease."""
    links = [
        {"node": node, "direction": word, **link, "bypassed_pods": row["bypassed_pods"]}
        for node, row in rows.items()
        if row["source"]
        for word, link in (details[node]["links"] if node in details else _from_lease(row)).items()
    ]
    return sorted(links, key=lambda link: (-link["full_share"], link["node"]))


def fullest_nodes(rows: Mapping[str, Json]) -> set[str]:
    """Return the nodes whose links would be shown, going by their Leases."""
    return {link["node"] for link in ranked(rows, {})[:MAX_SHOWN] if was_full(link)}


def lines(links: Iterable[Json], *, is_detailed: bool) -> list[Span]:
    """Describe the links that were full. Unless `is_detailed`, only count those after the first few."""
    full = [link for link in links if was_full(link)]
    # Asked agents come first: a Lease, which has no window, says less, and its rounded share can outrank theirs.
    full.sort(key=lambda link: link["window_s"] is None)
    shown = full if is_detailed else full[:MAX_SHOWN]
    spans = [
        Span(
            f"{link['node']} {link['direction']}: {full_time(link)}; {_enforcement(link)}",
            "warn" if _is_unprotected(link) else "",
        )
        for link in shown
    ]
    if rest := full[len(shown) :]:
        unprotected = sum(map(_is_unprotected, rest))
        note = f", {unprotected} of them not enforced" if unprotected else ""
        spans.append(Span(f"-o wide adds {count(len(rest), 'full link')}{note}", "dim"))
    return spans


def _from_lease(row: Json) -> dict[str, Json]:
    unknown = dict.fromkeys(("window_s", "in_bursts", "enforced_by", "not_enforced"))
    return {
        word: {"full_share": row[word]["full_share"], "mode": row["mode"], "users": [], **unknown}
        for word in DIRECTION_NAMES.values()
        if row[word]["full_share"] is not None
    }


def _is_unprotected(link: Json) -> bool:
    return link["mode"] == "observe" or bool(link["not_enforced"] or link["bypassed_pods"])


def _enforcement(link: Json) -> str:
    if link["mode"] == "observe":
        return "only observed"
    if link["not_enforced"]:
        return f"levels not enforced: {link['not_enforced']}"
    state = (
        f"levels enforced by {', '.join(link['enforced_by'])}" if link["enforced_by"] else "set to enforce"
    )
    return (
        f"{state}, but bypassed by {count(link['bypassed_pods'], 'pod')}" if link["bypassed_pods"] else state
    )
