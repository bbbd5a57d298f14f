"""Build the status, node and explain responses from a snapshot. No I/O and no clock."""

from __future__ import annotations

from collections.abc import Callable

from netqos.engine.control import reason_text
from netqos.engine.control.reasons import ExplainedDecision
from netqos.model.composed import PodView
from netqos.model.desired import DesiredPod
from netqos.model.health import Finding
from netqos.model.host_ingress import DOWNLOADS_UID, is_shaped
from netqos.model.inputs import ShareBy, SourceState
from netqos.model.levels import Direction, Level
from netqos.status import evidence, host_ingress, schema
from netqos.status.enforcement import Enforcement, Verdict
from netqos.status.findings.collect import Findings
from netqos.status.presentation import (
    convert,
    decisions,
    delay,
    full_link,
    held,
    observation,
    protection,
    summaries,
    windows,
)
from netqos.status.rates.counter_deltas import CounterReading
from netqos.status.rates.reading import Leaves
from netqos.status.view import PENDING_REASONS, AgentView, BackendView, Moment, room_bps, source_age_s


def status(view: AgentView, moment: Moment) -> schema.StatusWire:
    """Build the response to `GET /v1/status`."""
    composition = view.composition
    findings = Findings(view)
    return schema.StatusWire(
        version=view.version,
        node=view.node,
        ready=view.ready,
        waited_for=dict(view.waited_for),
        passes=view.passes,
        mode=view.mode.value,
        mode_source=view.mode_source,
        observation=observation.describe(view),
        enabled=composition is not None and composition.desired.enabled,
        uptime_s=moment.age_s(view.started_s) or 0.0,
        pods=len(composition.pods) if composition is not None else 0,
        evidence=evidence.count_verdicts(view),
        rejected=schema.RejectedWire(inputs=sum(findings.rejections), pods=len(findings.rejections)),
        overrides=len(view.overrides),
        scope=_scope(view),
        directions=directions(view),
        host_downloads=_host_downloads(view),
        receive_windows=windows.of_node(view.windows),
        sources={name: _source(source_state, moment) for name, source_state in view.sources.items()},
        backend_reason=view.backend_reason,
        backends={name: _backend(backend, moment, findings) for name, backend in view.backends.items()},
        loop=_loop(view, moment),
        paths=convert.uplink_paths(view, moment),
        findings=convert.findings(findings.of_node),
        pod_findings=convert.findings(findings.pod_samples),
        nic_bps=composition.nic_bps if composition is not None else None,
    )


def node(view: AgentView) -> schema.NodeWire:
    """Build the response to `GET /v1/node`."""
    desired = view.composition.desired if view.composition is not None else None
    uplinks = [
        schema.UplinkWire(
            name=uplink.name,
            index=uplink.index,
            mtu=uplink.mtu,
            total_bps={
                convert.node_direction(direction): uplink.total_bps[direction] for direction in Direction
            },
        )
        for uplink in (desired.uplinks if desired is not None else ())
    ]
    return schema.NodeWire(
        node=view.node,
        enabled=desired is not None and desired.enabled,
        complete=desired is not None and desired.complete,
        uplinks=uplinks,
        directions=directions(view),
        critical_cgroups=[path for path, _ in desired.critical_cgroups] if desired is not None else [],
        findings=convert.findings(view.findings),
        counting_programs=list(view.counting_programs),
        window_problems=list(view.windows.problems),
    )


def directions(view: AgentView) -> dict[schema.NodeDirection, schema.DirectionWire]:
    """Describe both directions, with empty values where the desired state is not known yet."""
    enforcement = Enforcement(view)
    return {convert.node_direction(direction): _direction(enforcement, direction) for direction in Direction}


def _host_downloads(view: AgentView) -> schema.HostDownloadsWire:
    level = host_ingress.configured_level(view)
    verdict = Enforcement(view).downloads()
    return schema.HostDownloadsWire(
        level=convert.level_name(level) if level else None,
        enforced_by=list(verdict.by),
        not_enforced=verdict.obstacle,
        ports=list(host_ingress.ports(view)),
        evidence=view.pulls.value,
    )


def _host_rates(view: AgentView, direction: Direction) -> dict[schema.LevelName, int] | None:
    rates_bps = view.host_rates_bps.get(direction)
    return None if rates_bps is None else {convert.level_name(level): rates_bps[level] for level in Level}


def _direction(enforcement: Enforcement, direction: Direction) -> schema.DirectionWire:
    view = enforcement.view
    verdict = enforcement.levels(direction)
    composition = view.composition
    latest = [
        explained for explained in view.loop.reasoned() if explained.decision.unit.direction is direction
    ]
    desired = composition.desired.directions[direction] if composition is not None else None
    is_by_namespace = (
        composition is not None
        and composition.desired.shares_by_namespace
        and any(view.backends[name].has_weights for name in verdict.by)
    )
    return schema.DirectionWire(
        total_bps=desired.total_bps if desired is not None else None,
        total_source=composition.total_sources[direction] if composition is not None else "unknown",
        baseline_bps=composition.baseline_bps if composition is not None else None,
        room_bps=room_bps(view, direction),
        headroom_bps=sum(explained.decision.headroom_bps for explained in latest),
        share_by=(ShareBy.NAMESPACE if is_by_namespace else ShareBy.POD).value,
        sustained_bps=view.sustained[direction].highest_bps,
        sustained_s=round(view.sustained[direction].seconds, 1),
        recently_full=full_link.recently_full(view, direction),
        protection=protection.describe(enforcement, direction),
        delay=delay.describe(view, direction),
        host_bps=view.rates.host.mean_bps(view.now_s) if direction is Direction.RX else None,
        host_rates_bps=_host_rates(view, direction),
        contention=any(explained.decision.contention for explained in latest),
        why=_per_device(latest, _contention_text),
        devices=[uplink.name for uplink in composition.desired.uplinks] if composition is not None else [],
        levels={
            convert.level_name(level): _level(view, direction, level, latest, enforced=bool(verdict.by))
            for level in Level
        },
        enforced_by=list(verdict.by),
        not_enforced=verdict.obstacle,
        summary=_per_device(
            latest,
            lambda explained: summaries.describe_direction(
                explained.why, view.rates.around(explained.decision)
            ),
        ),
    )


def _level(
    view: AgentView,
    direction: Direction,
    level: Level,
    latest: list[ExplainedDecision],
    *,
    enforced: bool,
) -> schema.LevelWire:
    """Describe one level. Rates and current ceilings are summed over the direction's devices."""
    composition = view.composition
    means = [view.rates.around(explained.decision) for explained in latest]
    desired = composition.desired.directions[direction] if composition is not None else None
    band = desired.levels[level] if desired is not None and desired.levels is not None else None
    observed_bps = view.observation.links[direction].rates_bps[level] if view.observation else 0
    return schema.LevelWire(
        enabled=band is not None and band.enabled,
        guarantee_bps=band.guarantee_bps if band is not None else 0,
        ceiling_bps=band.ceiling_bps if band is not None else None,
        current_ceiling_bps=sum(explained.decision.ceilings_bps[level] for explained in latest)
        if latest
        else None,
        rate_bps=observed_bps or sum(explained.decision.rates_bps[level] for explained in latest),
        backlogged=any(explained.decision.backlogged[level] for explained in latest),
        pods=sum(pod.level is level for pod in composition.pods) if composition is not None else 0,
        enforced=enforced,
        why=_per_device(
            latest, lambda explained: reason_text.describe_level(level, explained.why.levels[level])
        ),
        mean_rate_bps=observed_bps or sum(mean.rates_bps[level] for mean in means),
        mean_backlogged=any(mean.backlogged[level] for mean in means),
        summary=_per_device(
            latest, lambda explained: summaries.describe_level(level, explained.why.levels[level])
        ),
    )


def _per_device(latest: list[ExplainedDecision], describe: Callable[[ExplainedDecision], str]) -> str:
    """Join the description of each device, prefixed with its name if there are several."""
    if len(latest) == 1:
        return describe(latest[0])
    return "; ".join(f"{explained.decision.unit.device}: {describe(explained)}" for explained in latest)


def _contention_text(explained: ExplainedDecision) -> str:
    room = explained.why.room
    parts = [
        reason_text.describe_contention(explained.why.contention),
        reason_text.describe_onset(explained.why.contention),
    ]
    if room is not None and room.bps < room.total_bps:
        parts.append(reason_text.describe_room(room))
    return "; ".join(filter(None, parts))


def _source(state: SourceState, moment: Moment) -> schema.SourceWire:
    return schema.SourceWire(
        state=state.freshness.value, age_s=source_age_s(state, moment), detail=state.detail
    )


def _backend(backend: BackendView, moment: Moment, findings: Findings) -> schema.BackendWire:
    capabilities = backend.capabilities
    return schema.BackendWire(
        state=backend.state,
        enforces=[
            convert.node_direction(direction)
            for direction in Direction
            if capabilities is not None and direction in capabilities.enforces
        ],
        lends=capabilities is not None and capabilities.lends,
        limits=capabilities is not None and capabilities.limits,
        rules=capabilities is not None and capabilities.rules,
        applied_age_s=moment.age_s(backend.last_applied_s),
        last_result=convert.result(backend.last_result) if backend.last_result is not None else None,
        repairs=backend.repairs,
        pending={reason: backend.pending.get(reason, 0) for reason in PENDING_REASONS},
        modes={convert.node_direction(direction): mode for direction, mode in backend.modes.items()},
        findings=convert.findings(findings.of_backend(backend)),
    )


def _loop(view: AgentView, moment: Moment) -> schema.LoopWire:
    loop = view.loop
    figures = view.loop.figures()
    return schema.LoopWire(
        ticks=loop.ticks,
        writes=loop.writes,
        late_p99_s=round(figures.late_p99_s, 6),
        late_max_s=round(figures.late_max_s, 6),
        duration_p99_s=round(figures.took_p99_s, 6),
        last_tick_age_s=moment.age_s(loop.last_tick_s),
        units=[decisions.decision(explained, moment, view.rates) for explained in loop.reasoned()],
    )


def explain(
    view: AgentView,
    pod: PodView,
    counters: Leaves,
    moment: Moment,
    *,
    previous: CounterReading | None = None,
) -> schema.ExplainWire:
    """Build the response to `GET /v1/explain` for a pod of the snapshot.

    `previous` holds the pod's counters from the previous explain request.
    """
    enforcement = Enforcement(view)
    desired = _desired_pod(view, pod)
    override = next((candidate for candidate in view.overrides if candidate.uid == pod.uid), None)
    gaps = [*_ingress_gaps(pod, desired, enforcement), *enforcement.mark_findings(pod)]
    return schema.ExplainWire(
        pod=convert.pod(pod, enforcement, counters),
        summary=held.describe(enforcement, pod),
        mode=view.mode.value,
        choices={
            "level": convert.choices(pod.level_choices),
            "egress": convert.choices(pod.limits.tx.choices),
            "ingress": convert.choices(pod.limits.rx.choices),
        },
        extras=convert.extras(pod),
        dscp=enforcement.dscp(pod),
        rules=convert.rules(pod, desired, enforcement) if desired is not None else [],
        override=convert.override(override, view, moment) if override is not None else None,
        enforcement=_enforcement(pod, desired, enforcement),
        scope=_scope(view),
        now=[
            _level_now(view, pod, explained)
            for explained in view.loop.reasoned()
            if (direction := explained.decision.unit.direction) in _directions(pod)
            and enforcement.level(pod, direction).by
        ],
        receive_windows=windows.of_pod(view.windows, pod),
        paths=[
            convert.packet_path(leaf, leaf.way(), previous, moment.monotonic_s)
            for leaf in counters.get(pod.uid, ())
            if leaf.way is not None
        ],
        findings=convert.findings(enforcement.findings.about(pod, gaps)),
    )


def _desired_pod(view: AgentView, pod: PodView) -> DesiredPod | None:
    pods = view.composition.desired.pods if view.composition is not None else ()
    return next((desired_pod for desired_pod in pods if desired_pod.uid == pod.uid), None)


def _directions(pod: PodView) -> tuple[Direction, ...]:
    return (Direction.RX,) if pod.uid == DOWNLOADS_UID else tuple(Direction)


def _ingress_gaps(pod: PodView, desired: DesiredPod | None, enforcement: Enforcement) -> list[Finding]:
    """Say what is left out where the ingress of the host's sockets is shaped."""
    composition = enforcement.view.composition
    if composition is None or not (
        enforcement.level(pod, Direction.RX).by or enforcement.limit(pod, Direction.RX).by
    ):
        return []
    if pod.uid == DOWNLOADS_UID:
        return [host_ingress.downloads_gaps(composition.desired)]
    return (
        [host_ingress.workload_gaps(desired)] if desired and is_shaped(desired, composition.desired) else []
    )


def _enforcement(
    pod: PodView, desired: DesiredPod | None, enforcement: Enforcement
) -> list[schema.EnforcementWire]:
    """List per direction whether the pod's level and each of its other settings are enforced."""
    items: list[schema.EnforcementWire] = []
    for direction in _directions(pod):
        items.append(_feature_status("level", direction, enforcement.level(pod, direction)))
        if direction is Direction.TX and enforcement.dscp(pod) is not None:
            items.append(_feature_status("dscp", direction, enforcement.mark(pod)))
        if pod.limits[direction].bps:
            items.append(_feature_status("limit", direction, enforcement.limit(pod, direction)))
        if pod.shared_bps(direction):
            items.append(_feature_status("shared limit", direction, enforcement.shared_limit(pod, direction)))
        if pod.packet_rates[direction].value:
            items.append(_feature_status("packet rate", direction, enforcement.packet_rate(pod, direction)))
        if pod.bursts[direction].value:
            items.append(_feature_status("burst", direction, enforcement.burst(pod, direction)))
        if desired is not None and desired.rules[direction]:
            items.append(_feature_status("rules", direction, enforcement.rules(pod, direction)))
    return items


def _feature_status(
    feature: schema.Feature, direction: Direction, verdict: Verdict
) -> schema.EnforcementWire:
    return schema.EnforcementWire(
        what=feature,
        direction=convert.pod_direction(direction),
        enforced=bool(verdict.by),
        by=list(verdict.by),
        reason=verdict.obstacle,
    )


def _level_now(view: AgentView, pod: PodView, reasoned: ExplainedDecision) -> schema.LevelNowWire:
    decision = reasoned.decision
    why = reasoned.why
    guarantees = decision.guarantees_bps
    mean = view.rates.around(decision)
    if guarantees is None and view.composition is not None:
        levels = view.composition.desired.directions[decision.unit.direction].levels
        guarantees = levels.map(lambda band: band.guarantee_bps) if levels is not None else None
    return schema.LevelNowWire(
        device=decision.unit.device,
        direction=convert.pod_direction(decision.unit.direction),
        rate_bps=decision.rates_bps[pod.level],
        guarantee_bps=guarantees[pod.level] if guarantees is not None else 0,
        ceiling_bps=decision.ceilings_bps[pod.level],
        contention=decision.contention,
        backlogged=decision.backlogged[pod.level],
        mean_rate_bps=mean.rates_bps[pod.level],
        mean_backlogged=mean.backlogged[pod.level],
        summary="; ".join(
            (
                summaries.describe_load(why.contention, mean),
                summaries.describe_level(pod.level, why.levels[pod.level]),
            )
        ),
        reason=decisions.reason_code(why),
        reason_text="; ".join(
            (
                reason_text.describe_contention(why.contention),
                reason_text.describe_level(pod.level, why.levels[pod.level]),
            )
        ),
    )


def _scope(view: AgentView) -> str:
    is_within_node = view.composition is not None and view.composition.desired.limits_within_node
    return schema.SCOPE_WITHIN_NODE if is_within_node else schema.SCOPE
