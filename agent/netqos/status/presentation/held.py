"""Say what holds a pod back now, who uses that bandwidth, and what to change. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple, assert_never

from netqos.engine.pods.level import KUBERNETES_CLASS
from netqos.engine.usage.crowding import busiest
from netqos.engine.usage.full_time import HOST, TEST_LOAD
from netqos.engine.usage.host_ports import HEAVY_BPS
from netqos.engine.usage.record import REACHED, Cause, Use
from netqos.model.composed import PodView
from netqos.model.desired import NOTHING, DesiredState
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.ids import PodUid
from netqos.model.levels import Direction, Level
from netqos.model.protection import Reason
from netqos.model.quantities import format_bandwidth, rounded
from netqos.status.enforcement import Enforcement
from netqos.status.presentation import full_link, protection, steps
from netqos.status.view import AgentView

_MAX_USERS, _MIN_USER = 3, 0.02
"""So many other users of the link are named, if each has this fraction of the total."""

_MIN_RIVAL: Final = 0.25
"""A namespace with less than this fraction of a pod's rate is not suggested for L2. The pod would gain little."""

_NO_REQUESTS: Final = (
    "The pod is in L2 because it has no CPU or memory requests. "
    "If it is a service, move it to L1: add requests"
)
_ASK_FOR_L1: Final = (
    ", label it koordinator.sh/qosClass=LS, or give its namespace defaultLevel: l1 in policy.namespaces"
)
"""The remedies that need l1 among the namespace's `levels`. Requests give L1 without that."""


class _User(NamedTuple):
    name: str
    level: Level
    bps: float


def possible_causes(view: AgentView, pod: PodView, direction: Direction) -> set[Cause]:
    """Return the causes whose settings a pod has."""
    settings = {
        Cause.LIMIT: pod.limits[direction].bps,
        Cause.PACKET_RATE: pod.packet_rates[direction].value,
        Cause.SHARED_LIMIT: pod.shared_bps(direction),
        Cause.LEVEL: view.composition and view.composition.desired.directions[direction].levels,
    }
    return {cause for cause, setting in settings.items() if setting}


def describe(enforcement: Enforcement, pod: PodView) -> str:
    """Return the summary of `explain`: whether the node's services were protected, and then what holds this pod."""
    view = enforcement.view
    answers = {direction: protection.assess(enforcement, direction) for direction in Direction}
    reasons = {answer.reason for answer in answers.values()}
    has_concern = any(reason.is_concern for reason in reasons)
    sentences = [*dict.fromkeys(_link_sentences(answers)), *full_link.other_users(view, pod)]
    if causes := _causes(enforcement, pod):
        sentences.append(causes)
    elif full_directions := _directions_of_full_level(view, pod):
        sentences.append(
            f"No limit holds this pod back now. Other pods fill its level {pod.level.name}, "
            f"so its {' and '.join(full_directions)} can wait there."
        )
    elif has_concern or Reason.NO_TOTAL in reasons:
        sentences.append(
            "netqos does not hold this pod back now, but its packets can wait or get lost on a full link."
        )
    elif view.observation is None:
        sentences.append("No limit or level holds this pod back now.")
    else:
        sentences.append("netqos only observes, and no limit would hold this pod back now.")
    if pod.level is Level.L2 and Reason.OBSERVING in reasons:
        sentences.append("This pod is in L2, so it would yield to the other levels.")
    elif pod.level is Level.L2 and Reason.LOWER_LEVEL in reasons and not causes:
        sentences.append("This pod is in L2, so it does not have that priority.")
    return " ".join((*sentences, *_volume_sentences(view, pod)))


def _volume_sentences(view: AgentView, pod: PodView) -> Iterator[str]:
    """Warn that a pod's limit does not hold for the host's present traffic, which may be on behalf of that pod."""
    for direction in Direction:
        host_bps = view.links[direction].latest.host_bps
        if host_bps >= HEAVY_BPS and (pod.limits[direction].bps or pod.shared_bps(direction)):
            ports = full_link.port_names(view.host_ports[direction].port_bps)
            yield (
                f"The host itself has an {direction.pod_word} of {_rate(host_bps)}{f', on {ports}' if ports else ''}. "
                f"If that is a volume of this pod, the pod's limit does not apply to it ({steps.VOLUMES_PAGE})."
            )


def _link_sentences(answers: Mapping[Direction, protection.Answer]) -> Iterator[str]:
    """Yield each distinct answer and its next step, a concern first. Skip a direction that is not measured yet."""
    ranked = sorted(
        dict.fromkeys(answers.values()),
        key=lambda answer: (not answer.reason.is_concern, answer.reason is Reason.BELOW_TOTAL),
    )
    for answer in ranked:
        if answer.reason is not Reason.NOT_MEASURED:
            names = " and ".join(
                direction.pod_word for direction in Direction if answers[direction] == answer
            )
            yield f"The node's {names}: {answer.message}."
            if answer.hint:
                yield f"{answer.hint[0].upper()}{answer.hint[1:]}."


def _causes(enforcement: Enforcement, pod: PodView) -> str:
    """Return a sentence for each direction in which a pod is held, or one that says that this is unknown."""
    view = enforcement.view
    usage = view.usage
    measured = [direction for direction in Direction if (pod.uid, direction) in usage.since_s]
    if not measured:
        return "This pod's traffic is not measured, so netqos cannot tell what holds it back."
    held = {
        direction: cause
        for direction in measured
        for cause in possible_causes(view, pod, direction)
        if cause is usage.cause((pod.uid, direction))
    }
    sentences = [_sentence(enforcement, pod, direction, cause) for direction, cause in held.items()]
    if Cause.LEVEL in held.values() and _is_in_l2_without_requests(pod):
        sentences.append(f"{_NO_REQUESTS}{_ASK_FOR_L1 if Level.L1 in pod.allowed_levels else ''}.")
    return " ".join(sentences)


def _directions_of_full_level(view: AgentView, pod: PodView) -> list[str]:
    """Return the directions in which the pod has traffic, while its level holds other pods back.

    The counters cannot tell a pod that wants little from one whose small window waits behind those pods.
    """
    usage = view.usage
    names = []
    for direction in Direction:
        uses = usage.latest.uses[direction]
        active = {uid for uid, use in uses.items() if use.level is pod.level and use.rate_bps}
        if pod.uid in active and any(usage.cause((uid, direction)) is Cause.LEVEL for uid in active):
            names.append(direction.pod_word)
    return names


def _is_in_l2_without_requests(pod: PodView) -> bool:
    """Check that the Kubernetes class BestEffort chose the level, which only happens if no other input does."""
    return pod.level is Level.L2 and pod.level_source == KUBERNETES_CLASS


def _sentence(enforcement: Enforcement, pod: PodView, direction: Direction, cause: Cause) -> str:
    view = enforcement.view
    use = view.usage.waits[pod.uid, direction][-1].use
    verb = "would be" if view.observation else "is"
    start = f"This pod's {direction.pod_word} of {_rate(use.rate_bps)} {verb} held back by"
    match cause:
        case Cause.LIMIT:
            limit = pod.limits[direction]
            burst = "" if use.is_bulk else ", or give it a burst"
            return f"{start} its own limit of {_rate(limit.bps or 0)}: raise that ({limit.source}){burst}."
        case Cause.PACKET_RATE:
            rate = pod.packet_rates[direction]
            return f"{start} its packet rate of {rate.value or 0} a second: raise that ({rate.source})."
        case Cause.SHARED_LIMIT:
            own = ", and its own limit" if use.is_at_limit else ""
            return f"{start} {_shared_limit(view, pod, direction)}: raise sharedLimits in policy.namespaces{own}."
        case Cause.LEVEL if team_bps := enforcement.parts_bps[direction].get(pod.uid):
            return f"{start} {_part(view, pod, direction, team_bps)}."
        case Cause.LEVEL:
            return f"{start} its level {pod.level.name}{_level(view, pod, direction)}."
        case _:
            assert_never(cause)


def _shared_limit(view: AgentView, pod: PodView, direction: Direction) -> str:
    uses = view.usage.latest.uses[direction]
    pods = view.composition.pods if view.composition else ()
    others_bps = sum(
        uses[other.uid].rate_bps
        for other in pods
        if other.shared_limit == pod.shared_limit and other.uid != pod.uid and other.uid in uses
    )
    others = f", of which its other pods use {_rate(others_bps)}" if others_bps else ""
    return f"the shared limit of {_rate(pod.shared_bps(direction) or 0)} for {pod.namespace}{others}"


def _part(view: AgentView, pod: PodView, direction: Direction, team_bps: int) -> str:
    pods = view.composition.desired.pods if view.composition else ()
    others = (
        other for other in pods if other.level is pod.level and other.namespace != (pod.namespace or pod.uid)
    )
    rivals = busiest(others, view.usage.latest.uses[direction])
    named = " and ".join(f"{rival} uses {_rate(bps)}" for rival, bps in rivals.items())
    owner = "the host's" if pod.uid == DOWNLOADS_UID else "its namespace's"
    beside = f", while {named}" if named else ""
    return f"{owner} part of {pod.level.name}, which is {_rate(team_bps)} now{beside}: {_more_for_team(pod)}"


def _more_for_team(pod: PodView) -> str:
    """Say how the pod's team can get a larger part of its level."""
    if pod.uid == DOWNLOADS_UID:
        return "the host's downloads count as one namespace (policy.shareBy)"
    return f"if {pod.namespace or pod.name} needs more, raise its weight in policy.namespaces"


def _level(view: AgentView, pod: PodView, direction: Direction) -> str:
    desired = view.composition.desired if view.composition else NOTHING
    uses = view.usage.latest.uses[direction]
    node = desired.directions[direction]
    users = [
        user
        for user in _users(view, desired, pod, direction)
        if user.bps >= _MIN_USER * (node.total_bps or 0)
    ]
    users = sorted(users, key=lambda user: -user.bps)[:_MAX_USERS]
    team = pod.namespace or pod.name
    named = " and ".join(
        f"{'the rest of ' if user.name == team else ''}{user.name} uses {_rate(user.bps)} in {user.level.name}"
        for user in users
    )
    level_bps = sum(use.rate_bps for use in uses.values() if use.level is pod.level)
    ceiling_bps = node.levels[pod.level].ceiling_bps if node.levels else 0
    headroom_bps = sum(
        decision.headroom_bps for unit, decision in view.loop.decisions.items() if unit.direction is direction
    )
    own_bps = view.usage.waits[pod.uid, direction][-1].use.rate_bps
    # The host's traffic in L0 belongs to no team.
    other_teams = {user.name for user in users if user.level is pod.level} - {team}
    has_other_team = bool(other_teams - {HOST} if pod.level is Level.L0 else other_teams)
    if rivals := [
        user.name
        for user in users
        if user.level is pod.level is not Level.L2
        and user.name not in {HOST, TEST_LOAD}
        and user.bps >= _MIN_RIVAL * own_bps
    ]:
        pods = view.composition.pods if view.composition else ()
        busy = [
            other
            for other in pods
            if (other.namespace or other.name, other.level) == (rivals[0], pod.level)
            and other.uid != pod.uid
            and other.uid in uses
            and uses[other.uid].rate_bps >= _MIN_USER * (node.total_bps or 0)
        ]
        step = f"if {rivals[0]} runs batch jobs, move them to L2, {steps.ways_to_l2(busy)}"
    elif ceiling_bps < (node.total_bps or 0) and level_bps >= REACHED * ceiling_bps:
        step = f"raise the level's ceiling of {_rate(ceiling_bps)} (policy.levels)"
    elif users and _is_in_l2_without_requests(pod):
        return f", while {named}"  # `_causes` adds the remedy, once for both directions
    elif desired.shares_by_namespace and has_other_team:
        step = f"the namespaces share {pod.level.name} by weight; {_more_for_team(pod)}"
    elif any(user.level is pod.level for user in users) and _has_equal_share(pod, uses):
        step = f"it gets its equal share of {pod.level.name}, as intended"
        if any(user.level is not pod.level for user in users):
            step += "; if the level needs more, change the guarantees (policy.levels)"
    elif any(user.level is not pod.level for user in users):
        step = "if it needs more, change the guarantees (policy.levels), or limit the others"
    elif headroom_bps and not users:
        step = f"{_rate(headroom_bps)} stays unused to keep other pods fast (loop.ingressHeadroom)"
    else:
        step = "limit the others" if users else "the link is full, so raise the total if it can carry more"
    return f", while {named}: {step}" if users else f": {step}"


def _has_equal_share(pod: PodView, uses: Mapping[PodUid, Use]) -> bool:
    """Check that a pod gets about as much as a busy one of its level, in which it is not alone."""
    active = {uid for uid, use in uses.items() if use.level is pod.level and use.rate_bps}
    return len(active) > 1 and pod.uid in active and not uses[pod.uid].is_light


def _users(view: AgentView, desired: DesiredState, pod: PodView, direction: Direction) -> Iterator[_User]:
    """Yield each level's busiest namespaces, without this pod, and the host."""
    uses = view.usage.latest.uses[direction]
    for level in Level:
        others = (other for other in desired.pods if other.level is level and other.uid != pod.uid)
        yield from (_User(name, level, bps) for name, bps in busiest(others, uses).items())
    if (downloads := uses.get(DOWNLOADS_UID)) and pod.uid != DOWNLOADS_UID:
        yield _User(HOST, downloads.level, downloads.rate_bps)
    means = [
        view.rates.around(decision)
        for unit, decision in view.loop.decisions.items()
        if unit.direction is direction
    ]
    pods_bps = sum(use.rate_bps for use in uses.values() if use.level is Level.L0)
    yield _User(HOST, Level.L0, sum(mean.rates_bps.l0 + mean.host_bps for mean in means) - pods_bps)


def _rate(bps: float) -> str:
    return format_bandwidth(rounded(round(bps)))
