"""Say in one sentence what holds a pod back now, who uses that bandwidth, and what to change. No I/O."""

from __future__ import annotations

from typing import assert_never

from netqos.engine.usage.crowding import busiest
from netqos.engine.usage.record import Cause
from netqos.model.composed import PodView
from netqos.model.desired import NOTHING
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.levels import Direction, Level
from netqos.model.quantities import format_bandwidth, rounded
from netqos.status.view import AgentView


def describe(view: AgentView, pod: PodView) -> str:
    """Return a sentence for each direction in which a pod is held, or one that says that it is not."""
    usage = view.usage
    measured = [direction for direction in Direction if (pod.uid, direction) in usage.since_s]
    if not measured:
        return "Its traffic is not measured, so netqos cannot tell what holds it back."
    held = {direction: cause for direction in measured if (cause := usage.cause((pod.uid, direction)))}
    if held:
        return " ".join(_sentence(view, pod, direction, cause) for direction, cause in held.items())
    if view.observation:
        return "netqos only observes, and no limit would hold it back now."
    return "No limit or level holds it back now."


def _sentence(view: AgentView, pod: PodView, direction: Direction, cause: Cause) -> str:
    use = view.usage.latest.uses[direction].get(pod.uid)
    verb = "would be" if view.observation else "is"
    start = f"Its {direction.pod_word} of {_rate(use.rate_bps if use else 0)} {verb} held back by"
    match cause:
        case Cause.LIMIT:
            limit = pod.limits[direction]
            burst = "" if use and use.is_bulk else ", or give it a burst"
            return f"{start} its own limit of {_rate(limit.bps or 0)}: raise that ({limit.source}){burst}."
        case Cause.PACKET_RATE:
            rate = pod.packet_rates[direction]
            return f"{start} its packet rate of {rate.value or 0} a second: raise that ({rate.source})."
        case Cause.SHARED_LIMIT:
            return f"{start} {_shared_limit(view, pod, direction)}: raise sharedLimits in policy.namespaces."
        case Cause.LEVEL:
            return f"{start} its level {pod.level.name}, {_level(view, pod, direction)}."
        case _:
            assert_never(cause)


def _shared_limit(view: AgentView, pod: PodView, direction: Direction) -> str:
    uses, pods = view.usage.latest.uses[direction], view.composition.pods if view.composition else ()
    others_bps = sum(
        uses[other.uid].rate_bps
        for other in pods
        if other.shared_limit == pod.shared_limit and other.uid != pod.uid and other.uid in uses
    )
    others = f", of which its other pods use {_rate(others_bps)}" if others_bps else ""
    return f"the shared limit of {_rate(pod.shared_bps(direction) or 0)} for {pod.namespace}{others}"


def _level(view: AgentView, pod: PodView, direction: Direction) -> str:
    desired = view.composition.desired if view.composition else NOTHING
    others = {
        uid: use for uid, use in view.usage.latest.uses[direction].items() if use.is_bulk and uid != pod.uid
    }
    users = busiest(desired.pods, others)
    if DOWNLOADS_UID in others:
        users[DOWNLOADS_UID] = others.pop(DOWNLOADS_UID).rate_bps
    if not users:
        return "which has no more to give: raise the level's ceiling, or the total if the link is faster"
    named = " and ".join(f"{name} uses {_rate(bps)}" for name, bps in users.items())
    if pod.level is Level.L2 or all(use.level is not pod.level for use in others.values()):
        return f"while {named}: raise the level's guarantee or ceiling, or limit the others"
    setting = "defaultLevel in policy.namespaces" if pod.namespace else "level under workloads"
    return f"while {named}: move the batch jobs to L2 ({setting})"


def _rate(bps: float) -> str:
    return format_bandwidth(rounded(round(bps)))
