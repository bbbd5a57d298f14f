"""Decide for one direction whether the node's services were protected from a full link. No I/O.

`status`, `explain`, `doctor` and the load Lease all take the answer from here, so none of them can give an all-clear
that another contradicts. netqos does not time the services, so the answer is about the link and the levels.

The first rule that applies decides:

1. Without a total, the levels have no effect.
2. The link was full, and something kept the services from having priority.
3. A steady rate below the total, or a finding, suggests a queue that netqos does not control.
4. The link was full, and lower levels filled it.
5. The link had room, once it has been measured for long enough to show a steady rate.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from netqos.engine.usage.crowding import CROWDED
from netqos.engine.usage.full_time import FULL_FRACTION, HOST, TEST_LOAD, FullTime, User
from netqos.engine.usage.steady_rate import SteadyRate
from netqos.model.composed import PodView
from netqos.model.evidence import TrafficVerdict
from netqos.model.finding_codes import SHAPING_BYPASSED, effect_of
from netqos.model.health import Finding
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.levels import Direction, Level
from netqos.model.mode import MODE_LABEL, Mode
from netqos.model.protection import Protection, Reason
from netqos.model.quantities import format_bandwidth
from netqos.status import host_ingress, schema
from netqos.status.enforcement import Enforcement
from netqos.status.evidence import evidence_of
from netqos.status.findings.repeats import listed
from netqos.status.presentation import full_link, windows
from netqos.status.presentation.full_text import FILLER, SHARED_WITH_HOST, TOO_EARLY, full_time, period
from netqos.status.view import AgentView

_NO_PRIORITY: Final = "services had no priority"
_CANNOT_TELL: Final = "netqos cannot tell whether services had priority"

_OFTEN: Final = 0.05
"""A link that is full for this share of the time carries its total, so a steady mean below that proves nothing."""

_DOWNLOADS_IN_L1: Final = User(HOST, Level.L1, DOWNLOADS_UID)


class Answer(NamedTuple):
    """`message` continues a direction's name, as in `ingress: had room ...`. `hint` is the next step, if any."""

    reason: Reason
    message: str
    hint: str = ""


_USERS_UNKNOWN: Final = Answer(
    Reason.USERS_UNKNOWN,
    f"{_CANNOT_TELL}, because its classes counted too little of that traffic",
    "run `netqosctl doctor` on the node to find traffic that bypasses shaping",
)


def describe(enforcement: Enforcement, direction: Direction) -> schema.ProtectionWire:
    """Convert a direction's answer."""
    answer = assess(enforcement, direction)
    return schema.ProtectionWire(
        state=answer.reason.protection.value,
        reason=answer.reason.value,
        message=answer.message,
        hint=answer.hint,
    )


def assess(enforcement: Enforcement, direction: Direction) -> Answer:
    """Apply the rules to the last five minutes."""
    view = enforcement.view
    not_measured = Answer(Reason.NOT_MEASURED, "not measured yet")
    if view.composition is None:
        return not_measured
    total_bps = view.composition.desired.directions[direction].total_bps
    if total_bps is None:
        step = f"run `kubectl netqos measure {view.node}`, which suggests one"
        return Answer(
            Reason.NO_TOTAL,
            "services get no priority, because the node has no total",
            step if _is_kubernetes(view) else "set node.bandwidth to a little less than the link carries",
        )
    full = full_link.counted_time(view, direction)
    if_full = _full_link(enforcement, direction, full) if _was_full(full) else _crowded(view, direction)
    doubt = _doubting_finding(view, direction)
    # `total-not-reached` reports the same rate, on more evidence. Any other finding knows more about the cause.
    tells_most = doubt.code == "total-not-reached" if doubt else full.share < _OFTEN
    if tells_most and (steady := _steady_rate(view, direction, total_bps)):
        return steady
    if if_full and if_full.reason.is_concern and if_full.reason.protection is Protection.NO_PRIORITY:
        return if_full
    if doubt:
        return Answer(Reason.FINDING, f"{_CANNOT_TELL}: {doubt.message} ({doubt.code})", doubt.hint)
    return if_full or (_room(view, direction, total_bps) if full.seconds else not_measured)


def _was_full(full: FullTime) -> bool:
    """Check that the share rounds to at least 1%."""
    return round(100 * full.share) > 0


def _doubting_finding(view: AgentView, direction: Direction) -> Finding | None:
    return next(
        (
            finding
            for finding in view.findings
            if effect_of(finding.code).doubts_protection and finding.direction in {None, direction}
        ),
        None,
    )


def _steady_rate(view: AgentView, direction: Direction, total_bps: int) -> Answer | None:
    steady = view.steady_rates.get(direction)
    if steady is None or steady.bps is None or steady.bps >= FULL_FRACTION * total_bps:
        return None
    rate = format_bandwidth(round(float(f"{steady.bps:.3g}")))
    when = f" until {period(steady.age_s)} ago" if steady.age_s >= 10 else ""
    effect = "" if view.mode is Mode.OBSERVE else ", in which case services get no priority"
    test = (
        f"run `kubectl netqos measure {view.node}`" if _is_kubernetes(view) else "test the link with iperf3"
    )
    return Answer(
        Reason.STEADY_RATE,
        f"steady at {rate}{when}, below the total of {format_bandwidth(total_bps)}, so the link may be full{effect}; "
        "netqos cannot tell a full link from a job with a slow server",
        f"{test} to find out, and keep the total below what the link carries",
    )


def _room(view: AgentView, direction: Direction, total_bps: int) -> Answer:
    seconds, bursts = full_link.last_minutes(view, direction)
    if _was_full(bursts):
        return Answer(
            Reason.FEW_SAMPLES,
            "bursts have filled it, but netqos has too few samples to tell how often",
            "ask again in a minute",
        )
    steady = view.steady_rates.get(direction, SteadyRate())
    if steady.is_undecided:
        return Answer(Reason.TOO_EARLY, TOO_EARLY)
    when = (
        f"{'for over 99% of' if seconds.full_s or bursts.full_s else 'in'} the last {period(seconds.seconds)}"
    )
    if steady.bps and steady.bps >= FULL_FRACTION * total_bps:
        when = "since its total was lowered"
    if view.observation is None:
        basis = "judged by 1 s averages, because an enforcing node does not sample bursts"
    elif doubt := view.short_intervals[direction].doubt:
        basis = f"judged by 1 s averages; bursts are not measured, because {doubt}"
    else:
        basis = "also in samples of 20 ms"
    return Answer(Reason.BELOW_TOTAL, f"had room {when}, {basis}")


def _full_link(enforcement: Enforcement, direction: Direction, full: FullTime) -> Answer:
    """Say how often the link was full and who filled it, and then whether services had priority."""
    view = enforcement.view
    recently_full = full_link.recently_full(view, direction)
    assert recently_full is not None
    user_bytes = full.user_bytes if recently_full.users else Counter()
    if view.mode is Mode.OBSERVE:
        answer = _observing(view, direction, user_bytes)
    else:
        answer = _not_shaped(enforcement, direction, user_bytes) or (
            _shaped(view, direction, full) if user_bytes else _USERS_UNKNOWN
        )
    start = full_time(
        recently_full.full_share,
        recently_full.window_s,
        in_bursts=recently_full.in_bursts,
        users=[(user.name, user.level, user.share) for user in recently_full.users],
    )
    return answer._replace(message=f"{start}; {answer.message}")


def _observing(view: AgentView, direction: Direction, user_bytes: Counter[User]) -> Answer:
    step = "set `node.mode: enforce` in the configuration file and run `systemctl reload netqosd`"
    if _is_kubernetes(view):
        step = f"run `kubectl label node {view.node} {MODE_LABEL}={Mode.ENFORCE.value} --overwrite`"
    if view.composition and not view.composition.desired.enabled:
        step = f"switch network QoS on (policy.enable, or the NodeSLO), then {step}"
    hint = f"to enforce the levels, {step}"
    if rivals := _rivals(view, direction, user_bytes):
        hint += f"; {rivals.hint}"
    return Answer(Reason.OBSERVING, f"{_NO_PRIORITY}, because the node only observes", hint)


def _not_shaped(enforcement: Enforcement, direction: Direction, user_bytes: Counter[User]) -> Answer | None:
    """Report levels that are not enforced: on the node, for a bypassed pod, or for a pod that filled the link."""
    view = enforcement.view
    hint = "follow the hints of the findings in `status`"
    if obstacle := enforcement.levels(direction).obstacle:
        if view.composition and not view.composition.desired.enabled:
            hint = "switch network QoS on (policy.enable, or the NodeSLO)"
        return Answer(
            Reason.NOT_ENFORCED, f"{_NO_PRIORITY}, because levels are not enforced: {obstacle}", hint
        )
    pods = view.composition.pods if view.composition else ()
    if bypassed := [
        pod.full_name
        for pod in pods
        if evidence_of(view, pod.uid, direction).verdict is TrafficVerdict.BYPASSED
    ]:
        return Answer(
            Reason.BYPASSED,
            f"{_NO_PRIORITY}, because the traffic of {listed(bypassed)} bypasses netqos",
            next((finding.hint for finding in view.findings if finding.code == SHAPING_BYPASSED), hint),
        )
    for pod in _busiest_pods(view, user_bytes):
        if pod.level is Level.L2 and (obstacle := enforcement.level(pod, direction).obstacle):
            message = f"{_NO_PRIORITY}, because the level of {pod.full_name} is not enforced: {obstacle}"
            return Answer(Reason.NOT_ENFORCED, message, hint)
    return None


def _shaped(view: AgentView, direction: Direction, full: FullTime) -> Answer:
    user_bytes = full.user_bytes
    # The time that raises no alarm is left out, or a long job in L2 or a long pull would hide a job in L1.
    rest = full.without(lambda filler: filler.is_l2 or filler.pod == DOWNLOADS_UID)
    rest_bytes = rest.user_bytes
    del rest_bytes[_DOWNLOADS_IN_L1]
    if _was_full(rest) and (rivals := _rivals(view, direction, rest_bytes, is_always=rest is full)):
        return rivals
    if crowded := _crowded(view, direction):
        return crowded
    backends = view.backends.values()
    for finding in (finding for backend in backends for finding in backend.findings):
        if effect_of(finding.code).doubts_priority:
            return Answer(Reason.FINDING, f"{_CANNOT_TELL}: {finding.message} ({finding.code})", finding.hint)
    reason = Reason.LOWER_LEVEL
    message = "netqos gave services priority over L2"
    if _rivals(view, direction, user_bytes):
        reason = Reason.SHARED_WITH_HOST
        message = SHARED_WITH_HOST
    elif moved := _busiest_pods(view, _moved_to_l2(view, user_bytes)):
        message = f"services have had priority since {_names(moved)} moved to L2"
    if direction is Direction.RX and (missed := _missed_downloads(view)):
        hint = "if a service is slow, see docs/windows.md for the downloads that windows leave alone"
        return Answer(reason, f"{message}, but {missed}", hint)
    return Answer(reason, message)


def _crowded(view: AgentView, direction: Direction) -> Answer | None:
    """Repeat `level-crowded`. It can outlast the full time, which is forgotten a whole minute at once."""
    for finding in view.findings:
        if finding.code == CROWDED and finding.direction is direction:
            return Answer(Reason.SAME_LEVEL, f"{_NO_PRIORITY} at times: {finding.message}", finding.hint)
    return None


def _missed_downloads(view: AgentView) -> str:
    """Name the downloads that are shaped, but whose bursts can still queue before they reach the node."""
    assert view.composition is not None
    total_bps = view.composition.desired.directions.rx.total_bps or 0
    return windows.missed_downloads(view.windows, view.composition.pods, total_bps=total_bps)


def _rivals(
    view: AgentView, direction: Direction, user_bytes: Counter[User], *, is_always: bool = True
) -> Answer | None:
    """Report that most of the traffic was in the services' own level or above, unless its pods have left since.

    Without `is_always`, `user_bytes` covers only a part of the time at a full link.
    """
    no_priority = _NO_PRIORITY if is_always else f"{_NO_PRIORITY} at times"
    rivals = Counter({user: count for user, count in user_bytes.items() if user.level is not Level.L2})
    rivals -= _moved_to_l2(view, user_bytes)
    if 2 * rivals.total() <= user_bytes.total():
        return None
    by_name: Counter[tuple[str, Level]] = Counter()
    for user, count in rivals.items():
        by_name[user.name, user.level] += count
    ((name, level), _count) = by_name.most_common(1)[0]
    place = "their own level" if level is Level.L1 else "the level above theirs"
    if name == HOST:
        return Answer(
            Reason.HOST_TRAFFIC,
            f"{no_priority} over the host's traffic, which is in {place}",
            f"{_host_step(view, direction)} (docs/tasks/host-traffic.md)",
        )
    of_level = {user: count for user, count in rivals.items() if user.level is level}
    # Pods that have ended are known only by their namespace.
    pods = [] if name == TEST_LOAD else _busiest_pods(view, of_level)
    names = _names(pods) or name
    move = f"move the batch jobs among {names}" if len(pods) > 1 else f"if {names} is batch work, move it"
    if name == TEST_LOAD:
        step = "ask again while your own jobs run"
    elif _is_kubernetes(view) and all(pod.namespace for pod in pods):
        step = f"{move} to L2, with policy.batchPods or the label koordinator.sh/qosClass=BE"
    else:
        step = f"{move} to L2, with `level: l2` under `workloads`"
    return Answer(Reason.SAME_LEVEL, f"{no_priority}, because {names} filled it in {place}", step)


def _host_step(view: AgentView, direction: Direction) -> str:
    """Say how to shape the host's traffic, without suggesting a setting that the node already has."""
    if direction is Direction.TX:
        return "give the host service that sends it `level: l2` under `workloads`"
    if host_ingress.ports(view):
        return "node.hostIngress: auto shapes only image pulls, so set it to l1 or l2 if this is another download"
    if host_ingress.configured_level(view):
        return "give the host service that receives it `level: l2` under `workloads`"
    return "shape its downloads, with node.hostIngress or with `level: l2` under `workloads`"


def _moved_to_l2(view: AgentView, user_bytes: Counter[User]) -> Counter[User]:
    """Return the bytes that pods which are now in L2 moved in a higher level."""
    pods = view.composition.pods if view.composition else ()
    in_l2 = {pod.uid for pod in pods if pod.level is Level.L2}
    return Counter(
        {
            user: count
            for user, count in user_bytes.items()
            if user.level is not Level.L2 and user.pod in in_l2
        }
    )


def _busiest_pods(view: AgentView, user_bytes: Mapping[User, int]) -> list[PodView]:
    """Return the busy ones of these users that are still on the node, the busiest first."""
    pods = {pod.uid: pod for pod in (view.composition.pods if view.composition else ())}
    ranked = Counter(user_bytes).most_common()
    busy = (user for user, count in ranked if count >= FILLER * ranked[0][1])
    return [pods[uid] for uid in dict.fromkeys(user.pod for user in busy) if uid in pods]


def _names(pods: Iterable[PodView]) -> str:
    return listed([pod.full_name for pod in pods])


def _is_kubernetes(view: AgentView) -> bool:
    return "pods" in view.sources or view.mode_source == "label"
