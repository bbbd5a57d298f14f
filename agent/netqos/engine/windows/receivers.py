"""Choose the receivers that the window programs follow, and the group of each.

A *receiver* is a pod, a host workload, the class of the host's downloads, or the rest of the host. Its windows are
lowered while another receiver in the same or a higher level is *active*, which means that it has lately received
anything. The rest of the host is in L0, and is also bounded beside a light pod in any level.

TCP cannot take back a large offer. So the rule does not wait for a download: an idle receiver joins its level's group
as soon as another receiver is active. A receiver for which the rule does not hold is in `Group.UNBOUNDED`.

For example, only a job in L1 is active, and the programs follow it, an idle pod in L2 and the host. The job and the
rest of the host are unbounded. The pod in L2 is in the group L2, and the host's downloads are in the group L1.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Set
from typing import NamedTuple

from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.host_ingress import DOWNLOADS_UID, downloads_level, is_shaped
from netqos.model.ids import PodUid
from netqos.model.levels import Level
from netqos.model.windows import REST_OF_HOST_UID, Group, Treatment


class Receiver(NamedTuple):
    """A receiver's level, and the reason why the programs do not follow it, if there is one.

    A receiver that `is_service` is a host-network pod or host workload in L1 or L0 that has a class of its own, and
    has not been heavy. `host_owners` gives its connections to no receiver, so they keep their windows.
    """

    level: Level
    exclusion: Treatment | None = None
    is_service: bool = False


def choose(
    desired: DesiredState, heavy: Set[PodUid], *, only_l2: bool, has_unshaped_pulls: bool = False
) -> dict[PodUid, Receiver]:
    """Return the receivers. A pod in L1 or L0 is one only if it is `heavy`, or on the host's network.

    With `has_unshaped_pulls`, `node.hostIngress` is `auto` and gives the host's downloads no class on this node.
    """
    if desired.directions.rx.levels is None:
        return {}
    host_level = downloads_level(desired)
    # The process behind a tun device may carry the pods' traffic over TCP, which would then be bounded twice.
    may_carry_pods = any(tunnel.kind == "tun" for tunnel in desired.tunnels)
    has_host = (host_level is not None or has_unshaped_pulls) and not (only_l2 or may_carry_pods)
    receivers = {}
    for pod in desired.pods:
        is_on_host = not pod.addresses
        is_wanted = pod.level is Level.L2 or (pod.uid in heavy and not only_l2)
        if is_on_host and has_host and is_shaped(pod, desired):
            receivers[pod.uid] = Receiver(pod.level, _rule_exclusion(pod), is_service=not is_wanted)
        elif is_wanted:
            receivers[pod.uid] = Receiver(
                pod.level, Treatment.HOST if pod.host_network else _rule_exclusion(pod)
            )
    if has_host:
        if host_level is not None:
            receivers[DOWNLOADS_UID] = Receiver(host_level)
        receivers[REST_OF_HOST_UID] = Receiver(Level.L0)
    elif host_level is Level.L2 or (host_level is not None and not only_l2):
        receivers[DOWNLOADS_UID] = Receiver(host_level, Treatment.HOST)
    return receivers


def _rule_exclusion(pod: DesiredPod) -> Treatment | None:
    """The programs cannot tell which connections a rule moves to another level, whose due is different."""
    return None if all(rule.level in {None, pod.level} for rule in pod.rules.rx) else Treatment.RULE


def groups(
    receivers: Mapping[PodUid, Receiver], active: Mapping[PodUid, Level] | None, *, heavy: Set[PodUid]
) -> dict[PodUid, Group]:
    """Return each receiver's group. `active` is None while nothing has been measured, and anybody may be active."""
    at_or_above = {
        level: {uid for uid, other in (active or {}).items() if other.value <= level.value} for level in Level
    }
    light_pods = at_or_above[Level.L2] - heavy - {DOWNLOADS_UID}

    def group_of(uid: PodUid, receiver: Receiver) -> Group:
        is_rest_of_host = uid == REST_OF_HOST_UID
        has_bystander = (
            active is None
            or _has_other(at_or_above[receiver.level], uid)
            or (is_rest_of_host and _has_other(light_pods, uid))
        )
        if receiver.exclusion or receiver.is_service or not has_bystander:
            return Group.UNBOUNDED
        return Group.HOST if is_rest_of_host else Group.of(receiver.level)

    return {uid: group_of(uid, receiver) for uid, receiver in receivers.items()}


def is_lowering(
    group_of: Mapping[PodUid, Group], active: Mapping[PodUid, Level] | None, *, heavy: Set[PodUid]
) -> bool:
    """Check whether the windows are active. Beside a lone job they are not, although idle receivers have a lease."""
    unbounded = {uid for uid, group in group_of.items() if group is Group.UNBOUNDED}
    return bool(group_of.keys() - unbounded) and (active is None or bool(active.keys() - (heavy & unbounded)))


def _has_other(uids: Iterable[PodUid], own: PodUid) -> bool:
    return any(uid != own for uid in uids)
