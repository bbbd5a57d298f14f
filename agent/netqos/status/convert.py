"""From the model's values to the wire's: the parts that several resources share. Pure.

What lies behind the uplinks, on the wire. Pure.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping

from netqos.backend import LeafCounters, PacketWay
from netqos.engine.capacity.state import Step
from netqos.model.composed import Choice, PodView
from netqos.model.desired import DesiredPod
from netqos.model.health import Finding
from netqos.model.ids import PodUid
from netqos.model.inputs import Override
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.plan import ApplyResult, Operation, Plan
from netqos.model.rules import IpMatch, Match, Rule, level_of
from netqos.model.traffic import Unit
from netqos.status import schema
from netqos.status.counter_deltas import Look
from netqos.status.enforcement import Enforcement, Verdict
from netqos.status.view import AgentView, Moment, PathView

_LEVELS: tuple[schema.LevelName, ...] = ("L0", "L1", "L2")


def way(direction: Direction) -> schema.Way:
    """`tx` or `rx`."""
    return "tx" if direction is Direction.TX else "rx"


def word(direction: Direction) -> schema.Word:
    """`egress` or `ingress`."""
    return "egress" if direction is Direction.TX else "ingress"


def level_name(level: Level) -> schema.LevelName:
    """`L0`, `L1` or `L2`."""
    return _LEVELS[level.value]


def by_level(values: PerLevel[schema.T]) -> dict[schema.LevelName, schema.T]:
    """The three values by name."""
    return dict(zip(_LEVELS, values, strict=True))


def findings(found: Iterable[Finding]) -> list[schema.FindingWire]:
    """Findings in their order."""
    return [
        schema.FindingWire(
            code=one.code,
            severity=one.severity.value,
            subject=one.subject,
            message=one.message,
            hint=one.hint,
        )
        for one in found
    ]


def result(done: ApplyResult) -> schema.ResultWire:
    """What an apply did."""
    failures = [
        schema.FailureWire(
            verb=one.operation.verb.value,
            subject=one.operation.subject,
            detail=one.operation.detail,
            code=one.code,
            message=one.message,
        )
        for one in done.failures
    ]
    return schema.ResultWire(ok=done.ok, applied=done.applied, failures=failures)


def plan(made: Plan) -> schema.BackendPlanWire:
    """What one backend would change."""
    return schema.BackendPlanWire(
        backend=made.backend,
        operations=_operations(made.operations),
        deferred=_operations(made.deferred),
        findings=findings(made.findings),
    )


def _operations(found: Iterable[Operation]) -> list[schema.OperationWire]:
    return [
        schema.OperationWire(verb=one.verb.value, subject=one.subject, detail=one.detail) for one in found
    ]


def override(given: Override, view: AgentView, moment: Moment) -> schema.OverrideWire:
    """An override with the time it has left: whichever of its two clocks ends it first."""
    pods = view.composition.pods if view.composition is not None else ()
    shown = next((pod for pod in pods if pod.uid == given.uid), None)
    left_s = max(0.0, min(given.expires_wall_s - moment.wall_s, given.expires_boot_s - moment.boot_s))
    return schema.OverrideWire(
        uid=given.uid,
        pod=shown.full_name if shown is not None else None,
        egress_bps=given.limits.tx,
        ingress_bps=given.limits.rx,
        level=level_name(given.level) if given.level is not None else None,
        expires_in_s=round(left_s, 3),
        expires_unix_s=round(moment.wall_s + left_s, 3),
        reason=given.reason,
        author_uid=given.author_uid,
        survives_restart=view.are_overrides_kept,
        not_enforced=list(_denied(given, shown, view)) if shown is not None else [],
    )


def _denied(given: Override, shown: PodView, view: AgentView) -> Iterator[str]:
    enforcement = Enforcement(view)
    for direction in Direction:
        obstacle = enforcement.limit(shown, direction).obstacle if given.limits[direction] else ""
        if obstacle:
            yield f"{direction.pod_word} limit: {obstacle}"


def pod(
    shown: PodView,
    enforcement: Enforcement,
    counters: Mapping[PodUid, tuple[LeafCounters, ...]] | None = None,
) -> schema.PodWire:
    """One pod; counters None means that they were not asked for."""
    return schema.PodWire(
        uid=shown.uid,
        namespace=shown.namespace,
        name=shown.name,
        level=level_name(shown.level),
        level_source=shown.level_source,
        limits={word(one): _limit(shown, enforcement, one) for one in Direction},
        addresses=list(shown.addresses),
        cgroup=shown.cgroup,
        host_network=shown.host_network,
        overridden=any(one.uid == shown.uid for one in enforcement.view.overrides),
        counters=[_counters(one) for one in counters.get(shown.uid, ())] if counters is not None else None,
        findings=findings(shown.findings),
    )


def choices(considered: Iterable[Choice]) -> list[schema.ChoiceWire]:
    """Inputs in the order of precedence."""
    return [
        schema.ChoiceWire(source=one.source, value=one.value, verdict=one.verdict, reason=one.reason)
        for one in considered
    ]


def rules(shown: PodView, desired: DesiredPod, enforcement: Enforcement) -> list[schema.RuleWire]:
    """The rules inside a pod, egress first."""
    return [
        _rule(
            number,
            asked,
            direction,
            enforcement.rules(shown, direction).obstacle
            or _without_level(asked, desired, direction, enforcement.levels(direction)),
        )
        for direction in Direction
        for number, asked in enumerate(desired.rules[direction])
    ]


def _without_level(asked: Rule, desired: DesiredPod, direction: Direction, levels: Verdict) -> str:
    """What stands against a rule's level: there are no levels, or it would let the pod out of its limit."""
    if asked.level is None:
        return ""
    if not levels.by:
        return f"its level: {levels.obstacle}"
    own = level_of(asked, desired.level, desired.limits_bps[direction])
    return "" if asked.level is own else "its level: the pod has a limit, which no rule may leave"


def _rule(number: int, asked: Rule, direction: Direction, not_enforced: str) -> schema.RuleWire:
    return schema.RuleWire(
        number=number,
        direction=word(direction),
        matches=[_match(one) for one in asked.matches],
        level=level_name(asked.level) if asked.level is not None else None,
        dscp=asked.dscp,
        minimum_bps=asked.minimum_bps,
        maximum_bps=asked.maximum_bps,
        not_enforced=not_enforced,
    )


def _limit(shown: PodView, enforcement: Enforcement, direction: Direction) -> schema.LimitWire:
    given, verdict = shown.limits[direction], enforcement.limit(shown, direction)
    return schema.LimitWire(
        bps=given.bps, source=given.source, enforced_by=list(verdict.by), not_enforced=verdict.obstacle
    )


def _counters(read: LeafCounters) -> schema.CounterWire:
    return schema.CounterWire(
        direction=way(read.direction),
        sent_bytes=read.sent_bytes,
        sent_packets=read.sent_packets,
        drops=read.drops,
        backlog_bytes=read.backlog_bytes,
        where=read.where,
        rule=read.rule,
    )


def path(read: LeafCounters, told: PacketWay, before: Look | None, now_s: float) -> schema.PathWire:
    """The way of a pod's packets by what counts them, and how much that moved since `before`."""
    then = before.before(read) if before is not None else None
    return schema.PathWire(
        direction=word(read.direction),
        where=read.where,
        steps=list(told.steps),
        claims=list(told.claims),
        used=read.sent_packets > 0,
        moved=_moved(read, then, now_s - before.at_s) if before is not None and then is not None else None,
    )


def _moved(now: LeafCounters, then: LeafCounters, seconds: float) -> schema.MovedWire:
    return schema.MovedWire(
        seconds=round(seconds, 3),
        sent_bytes=now.sent_bytes - then.sent_bytes,
        sent_packets=now.sent_packets - then.sent_packets,
        drops=now.drops - then.drops,
    )


def _match(asked: Match) -> str:
    if isinstance(asked, IpMatch):
        return "ip " + (", ".join(asked.networks) or "any")
    ranges = ",".join(
        str(one.low) if one.low == one.high else f"{one.low}-{one.high}" for one in asked.ranges
    )
    protocol = f"{asked.protocol.value} " if asked.protocol is not None else ""
    return f"{protocol}port {asked.expression or ranges}"


def paths(view: AgentView, moment: Moment) -> list[schema.UplinkPathWire]:
    """Every path, by device and direction."""
    found = sorted(view.paths.items(), key=lambda one: (one[0].device, one[0].direction.value))
    return [_path(unit, path, moment) for unit, path in found]


def steps(
    known: Mapping[Unit, PathView], moment: Moment, is_wanted: Callable[[Unit, float], bool]
) -> list[schema.PathStepWire]:
    """The last steps of all paths that are wanted by unit and (monotonic) time, oldest first."""
    found = [(unit, one) for unit, path in known.items() for one in path.steps if is_wanted(unit, one.at_s)]
    return [_step(unit, one, moment) for unit, one in sorted(found, key=lambda pair: pair[1].at_s)]


def _path(unit: Unit, path: PathView, moment: Moment) -> schema.UplinkPathWire:
    return schema.UplinkPathWire(
        device=unit.device,
        direction=way(unit.direction),
        configured_bps=path.total_bps,
        follows=path.follows,
        floor_bps=path.floor_bps,
        limit_bps=path.limit_bps,
        measured_bps=path.shortfall.plateau_bps if path.shortfall is not None else None,
        proposed_bps=path.proposed_bps,
        steps=[_step(unit, one, moment) for one in path.steps],
    )


def _step(unit: Unit, step: Step, moment: Moment) -> schema.PathStepWire:
    return schema.PathStepWire(
        device=unit.device,
        direction=way(unit.direction),
        at_s=step.at_s,
        unix_s=moment.unix_s(step.at_s),
        reason=step.reason.name.lower().replace("_", "-"),
        reason_text=step.reason.value,
        before_bps=step.before_bps,
        after_bps=step.after_bps,
    )
