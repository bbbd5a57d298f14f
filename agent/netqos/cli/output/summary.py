"""Format the parts of the node's status that several commands show."""

from __future__ import annotations

from collections.abc import Iterable

from netqos.cli.client import Json
from netqos.cli.output.format import count, rate, span
from netqos.cli.output.screen import Span
from netqos.model.protection import Protection, Reason
from netqos.status.presentation import full_text

ALL_UPLINKS = "*"
"""The `device` of a path in `/v1/status` whose total follows the baseline."""

DIRECTION_NAMES = {"tx": "egress", "rx": "ingress"}


def headline(status: Json) -> list[Span | str]:
    """Format the first line: node, version, readiness and counts."""
    ready = Span("ready", "good") if status["ready"] else Span("not ready", "bad")
    enabled = "on" if status["enabled"] else "off"
    pods = count(status["pods"], "pod")
    overrides = count(status["overrides"], "override")
    text = f", network QoS {enabled}, up {span(status['uptime_s'])}, {pods}, {overrides}"
    return [Span(status["node"], "head"), f"  netqos {status['version']}  ", ready, *_mode(status), text]


def _mode(status: Json) -> list[Span | str]:
    """Name the mode and its source, unless the agent enforces by `node.mode`."""
    source = status["mode_source"]
    if source == "unknown":
        return [", ", Span("waiting for its Node", "warn")]
    if status["mode"] == "observe":
        return [", ", Span(f"observing ({source})", "warn")]
    return [f", enforcing ({source})"] if source in {"label", "pool", "kept"} else []


def observes_levels(status: Json, direction_key: str) -> bool:
    """Return whether the agent observes, and can measure the levels in this direction."""
    return bool(status["observation"] and status["observation"]["links"][direction_key]["has_levels"])


def sustained_rate(direction: Json) -> str:
    """Describe a direction's highest sustained rate; empty if the agent has none."""
    if direction["sustained_bps"] is None:
        return ""
    time = f", for {span(direction['sustained_s'])}" if direction["sustained_bps"] else ""
    return f"highest sustained rate {rate(direction['sustained_bps'])}{time}"


def was_full(full: Json | None) -> bool:
    """Check that a direction's `recently_full` rounds to at least 1%, as it must to appear in a Lease."""
    return bool(full and round(100 * full["full_share"]))


def full_time(full: Json) -> str:
    """Describe a direction's `recently_full`: `full 92% of the last 5 min, filled by jobs (L2)`."""
    users = [(user["name"], user["level"], user["share"]) for user in full["users"]]
    return full_text.full_time(full["full_share"], full["window_s"], in_bursts=full["in_bursts"], users=users)


def is_concern(protection: Json | None) -> bool:
    """Check whether a direction's `protection` suggests that services suffered."""
    if protection is None:
        return False
    known = [reason for reason in Reason if reason.value == protection["reason"]]
    fine = {Protection.NOT_FULL.value, Protection.PRIORITY.value}
    return known[0].is_concern if known else protection["state"] not in fine


def level_rate_bps(level: Json, *, is_observed: bool) -> int | None:
    """Return a level's mean rate, or None if neither the control loop nor an observing agent measures it."""
    rate_bps: int | None = level["mean_rate_bps"]
    return rate_bps if is_observed or level["current_ceiling_bps"] is not None else None


def bottleneck_summary(path: Json) -> Span:
    """Summarise a bottleneck that is below the device's configured total."""
    device = "all uplinks" if path["device"] == ALL_UPLINKS else path["device"]
    verb = "estimated bottleneck" if path["limit_bps"] is None else "total lowered to"
    return Span(f"{device}: {verb} {rate(path['proposed_bps'])} of {rate(path['configured_bps'])}", "warn")


def room(direction: Json) -> list[Span | str]:
    """Format the capacity left for pods, if it is less than the total."""
    room_bps = direction["room_bps"]
    total_bps = direction["total_bps"]
    if room_bps is None or room_bps == total_bps:
        return []
    return [Span(f", of which {rate(room_bps)} for the pods now", "warn")]


def sharing(direction: Json) -> list[Span | str]:
    """Say that the levels are shared by namespace, if they are. An agent of 0.10.0 does not report that."""
    return ["  shared by namespace"] if direction.get("share_by") == "namespace" else []


def enforcers(names: Iterable[str], findings: Iterable[Json]) -> list[str]:
    """Name the enforcing backends, and mark each that cannot verify the effect of what it writes."""
    codes = {finding["code"] for finding in findings}
    return [f"{name} (not verified)" if f"{name}-not-verified" in codes else name for name in names]


def author(override: Json) -> str:
    """Name the author of an override: `alice (self-reported)`, or `uid 0` if no user was given."""
    user = override["self_reported_user"]
    return f"{user} (self-reported)" if user else f"uid {override['author_uid']}"


def full_name(pod: Json) -> str:
    """Return `namespace/name`, or a workload's bare name."""
    return f"{pod['namespace']}/{pod['name']}" if pod["namespace"] else str(pod["name"])
