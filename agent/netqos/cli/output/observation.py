"""Format what enforcement would change on an observing node."""

from __future__ import annotations

import math
from collections.abc import Iterator

from netqos.cli.client import Json
from netqos.cli.output.decisions import short
from netqos.cli.output.format import count, span
from netqos.cli.output.screen import Screen, Span
from netqos.cli.output.summary import DIRECTION_NAMES, sustained_rate
from netqos.engine.usage.observation import FULL_FRACTION

MAX_PODS = 5
NEVER_FULL_NOTE = "a full link shows only under the right total; `kubectl netqos measure NODE` finds that"
THROTTLED_NOTE = "observing: nothing is enforced, and throttled means above the limit that the pod would get"


def show_observation(screen: Screen, observation: Json, directions: Json, *, node: str) -> None:
    """Print the backend that would run, how often the link was full, and the pods above their limits.

    `directions` has the totals and the highest sustained rates, as in the node's status.
    """
    screen.line()
    screen.prose(
        Span(f"if {node} enforced", "head"), f"  observed for {span(observation['observed_s'])}", hang=2
    )
    for label, text in _lines(observation, directions):
        screen.prose(f"  {label:<13}", text, hang=15)


def _lines(observation: Json, directions: Json) -> Iterator[tuple[str, Span | str]]:
    yield "backend", ", ".join(observation["backends"]) or Span("none can run here; see the findings", "bad")
    for key, link in observation["links"].items():
        parts = (
            _full_link(link, directions[key], observation["observed_s"]),
            sustained_rate(directions[key]),
            _at_baseline(link),
        )
        yield DIRECTION_NAMES[key], "; ".join(filter(None, parts))
    if any(
        not (link["full_s"] or _has_reached_total(directions[key]))
        for key, link in observation["links"].items()
    ):
        yield "", Span(NEVER_FULL_NOTE, "dim")
    pods = [_above_limit(entry["pod"], entry) for entry in observation["above_limit"]]
    namespaces = [
        _above_limit(f"namespace {entry['namespace']} in {entry['level']},", entry)
        for entry in observation["above_shared_limit"]
    ]
    for number, text in enumerate([*_first(namespaces), *_first(pods)] or ["no pod"]):
        yield "" if number else "above limit", text
    unmeasured = [
        f"the pods' {DIRECTION_NAMES[key]}, which a program delivers past their devices"
        for key, link in observation["links"].items()
        if not link["has_levels"]
    ]
    if observation["unmeasured_pods"] and observation["observed_s"]:
        unmeasured.append(f"{count(observation['unmeasured_pods'], 'pod')} without a device")
    if unmeasured:
        yield "not measured", "; ".join(unmeasured)


def _full_link(link: Json, direction: Json, observed_s: float) -> str:
    if link["full_s"] is None:
        return "the total is unknown"
    if not link["full_s"]:
        return "not full since the total was set" if _has_reached_total(direction) else "never full"
    shares = ", ".join(f"{level} {share:.0%}" for level, share in link["shares"].items())
    percent = math.ceil(1000 * link["full_s"] / observed_s) / 10
    full = f"full for {span(link['full_s'])} ({percent:g}% of the time)"
    return f"{full}, and then {shares}" if link["has_levels"] else full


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
