"""Convert model values to the parts of the API schema that several responses share. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping

from netqos.backend import LeafCounters, PacketWay
from netqos.engine.capacity.state import LimitChange
from netqos.engine.usage.record import Cause
from netqos.model.composed import AppliedExtra, Choice, PodView
from netqos.model.desired import DesiredPod
from netqos.model.health import Finding
from netqos.model.ids import PodUid
from netqos.model.inputs import Override
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.model.mode import Mode
from netqos.model.plan import ApplyResult, Operation, Plan
from netqos.model.rules import IpMatch, Match, Rule, level_of
from netqos.model.traffic import Unit
from netqos.status import schema
from netqos.status.enforcement import Enforcement, Verdict
from netqos.status.evidence import evidence_of
from netqos.status.override_changes import OverrideChange, describe_settings
from netqos.status.rates.counter_deltas import CounterReading
from netqos.status.view import AgentView, Moment, PathView

_LEVELS: tuple[schema.LevelName, ...] = ("L0", "L1", "L2")


def node_direction(direction: Direction) -> schema.NodeDirection:
    """Return `tx` or `rx`."""
    return "tx" if direction is Direction.TX else "rx"


def pod_direction(direction: Direction) -> schema.PodDirection:
    """Return `egress` or `ingress`."""
    return "egress" if direction is Direction.TX else "ingress"


def level_name(level: Level) -> schema.LevelName:
    """Return `L0`, `L1` or `L2`."""
    return _LEVELS[level.value]


def by_level(values: PerLevel[schema.T]) -> dict[schema.LevelName, schema.T]:
    """Key per-level values by level name."""
    return dict(zip(_LEVELS, values, strict=True))


def findings(items: Iterable[Finding]) -> list[schema.FindingWire]:
    """Convert findings, keeping their order."""
    return [
        schema.FindingWire(
            code=finding.code,
            severity=finding.severity.value,
            subject=finding.subject,
            message=finding.message,
            hint=finding.hint,
        )
        for finding in items
    ]


def result(outcome: ApplyResult) -> schema.ResultWire:
    """Convert the result of applying a plan."""
    failures = [
        schema.FailureWire(
            verb=failure.operation.verb.value,
            subject=failure.operation.subject,
            detail=failure.operation.detail,
            code=failure.code,
            message=failure.message,
        )
        for failure in outcome.failures
    ]
    return schema.ResultWire(ok=outcome.ok, applied=outcome.applied, failures=failures)


def plan(backend_plan: Plan) -> schema.BackendPlanWire:
    """Convert one backend's plan."""
    return schema.BackendPlanWire(
        backend=backend_plan.backend,
        operations=_operations(backend_plan.operations),
        deferred=_operations(backend_plan.deferred),
        findings=findings(backend_plan.findings),
    )


def _operations(items: Iterable[Operation]) -> list[schema.OperationWire]:
    return [
        schema.OperationWire(verb=operation.verb.value, subject=operation.subject, detail=operation.detail)
        for operation in items
    ]


def override(
    active: Override, view: AgentView, moment: Moment, change: OverrideChange | None = None
) -> schema.OverrideWire:
    """Convert an override, with what it replaced if the `change` that set it is given.

    It expires by the wall clock or the boot clock, whichever comes first.
    """
    pods = view.composition.pods if view.composition is not None else ()
    pod_view = next((listed_pod for listed_pod in pods if listed_pod.uid == active.uid), None)
    remaining_s = max(0.0, min(active.expires_wall_s - moment.wall_s, active.expires_boot_s - moment.boot_s))
    return schema.OverrideWire(
        uid=active.uid,
        pod=pod_view.full_name if pod_view is not None else None,
        egress_bps=active.limits.tx,
        ingress_bps=active.limits.rx,
        level=level_name(active.level) if active.level is not None else None,
        expires_in_s=round(remaining_s, 3),
        expires_unix_s=round(moment.wall_s + remaining_s, 3),
        reason=active.reason,
        author_uid=active.author_uid,
        survives_restart=view.are_overrides_persisted,
        not_enforced=list(_unenforced_limits(active, pod_view, view)) if pod_view is not None else [],
        self_reported_user=active.user,
        replaced=describe_settings(change.replaced)
        if change is not None and change.replaced is not None
        else "",
        dropped=change.dropped if change is not None else [],
        ttl_s=change.ttl_s if change is not None else None,
    )


def override_change(change: OverrideChange) -> schema.OverrideChangeWire:
    """Convert an entry of the overrides' trail."""
    changed = change.override
    return schema.OverrideChangeWire(
        action=change.action,
        at_s=round(change.at_s, 6),
        unix_s=round(change.unix_s, 6),
        uid=changed.uid,
        pod=change.pod,
        egress_bps=changed.limits.tx,
        ingress_bps=changed.limits.rx,
        level=level_name(changed.level) if changed.level is not None else None,
        author_uid=change.author.uid,
        self_reported_user=change.author.user,
        reason=change.author.reason,
        dropped=change.dropped,
        text=change.describe(),
    )


def _unenforced_limits(active: Override, pod_view: PodView, view: AgentView) -> Iterator[str]:
    if view.mode is Mode.OBSERVE:
        yield "the override has no effect yet, because the agent only observes"
        return
    enforcement = Enforcement(view)
    for direction in Direction:
        obstacle = enforcement.limit(pod_view, direction).obstacle if active.limits[direction] else ""
        if obstacle:
            yield f"{direction.pod_word} limit: {obstacle}"


def pod(
    pod_view: PodView,
    enforcement: Enforcement,
    counters: Mapping[PodUid, tuple[LeafCounters, ...]] | None = None,
) -> schema.PodWire:
    """Convert a pod. `counters` is None if the client did not request them."""
    return schema.PodWire(
        uid=pod_view.uid,
        namespace=pod_view.namespace,
        name=pod_view.name,
        level=level_name(pod_view.level),
        level_source=pod_view.level_source,
        limits={
            pod_direction(direction): _limit(pod_view, enforcement, direction) for direction in Direction
        },
        evidence={
            pod_direction(direction): _evidence(enforcement.view, pod_view.uid, direction)
            for direction in Direction
        },
        addresses=list(pod_view.addresses),
        cgroup=pod_view.cgroup,
        host_network=pod_view.host_network,
        overridden=any(active_override.uid == pod_view.uid for active_override in enforcement.view.overrides),
        counters=[_counters(leaf) for leaf in counters.get(pod_view.uid, ())]
        if counters is not None
        else None,
        findings=findings(pod_view.findings),
    )


def choices(candidates: Iterable[Choice]) -> list[schema.ChoiceWire]:
    """Convert the candidate inputs, keeping their order of precedence."""
    return [
        schema.ChoiceWire(
            source=choice.source, value=choice.value, verdict=choice.verdict, reason=choice.reason
        )
        for choice in candidates
    ]


def extras(pod_view: PodView) -> list[schema.ExtraWire]:
    """Convert the packet rates and bursts for which a pod has any input."""
    kinds: dict[schema.Feature, PerDirection[AppliedExtra]] = {
        "packet rate": pod_view.packet_rates,
        "burst": pod_view.bursts,
    }
    return [
        schema.ExtraWire(
            what=what,
            direction=pod_direction(direction),
            value=extra.value,
            source=extra.source,
            choices=choices(extra.choices),
        )
        for direction in Direction
        for what, applied in kinds.items()
        if (extra := applied[direction]).choices
    ]


def rules(pod_view: PodView, desired: DesiredPod, enforcement: Enforcement) -> list[schema.RuleWire]:
    """Convert a pod's rules, egress first."""
    return [
        _rule(
            number,
            rule,
            direction,
            enforcement.rules(pod_view, direction).obstacle
            or _rule_level_obstacle(rule, desired, direction, enforcement.levels(direction)),
        )
        for direction in Direction
        for number, rule in enumerate(desired.rules[direction])
    ]


def _rule_level_obstacle(rule: Rule, desired: DesiredPod, direction: Direction, levels: Verdict) -> str:
    """Explain why a rule's level is not enforced: the node has no levels, or the rule would escape the pod's limit."""
    if rule.level is None:
        return ""
    if not levels.by:
        return f"its level: {levels.obstacle}"
    effective = level_of(rule, desired.level, desired.limits_bps[direction])
    return (
        ""
        if rule.level is effective
        else "its level: a rule cannot change the level of a pod that has a limit"
    )


def _rule(number: int, rule: Rule, direction: Direction, not_enforced: str) -> schema.RuleWire:
    return schema.RuleWire(
        number=number,
        direction=pod_direction(direction),
        matches=[_format_match(match) for match in rule.matches],
        level=level_name(rule.level) if rule.level is not None else None,
        dscp=rule.dscp,
        minimum_bps=rule.minimum_bps,
        maximum_bps=rule.maximum_bps,
        not_enforced=not_enforced,
    )


def _limit(pod_view: PodView, enforcement: Enforcement, direction: Direction) -> schema.LimitWire:
    limit = pod_view.limits[direction]
    verdict = enforcement.limit(pod_view, direction)
    view = enforcement.view
    key = (pod_view.uid, direction)
    usage = view.usage
    cause = view.usage.cause(key)
    can_wait = (limit.bps or pod_view.packet_rates[direction].value) and not view.observation
    return schema.LimitWire(
        packet_rate=pod_view.packet_rates[direction].value,
        packet_rate_enforced=bool(enforcement.packet_rate(pod_view, direction).by),
        burst_bytes=pod_view.bursts[direction].value,
        throttled_share=usage.at_limit_share(key) if limit.bps else None,
        waiting_share=usage.share(key, Cause.LIMIT, Cause.PACKET_RATE) if can_wait else None,
        shared_bps=pod_view.shared_bps(direction),
        shared_throttled_share=usage.share(key, Cause.SHARED_LIMIT)
        if pod_view.shared_bps(direction)
        else None,
        held_by=cause.value if cause else "",
        held_shares={cause.value: share for cause, share in usage.shares(key).items()},
        part_bps=enforcement.parts_bps[direction].get(pod_view.uid) if cause is Cause.LEVEL else None,
        bps=limit.bps,
        source=limit.source,
        enforced_by=list(verdict.by),
        not_enforced=verdict.obstacle,
    )


def _evidence(view: AgentView, uid: PodUid, direction: Direction) -> schema.EvidenceWire:
    verdict, detail, _verified_s = evidence_of(view, uid, direction)
    return schema.EvidenceWire(verdict=verdict.value, detail=detail)


def _counters(counter: LeafCounters) -> schema.CounterWire:
    return schema.CounterWire(
        direction=node_direction(counter.direction),
        sent_bytes=counter.sent_bytes,
        sent_packets=counter.sent_packets,
        drops=counter.drops,
        backlog_bytes=counter.backlog_bytes,
        where=counter.where,
        rule=counter.rule,
        level=None if counter.level is None else level_name(counter.level),
    )


def packet_path(
    counter: LeafCounters, route: PacketWay, previous: CounterReading | None, now_s: float
) -> schema.PathWire:
    """Convert the packet path through one counter, with the counter's increase since `previous`."""
    earlier = previous.find(counter) if previous is not None else None
    return schema.PathWire(
        direction=pod_direction(counter.direction),
        where=counter.where,
        steps=list(route.steps),
        claims=list(route.claims),
        used=counter.sent_packets > 0,
        moved=_delta(counter, earlier, now_s - previous.at_s)
        if previous is not None and earlier is not None
        else None,
    )


def _delta(now: LeafCounters, earlier: LeafCounters, seconds: float) -> schema.MovedWire:
    return schema.MovedWire(
        seconds=round(seconds, 3),
        sent_bytes=now.sent_bytes - earlier.sent_bytes,
        sent_packets=now.sent_packets - earlier.sent_packets,
        drops=now.drops - earlier.drops,
    )


def _format_match(match: Match) -> str:
    if isinstance(match, IpMatch):
        return "ip " + (", ".join(match.networks) or "any")
    ranges = ",".join(
        str(port_range.low) if port_range.low == port_range.high else f"{port_range.low}-{port_range.high}"
        for port_range in match.ranges
    )
    protocol = f"{match.protocol.value} " if match.protocol is not None else ""
    return f"{protocol}port {match.expression or ranges}"


def uplink_paths(view: AgentView, moment: Moment) -> list[schema.UplinkPathWire]:
    """Convert all capacity estimates, sorted by device and direction."""
    items = sorted(
        view.paths.items(),
        key=lambda unit_and_path: (unit_and_path[0].device, unit_and_path[0].direction.value),
    )
    return [_uplink_path(unit, path, moment) for unit, path in items]


def capacity_steps(
    estimates: Mapping[Unit, PathView], moment: Moment, in_scope: Callable[[Unit, float], bool]
) -> list[schema.PathStepWire]:
    """Convert the capacity adjustments whose shaping point and monotonic time are in scope, oldest first."""
    items = [
        (unit, step) for unit, path in estimates.items() for step in path.steps if in_scope(unit, step.at_s)
    ]
    return [_step(unit, step, moment) for unit, step in sorted(items, key=lambda pair: pair[1].at_s)]


def _uplink_path(unit: Unit, path: PathView, moment: Moment) -> schema.UplinkPathWire:
    return schema.UplinkPathWire(
        device=unit.device,
        direction=node_direction(unit.direction),
        configured_bps=path.total_bps,
        follows=path.follows,
        floor_bps=path.floor_bps,
        limit_bps=path.limit_bps,
        measured_bps=path.shortfall.plateau_bps if path.shortfall is not None else None,
        proposed_bps=path.proposed_bps,
        steps=[_step(unit, step, moment) for step in path.steps],
    )


def _step(unit: Unit, step: LimitChange, moment: Moment) -> schema.PathStepWire:
    return schema.PathStepWire(
        device=unit.device,
        direction=node_direction(unit.direction),
        at_s=step.at_s,
        unix_s=moment.unix_s(step.at_s),
        reason=step.reason.name.lower().replace("_", "-"),
        reason_text=step.reason.value,
        before_bps=step.before_bps,
        after_bps=step.after_bps,
    )
