"""Describe what enforcement would change on an observing node. No I/O."""

from __future__ import annotations

from netqos.engine.usage.observation import LinkUse, Observation
from netqos.engine.usage.short_intervals import Estimate
from netqos.model.composed import Composition
from netqos.model.levels import Direction
from netqos.status import schema
from netqos.status.presentation import convert
from netqos.status.presentation.full_link import link_users
from netqos.status.view import AgentView

SCOPE = (
    "rates come from the pods' devices: they include traffic within the node, and leave out pods without a device "
    "and ingress that eBPF host routing delivers"
)


def describe(view: AgentView) -> schema.ObservationWire | None:
    """Convert the snapshot's observation; None unless the agent observes."""
    observation = view.observation
    composition = view.composition
    if observation is None or composition is None:
        return None
    unmeasured = [pod for pod in composition.pods if pod.uid not in observation.measured]
    return schema.ObservationWire(
        observed_s=round(observation.observed_s, 3),
        backends=[
            name
            for name, backend in view.backends.items()
            if backend.capabilities and backend.capabilities.available and backend.capabilities.enforces
        ],
        links={
            convert.node_direction(direction): _full_link(
                observation.links[direction], view.short_intervals[direction], composition, direction
            )
            for direction in Direction
        },
        above_limit=_above_limit(observation, composition),
        above_shared_limit=_above_shared_limit(observation),
        unmeasured_pods=len(unmeasured),
        host_network_pods=sum(pod.host_network for pod in unmeasured if pod.namespace),
        scope=SCOPE,
    )


def _full_link(
    use: LinkUse, estimate: Estimate, composition: Composition, direction: Direction
) -> schema.FullLinkWire:
    total_bps = composition.desired.directions[direction].total_bps
    full_bytes = sum(use.full_bytes) or 1
    return schema.FullLinkWire(
        full_s=round(use.full_s, 3) if total_bps else None,
        total_known_s=round(use.total_known_s, 3),
        baseline_s=round(use.baseline_s, 3) if composition.baseline_bps else None,
        has_levels=use.has_levels,
        shares=convert.by_level(use.full_bytes.map(lambda count: round(count / full_bytes, 4))),
        bursts=_bursts(estimate) if total_bps else None,
    )


def _bursts(estimate: Estimate) -> schema.BurstsWire:
    if estimate.doubt:
        return schema.BurstsWire(full_share=None, users=[], not_measured=estimate.doubt)
    users = link_users(estimate.user_bytes)
    return schema.BurstsWire(full_share=round(estimate.full_share, 6), users=users, not_measured="")


def _above_limit(observation: Observation, composition: Composition) -> list[schema.AboveLimitWire]:
    entries = [
        schema.AboveLimitWire(
            pod=pod.full_name,
            direction=convert.pod_direction(direction),
            limit_bps=excess.limit_bps,
            peak_bps=excess.peak_bps,
            above_s=round(excess.seconds, 3),
        )
        for pod in composition.pods
        for direction in Direction
        if (excess := observation.excesses.get((pod.uid, direction))) and excess.seconds
    ]
    return sorted(entries, key=lambda entry: (-entry.above_s, entry.pod))


def _above_shared_limit(observation: Observation) -> list[schema.AboveSharedLimitWire]:
    entries = [
        schema.AboveSharedLimitWire(
            namespace=namespace,
            level=convert.level_name(level),
            direction=convert.pod_direction(direction),
            limit_bps=excess.limit_bps,
            peak_bps=excess.peak_bps,
            above_s=round(excess.seconds, 3),
        )
        for (namespace, level, direction), excess in observation.shared_excesses.items()
        if excess.seconds
    ]
    return sorted(entries, key=lambda entry: (-entry.above_s, entry.namespace))
