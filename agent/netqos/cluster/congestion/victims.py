"""Choose the pods that may be evicted from a congested area, and a node on which each would fit better.

The scheduler places the replacement. The target only proves that a better node exists.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from netqos.cluster.congestion.areas import (
    Area,
    Inflow,
    Utilisation,
    current_report,
    utilisation,
    utilisation_in,
)
from netqos.cluster.model.keys import CONGESTED_TAINT
from netqos.cluster.model.records import Node, Pod
from netqos.cluster.model.selectors import Taint
from netqos.cluster.placement.room import Rooms, has_resources
from netqos.cluster.state.view import View
from netqos.koordinator.load import MAX_PODS, DirectionLoad
from netqos.model.inputs import NO_LIMITS
from netqos.model.levels import Direction, Level

TAINT = Taint(key=CONGESTED_TAINT, effect="PreferNoSchedule")


def is_tainted(node: Node) -> bool:
    """Return whether a node has the congestion taint."""
    return any(is_own_taint(taint) for taint in node.taints)


def is_own_taint(taint: Taint) -> bool:
    """Return whether the controller manages a taint. The same key with another effect is an administrator's."""
    return (taint.key, taint.effect) == (TAINT.key, TAINT.effect)


@dataclass(frozen=True, slots=True, kw_only=True)
class Candidate:
    """A busy pod. Either `obstacle` says why it must stay, or `target` holds its traffic on a better node."""

    pod: Pod
    level: Level
    rate_bps: int
    owner_uid: str
    obstacle: str = ""
    target: Inflow | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Situation:
    """The inputs of a choice.

    `areas` lists each node's areas, `congested` names the nodes of all congested areas, and `paused_owners` are
    the UIDs of owners that lost a pod recently. `refusals` says, by pod UID, why the API server refused an eviction.
    """

    view: View
    now_s: float
    areas: Mapping[str, Sequence[Area]]
    congested: Collection[str]
    inflows: Sequence[Inflow] = ()
    paused_owners: Collection[str] = ()
    exempt_namespaces: Collection[str] = ()
    refusals: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class Relief:
    """The pods that together bring an area under `high`, in order. Without any, `obstacles` says why."""

    victims: Sequence[Candidate] = ()
    obstacles: Sequence[str] = ()


def plan_relief(situation: Situation, area: Area, load: Utilisation) -> Relief:
    """Choose the first candidates that suffice together, or none if all that may leave do not."""
    victims = []
    obstacles = []
    excess_bps = load.rate_bps - load.capacity_bps * area.watermark.high // 100
    for candidate in candidates(situation, area, load.direction):
        if candidate.obstacle:
            obstacles.append(f"{candidate.pod.namespace}/{candidate.pod.name} {candidate.obstacle}")
            continue
        victims.append(candidate)
        excess_bps -= candidate.rate_bps
        if excess_bps < 0:
            return Relief(victims=_without_needless(victims, spare_bps=-excess_bps))
    if victims:
        obstacles.insert(0, f"the pods that may leave cannot bring the load under {area.watermark.high}%")
    return Relief(obstacles=obstacles or ["the agents report no busy pod of the watermark's levels"])


def _without_needless(victims: Sequence[Candidate], *, spare_bps: int) -> list[Candidate]:
    """Leave out the quiet pods that came first only because of their level."""
    needed = []
    for victim in reversed(victims):
        if victim.rate_bps < spare_bps:
            spare_bps -= victim.rate_bps
        else:
            needed.append(victim)
    return needed[::-1]


def candidates(situation: Situation, area: Area, direction: Direction) -> Iterator[Candidate]:
    """Yield the reported pods of the watermark's levels: the lowest level first, then the busiest.

    A pod's target has room for it beside the earlier candidates.
    """
    view = situation.view
    reported = []
    for name in area.nodes:
        report = current_report(view, name, situation.now_s)
        for load in report.load.directions[direction].pods if report else ():
            pod = view.pods_by_uid.first(load.uid)
            # An agent speaks only for the pods of its own node.
            if pod is not None and pod.node == name and load.level in area.watermark.levels and load.rate_bps:
                top = view.top_owner(pod) or pod.owner
                owner_uid = top.uid if top else ""
                reported.append(
                    Candidate(pod=pod, level=load.level, rate_bps=load.rate_bps, owner_uid=owner_uid)
                )
    rooms = Rooms(view)
    yielding = {level for level in Level if _exceeds_alone(situation, area, direction, level)}
    for candidate in sorted(
        reported, key=lambda candidate: (-candidate.level.value, -candidate.rate_bps, candidate.pod.uid)
    ):
        obstacle = situation.refusals.get(candidate.pod.uid) or _obstacle(situation, candidate)
        if not obstacle and candidate.level not in yielding:
            obstacle = f"is in {candidate.level.name.lower()}, and a lower level causes the congestion"
        target = None if obstacle else _target(situation, area, candidate, rooms)
        if target is not None:
            situation = replace(situation, inflows=(*situation.inflows, target))
        elif not obstacle:
            obstacle = "fits on no other node without congesting it"
        yield replace(candidate, obstacle=obstacle, target=target)


def _exceeds_alone(situation: Situation, area: Area, direction: Direction, level: Level) -> bool:
    """Return whether an area would be above `high` even without the traffic of the levels below `level`."""
    levels = tuple(
        watermark_level for watermark_level in area.watermark.levels if watermark_level.value <= level.value
    )
    upper = replace(area, watermark=area.watermark.model_copy(update={"levels": levels}))
    load = utilisation_in(situation.view, upper, direction, situation.now_s)
    return load is not None and load.percent > area.watermark.high


def _obstacle(situation: Situation, candidate: Candidate) -> str:
    pod = candidate.pod
    owner = situation.view.workload(pod.owner.uid) if pod.owner else None
    is_replaced = (
        owner is not None
        and owner.namespace == pod.namespace
        and owner.replaces_evicted_pods
        and not (owner.is_terminating or owner.is_stopped)
    )
    obstacles = {
        "is in l0": Level.L0 in (candidate.level, pod.claim.level),
        "is a static pod": pod.is_static,
        "belongs to a DaemonSet": pod.owner is not None and pod.owner.kind == "DaemonSet",
        "has no controller that is certain to replace it": not is_replaced,
        "has an annotation that forbids eviction": not pod.is_evictable,
        "is in an exempt namespace": pod.namespace in situation.exempt_namespaces,
        "is terminating": pod.is_terminating,
        "has an owner that lost a pod in the last 30 minutes": candidate.owner_uid in situation.paused_owners,
        "tolerates the taint and could return": any(
            toleration.tolerates(TAINT) for toleration in pod.constraints.tolerations
        ),
        "has its node in its template": owner is not None
        and any(part.constraints.node_name for part in owner.parts),
        "has scheduling constraints that netqos cannot evaluate": pod.has_other_constraints,
    }
    return next((reason for reason, applies in obstacles.items() if applies), "")


def _target(situation: Situation, area: Area, candidate: Candidate, rooms: Rooms) -> Inflow | None:
    """Return the pod's traffic on the eligible node that would be least utilised, or None if there is no such node."""
    view = situation.view
    pod = candidate.pod
    report = view.loads.get(pod.node)
    assert report is not None
    rates_bps = report.load.directions.map(lambda load: _rate_bps(load, pod.uid))
    options = []
    for node in view.nodes.values():
        if node.name in situation.congested or not _is_eligible(pod, node):
            continue
        inflow = Inflow(node=node.name, level=candidate.level, rates_bps=rates_bps)
        # The node must also stay under the watermark that the pod is evicted for, whether or not it has its own.
        alone = replace(area, ref=node.ref, nodes=frozenset({node.name}), capacity_bps=NO_LIMITS)
        after = utilisation(view, alone, situation.now_s, (*situation.inflows, inflow))
        if after is not None and after.percent < area.watermark.high:
            options.append((after.percent, node, inflow))
    for _, node, inflow in sorted(options, key=lambda option: (option[0], option[1].name)):
        if (
            rooms.fits(pod, node.name)
            and has_resources(view, pod, node)
            and _stays_low(situation, pod, inflow)
        ):
            return inflow
    return None


def _rate_bps(load: DirectionLoad, uid: str) -> int:
    """Return a pod's rate. If a full list lacks the pod, the last entry's rate is an upper bound."""
    bound = min(pod_load.rate_bps for pod_load in load.pods) if len(load.pods) == MAX_PODS else 0
    return next((pod_load.rate_bps for pod_load in load.pods if pod_load.uid == uid), bound)


def _is_eligible(pod: Pod, node: Node) -> bool:
    return (
        node.is_ready
        and not node.is_unschedulable
        and not is_tainted(node)
        and pod.constraints.admits(node.name, node.labels, node.taints)
    )


def _stays_low(situation: Situation, pod: Pod, inflow: Inflow) -> bool:
    """Check the target's own areas. A move within a domain leaves the domain's load unchanged."""
    for area in situation.areas.get(inflow.node, ()):
        if pod.node not in area.nodes:
            after = utilisation(situation.view, area, situation.now_s, (*situation.inflows, inflow))
            if after is None or after.percent >= area.watermark.high:
                return False
    return True
