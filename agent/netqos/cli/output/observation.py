"""Format what enforcement would change on an observing node."""

from __future__ import annotations

import math
from collections.abc import Iterator

from netqos.cli.client import Json
from netqos.cli.output.decisions import short
from netqos.cli.output.format import count, span
from netqos.cli.output.screen import Screen, Span
from netqos.cli.output.summary import DIRECTION_NAMES, sustained_rate
from netqos.engine.usage.full_time import FULL_FRACTION

MAX_PODS = 5
NEVER_FULL_NOTE = "a link never looks full if its total is too high; `kubectl netqos measure NODE` checks it"
THROTTLED_NOTE = (
    "observing: nothing is enforced there, and throttled means above the limit that the pod would get"
)


def show_observations(
    screen: Screen, observations: Json, directions: Json, *, is_detailed: bool = True
) -> None:
    """Print the backend that would run, how often the link was full, and the pods above their limits.

    Both mappings are by node. `directions` has the totals and the highest sustained rates, as in a node's status.
    Nodes with the same lines share them.
    """
    blocks: dict[tuple[tuple[str, Span | str], ...], list[str]] = {}
    for node, observation in observations.items():
        blocks.setdefault(tuple(_lines(observation, directions[node], is_detailed=is_detailed)), []).append(
            node
        )
    for lines, nodes in blocks.items():
        observed = span(min(observations[node]["observed_s"] for node in nodes))
        screen.line()
        heading = Span(f"what enforcing would change on {', '.join(nodes)}", "head")
        screen.prose(heading, f", from {observed} of observing", hang=2)
        for label, text in lines:
            screen.prose(f"  {label:<13}", text, hang=15)
    if any(
        link["full_s"] == 0 and not _burst_share(link) and not _has_reached_total(directions[node][key])
        for node, observation in observations.items()
        for key, link in observation["links"].items()
    ):
        screen.prose("  ", Span(NEVER_FULL_NOTE, "dim"), hang=2)
    if observations and is_detailed:
        screen.prose("  ", Span(next(iter(observations.values()))["scope"], "dim"), hang=2)


def full_seconds(link: Json) -> float:
    """Return the time for which one direction was full, steadily or in bursts."""
    return max(link["full_s"] or 0.0, _burst_share(link) * (link["total_known_s"] or 0))


def has_results(observation: Json) -> bool:
    """Check whether an observation says more than that the totals are unknown."""
    return bool(
        not observation["backends"]
        or observation["above_limit"]
        or observation["above_shared_limit"]
        or any(link["full_s"] is not None or link["baseline_s"] for link in observation["links"].values())
    )


def _lines(observation: Json, directions: Json, *, is_detailed: bool) -> Iterator[tuple[str, Span | str]]:
    yield "backend", ", ".join(observation["backends"]) or Span("none can run here; see the findings", "bad")
    for key, link in observation["links"].items():
        parts = (
            _full_link(link, directions[key], observation["observed_s"]),
            sustained_rate(directions[key]) if is_detailed else "",
            _at_baseline(link),
        )
        yield DIRECTION_NAMES[key], "; ".join(filter(None, parts))
        if bursts := _bursts(link):
            yield "", f"in intervals of 20 ms: {bursts}"
    pods = [_above_limit(entry["pod"], entry) for entry in observation["above_limit"]]
    namespaces = [
        _above_limit(f"namespace {entry['namespace']} in {entry['level']},", entry)
        for entry in observation["above_shared_limit"]
    ]
    for number, text in enumerate(
        [*_first(namespaces), *_first(pods)] or (["no pod"] if is_detailed else [])
    ):
        yield "" if number else "above limit", text
    unmeasured = [
        f"the pods' {DIRECTION_NAMES[key]}, which a program delivers past their devices"
        for key, link in observation["links"].items()
        if not link["has_levels"]
    ]
    # Every node has pods on the host network, so they are not worth a line.
    others = observation["unmeasured_pods"] - observation["host_network_pods"]
    if observation["observed_s"] and others:
        unmeasured.append(f"{count(others, 'pod')} without a device")
    if unmeasured:
        yield "not measured", "; ".join(unmeasured)


def _full_link(link: Json, direction: Json, observed_s: float) -> str:
    if link["full_s"] is None:
        return "the total is unknown"
    if not link["full_s"]:
        never = "never at its total for a whole second" if _bursts(link) else "never at its total"
        return (
            "not full since the total was set"
            if _has_reached_total(direction) and not _burst_share(link)
            else never
        )
    shares = ", ".join(f"{level} {share:.0%}" for level, share in link["shares"].items())
    known_s = link["total_known_s"]
    percent = _percent(link["full_s"] / known_s)
    period = "the time" if known_s == observed_s else "the time with a total"
    full = f"full for {span(link['full_s'])} ({percent} of {period})"
    return f"{full}; the traffic in that time was {shares}" if any(link["shares"].values()) else full


def _bursts(link: Json) -> str:
    """Describe the short intervals, unless none was full."""
    bursts = link["bursts"]
    if bursts and bursts["not_measured"]:
        return f"not measured, because {bursts['not_measured']}"
    if not _burst_share(link):
        return ""
    full = f"full for {_percent(bursts['full_share'])} of the time"
    users = ", ".join(f"{user['name']} ({user['level']}) {user['share']:.0%}" for user in bursts["users"])
    return f"{full}, filled by {users}" if users else full


def _burst_share(link: Json) -> float:
    return (link["bursts"] and link["bursts"]["full_share"]) or 0


def _percent(share: float) -> str:
    """Round up, so that a link that was full never shows 0%."""
    return f"{min(100, math.ceil(round(1000 * share, 6)) / 10):g}%"


def _has_reached_total(direction: Json) -> bool:
    total_bps = direction["total_bps"]
    return bool(total_bps and (direction["sustained_bps"] or 0) >= FULL_FRACTION * total_bps)


def _at_baseline(link: Json) -> str:
    return "" if link["baseline_s"] is None else f"at the baseline for {span(link['baseline_s'])}"


def _first(texts: list[str]) -> list[str]:
    rest = f"and {len(texts) - MAX_PODS} more, which the JSON output lists"
    return texts if len(texts) <= MAX_PODS else [*texts[:MAX_PODS], rest]


def _above_limit(name: str, entry: Json) -> str:
    rates = f"up to {short(entry['peak_bps'])} against {short(entry['limit_bps'])}"
    return f"{name} {entry['direction']}: {rates}, for {span(entry['above_s'])}"
