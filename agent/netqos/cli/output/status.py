"""The text of `netqosctl status`."""

from __future__ import annotations

from collections.abc import Iterator

from netqos.cli.client import Json
from netqos.cli.output.decisions import short
from netqos.cli.output.delay import delays_of, figure_lines, state_line
from netqos.cli.output.evidence import verdict_counts
from netqos.cli.output.findings import joined, show_findings, without_reasons
from netqos.cli.output.format import count, milliseconds, rate, span
from netqos.cli.output.observation import show_observations
from netqos.cli.output.screen import Column, Screen, Span
from netqos.cli.output.summary import (
    ALL_UPLINKS,
    DIRECTION_NAMES,
    bottleneck_summary,
    enforcers,
    full_time,
    headline,
    is_concern,
    level_rate_bps,
    observes_levels,
    room,
    sharing,
    sustained_rate,
    was_full,
)
from netqos.cli.output.windows import show_node_windows
from netqos.model.evidence import TrafficVerdict
from netqos.model.protection import Reason
from netqos.status.findings.repeats import merge_subjects

STATE_STYLE = {
    "ok": "good",
    "fresh": "good",
    "failing": "bad",
    "backing-off": "bad",
    "degraded": "warn",
    "stale": "warn",
    "waiting": "warn",
}
LEVELS = (
    Column(head="level"),
    Column(head="guarantee", right=True),
    Column(head="ceiling", right=True),
    Column(head="now", right=True),
    Column(head="RATE (1s MEAN)", right=True),
    Column(head="queue"),
    Column(head="pods", right=True),
    Column(head="enforced"),
)


def show(screen: Screen, status: Json) -> None:
    """Print the status as text."""
    screen.prose(*headline(status), hang=2)
    findings = [finding for backend in status["backends"].values() for finding in backend["findings"]]
    no_guarantees = [finding for finding in findings if finding["code"] == "not-enforced-guarantees"]
    _show_protection(screen, status["directions"], no_guarantees)
    _show_delays(screen, delays_of(status))
    for line in notes(status):
        screen.prose(*line, hang=10)
    ceiling_only = {finding["subject"] for finding in no_guarantees}
    for direction_key, direction in status["directions"].items():
        screen.line()
        shown = direction | {"enforced_by": enforcers(direction["enforced_by"], findings)}
        show_direction(
            screen,
            direction_key,
            shown,
            has_ceilings=direction_key in ceiling_only,
            is_observed=observes_levels(status, direction_key),
        )
        _show_past_load(screen, direction, is_observing=bool(status["observation"]))
        for path in status["paths"]:
            if path["direction"] == direction_key:
                show_path(screen, path)
        if direction_key == "rx":
            _show_downloads(screen, status["host_downloads"], direction, has_ceilings="rx" in ceiling_only)
            show_node_windows(screen, status["receive_windows"])
    if observation := status["observation"]:
        show_observations(screen, {status["node"]: observation}, {status["node"]: status["directions"]})
    screen.line()
    sources = list(_sources(status["sources"]))
    screen.prose("sources   ", *joined(sources or ["none"]), hang=10)
    backend_states = [_backend(name, backend) for name, backend in status["backends"].items()]
    screen.prose("backends  ", *joined(backend_states or ["none"]), hang=10)
    if status["backend_reason"]:
        screen.prose("auto      ", status["backend_reason"], hang=10)
    if counts := verdict_counts(status["evidence"]):
        screen.prose("pods      ", *joined(counts), hang=10)
    if delay_state := state_line(delays_of(status)):
        screen.prose("delay     ", delay_state, hang=10)
    screen.prose("loop      ", "off" if observation else _loop(status["loop"]), hang=10)
    show_findings(screen, [*status["findings"], *findings])


def _show_protection(screen: Screen, directions: Json, findings: list[Json]) -> None:
    """Print whether the services were protected in each direction, without repeating these findings."""
    for key, direction in directions.items():
        if (protection := direction["protection"]) and protection["reason"] != Reason.NOT_MEASURED.value:
            text = without_reasons(protection["message"], (finding["message"] for finding in findings))
            message = Span(text, "warn" if is_concern(protection) else "")
            screen.prose(f"{DIRECTION_NAMES[key]:<10}", message, hang=10)
            if protection["hint"]:
                screen.prose(" " * 10, Span(f"-> {protection['hint']}", "dim"), hang=13)


def _show_delays(screen: Screen, delays: dict[str, Json]) -> None:
    for index, figures in enumerate(figure_lines(delays)):
        screen.prose(f"{'' if index else 'delay':<10}", figures, hang=10)


def notes(status: Json) -> Iterator[list[Span | str]]:
    """Yield lines for the sources that readiness waits for, and for rejected pod inputs."""
    for detail, names in merge_subjects(status["waited_for"].items()).items():
        yield ["awaiting  ", Span(names, "warn"), f": {detail}"]
    rejected = status["rejected"]
    if rejected["inputs"]:
        text = f"{count(rejected['inputs'], 'input')} of {count(rejected['pods'], 'pod')}"
        yield ["rejected  ", Span(text, "warn"), ": see `netqosctl pods`, `netqosctl explain POD`"]


def show_direction(
    screen: Screen,
    direction_key: str,
    direction: Json,
    *,
    has_ceilings: bool = False,
    is_observed: bool = False,
) -> None:
    """Print one direction's total and its levels. With `has_ceilings`, ceilings hold even if guarantees do not."""
    contention = [Span(", contention", "warn")] if direction["contention"] else []
    devices = " on " + ", ".join(direction["devices"]) if direction["devices"] else ""
    total = f"total {rate(direction['total_bps'])} ({direction['total_source']}){devices}"
    if baseline_bps := direction["baseline_bps"]:
        total += f", baseline {rate(baseline_bps)}"
    screen.prose(
        Span(DIRECTION_NAMES[direction_key], "head"),
        f"  {total}",
        *room(direction),
        *sharing(direction),
        *contention,
        hang=2,
    )
    if direction["not_enforced"] and has_ceilings:
        screen.prose("  ", Span("partly enforced", "warn"), ": the findings below say why", hang=4)
    elif direction["not_enforced"]:
        screen.prose("  ", Span("not enforced", "warn"), f": {direction['not_enforced']}", hang=4)
    by = ", ".join(direction["enforced_by"])
    rows = [
        _level(name, level, by, "ceiling only" if has_ceilings else "no", is_observed=is_observed)
        for name, level in direction["levels"].items()
    ]
    screen.table(LEVELS, rows, indent=2)
    throttled = [
        level for level in direction["levels"].values() if _is_throttled(level, direction["room_bps"] or 0)
    ]
    if direction["contention"] or throttled:
        text = [
            direction_or_level["summary"] or direction_or_level["why"]
            for direction_or_level in (direction, *throttled)
        ]
        screen.prose("  ", Span("; ".join(text), "dim"), hang=2)


def _show_past_load(screen: Screen, direction: Json, *, is_observing: bool) -> None:
    """Print how often the link was full and its highest rate, unless the protection or an observation has them."""
    protection = direction["protection"]
    if was_full(direction["recently_full"]) and not (protection and protection["message"].startswith("full")):
        screen.prose("  ", full_time(direction["recently_full"]), hang=4)
    if not is_observing and direction["sustained_bps"]:
        screen.prose("  ", sustained_rate(direction), hang=4)


def _is_throttled(level: Json, room_bps: int) -> bool:
    """Check whether the level's current ceiling is below both its configured ceiling and the available capacity."""
    ceiling_bps = level["current_ceiling_bps"]
    return ceiling_bps is not None and ceiling_bps < min(level["ceiling_bps"] or 0, room_bps)


def show_path(screen: Screen, path: Json) -> None:
    """Print a device's estimated bottleneck bandwidth, if any, with the reason for the last adjustment."""
    if path["proposed_bps"] is None:
        return
    auto = ", auto" if path["follows"] and path["device"] != ALL_UPLINKS else ""
    last = f": {path['steps'][-1]['reason_text']}" if path["steps"] else ""
    screen.prose("  ", bottleneck_summary(path), f"{auto}{last}", hang=4)


def _show_downloads(screen: Screen, downloads: Json | None, ingress: Json, *, has_ceilings: bool) -> None:
    """Print the level of the host's downloads. That they are off matters only beside enforced levels."""
    if downloads is None or not (downloads["level"] or downloads["ports"] or ingress["enforced_by"]):
        return
    is_bypassed = downloads["evidence"] == TrafficVerdict.BYPASSED.value
    if downloads["enforced_by"]:
        by = f"by {', '.join(downloads['enforced_by'])}"
        ports = (
            f", only from the ports {', '.join(map(str, downloads['ports']))}" if downloads["ports"] else ""
        )
        if downloads["evidence"] == TrafficVerdict.NO_TRAFFIC.value:
            state: list[Span | str] = [
                f"set to {downloads['level']}, {by}{ports}; no download has verified that yet"
            ]
        else:
            state = [f"in {downloads['level']}, ", Span(by, "good"), ports]
        screen.prose("  host downloads ", *state, hang=4)
    elif has_ceilings and downloads["not_enforced"] == ingress["not_enforced"] and not is_bypassed:
        screen.prose(f"  host downloads in {downloads['level']}, ", Span("ceiling only", "warn"), hang=4)
    else:
        verdict = Span("not shaped", "warn" if downloads["level"] and not downloads["ports"] else "dim")
        screen.prose("  host downloads ", verdict, f": {downloads['not_enforced']}", hang=4)


def _level(name: str, level: Json, by: str, otherwise: str, *, is_observed: bool) -> list[Span | str]:
    enforced = Span(f"by {by}", "good") if level["enforced"] else Span(otherwise, "warn")
    return [
        name,
        short(level["guarantee_bps"]),
        short(level["ceiling_bps"]),
        short(level["current_ceiling_bps"]),
        short(level_rate_bps(level, is_observed=is_observed)),
        Span("yes", "warn") if level["mean_backlogged"] else "",
        str(level["pods"]),
        enforced,
    ]


def _sources(sources: Json) -> Iterator[Span]:
    """Format each source. An error that several sources share is printed for the first."""
    first_with: dict[str, str] = {}
    for name, source in sources.items():
        is_aged = source["state"] != "fresh" and source["age_s"] is not None
        text = f"{name} {source['state']}" + (f" {span(source['age_s'])}" if is_aged else "")
        if detail := source["detail"]:
            first = first_with.setdefault(detail, name)
            text += f" ({detail})" if first == name else f" (as {first})"
        yield Span(text, STATE_STYLE.get(source["state"], ""))


def _backend(name: str, backend: Json) -> Span:
    modes = backend["modes"]
    directions = [f"{DIRECTION_NAMES[key]} {modes.get(key, '')}".rstrip() for key in backend["enforces"]]
    shapes = f" ({', '.join(directions)})" if directions else ""
    pending = sum(backend["pending"].values())
    waiting = f" with {count(pending, 'change')} pending" if pending else ""
    return Span(f"{name} {backend['state']}{shapes}{waiting}", STATE_STYLE.get(backend["state"], "dim"))


def _loop(loop: Json) -> str:
    if not loop["ticks"]:
        return "not running yet"
    late = f"late p99 {milliseconds(loop['late_p99_s'])}, at most {milliseconds(loop['late_max_s'])}"
    return f"{count(loop['ticks'], 'tick')}, {count(loop['writes'], 'write')}, {late}"
