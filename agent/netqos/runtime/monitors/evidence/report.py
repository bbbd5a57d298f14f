"""Describe the verdicts, and make the warnings for bypassed pods and for unlimited local traffic. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final

from netqos.engine.evidence import RECURRENCE_S
from netqos.model.composed import PodView
from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.evidence import Evidence, TrafficVerdict
from netqos.model.finding_codes import WITHIN_NODE_NOT_LIMITED
from netqos.model.health import Finding, warning
from netqos.model.ids import PodUid
from netqos.model.inputs import NO_LIMITS
from netqos.model.levels import Direction
from netqos.model.pod_networks import CALICO_EBPF
from netqos.runtime.backends.choice import EBPF, Choice
from netqos.runtime.monitors.evidence.tracks import Cause, Track
from netqos.status.findings.repeats import listed, merge_subjects

_NO_TRAFFIC: Final = Evidence(TrafficVerdict.NO_TRAFFIC)


def of_track(track: Track, problems: Mapping[int, str], other_nics: str) -> Evidence:
    """Describe a verdict. `problems` says why a device has no counting program."""
    verdict = track.check.reported
    if verdict is TrafficVerdict.BYPASSED:
        repeats = (
            f"; this recurs, so it stays reported for {RECURRENCE_S / 60:g} minutes"
            if track.check.is_recurring
            else ""
        )
        return Evidence(verdict, f"its traffic with other machines {_path(track.cause, other_nics)}{repeats}")
    if verdict is TrafficVerdict.NOT_CHECKED:
        reason = "its device carries more than its classes count, which may be traffic within the node"
        reasons = dict.fromkeys((reason, *(problems[index] for index in track.devices if index in problems)))
        return _not_checked("; ".join(reasons), other_nics if track.is_limited else "")
    return (
        Evidence(verdict, verified_s=track.check.verified_s)
        if verdict is TrafficVerdict.VERIFIED
        else _NO_TRAFFIC
    )


def of_untracked(pod: DesiredPod, direction: Direction, other_nics: str, *, has_device: bool) -> Evidence:
    """Say why a pod is not checked."""
    if has_device:
        return _not_checked("no backend shapes and counts this traffic", "")
    reason = "it uses the host network" if pod.host_network else "it has no device of its own on the node"
    return _not_checked(reason, other_nics if pod.has_limit(direction) else "")


def _not_checked(reason: str, other_nics: str) -> Evidence:
    caveat = (
        f"; the node also has traffic on {other_nics}, where its limit does not apply" if other_nics else ""
    )
    return Evidence(TrafficVerdict.NOT_CHECKED, reason + caveat)


def _path(cause: Cause, other_nics: str) -> str:
    if cause is Cause.OTHER_NIC:
        return f"is not limited on a NIC that is no uplink ({other_nics or 'see `ip route`'})"
    return "bypasses shaping" + (" through eBPF host routing" if cause is Cause.SKIPPED else "")


def findings(
    tracks: Mapping[PodUid, Sequence[Track]],
    pods: Sequence[PodView],
    choice: Choice,
    other_nics: str,
    *,
    shared_nics: str = "",
    pod_network: str = "",
) -> tuple[Finding, ...]:
    """Return the warning for the bypassed pods, if there are any.

    `shared_nics` names the devices below the uplinks that also carry other subinterfaces.
    """
    bypassed = [
        (pod, track)
        for pod in pods
        for track in tracks.get(pod.uid, ())
        if track.check.reported is TrafficVerdict.BYPASSED
    ]
    if not bypassed:
        return ()
    names = merge_subjects((pod.full_name, track.direction) for pod, track in bypassed)
    traffic = " and the ".join(
        f"{direction.pod_word} of {names[direction]}" for direction in Direction if direction in names
    )
    subjects = {pod.subject for pod, _track in bypassed}
    finding = warning(
        "shaping-bypassed",
        subjects.pop() if len(subjects) == 1 else f"{len(subjects)} pods",
        f"traffic with other machines bypasses shaping, so levels and limits miss some or all of the {traffic}",
        hint="; ".join(
            _hints(
                {track.cause for _pod, track in bypassed},
                choice,
                other_nics,
                shared_nics,
                pod_network=pod_network,
            )
        ),
    )
    return (finding,)


def within_node_findings(
    desired: DesiredState, skipped: Collection[PodUid], choice: Choice
) -> tuple[Finding, ...]:
    """Warn that `limits.withinNode` misses the packets that reach the `skipped` pods past their host-side devices.

    Both pods' limits are applied on the receiver's device, so a receiver without a limit counts too.
    """
    names = [pod.name for pod in desired.pods if pod.uid in skipped]
    if (
        not names
        or not desired.limits_within_node
        or all(pod.limits_bps == NO_LIMITS for pod in desired.pods)
    ):
        return ()
    finding = warning(
        WITHIN_NODE_NOT_LIMITED,
        "pods",
        f"the CNI has lately handed packets to {listed(names)} past the host-side device, so limits.withinNode "
        "applies neither the sender's nor the receiver's limit to such traffic between pods",
        hint="; ".join(
            _hints({Cause.SKIPPED}, choice, other_nics="", shared_nics="", pod_network=desired.pod_network)
        ),
    )
    return (finding,)


def _hints(
    causes: set[Cause], choice: Choice, other_nics: str, shared_nics: str, *, pod_network: str
) -> Iterator[str]:
    if Cause.UPLINK in causes and shared_nics:
        yield f"another VLAN or subinterface shares the uplink's wire, so set node.uplinks: [{shared_nics}]"
    if Cause.OTHER_NIC in causes:
        yield f"add {other_nics or 'the other NIC'} to node.uplinks with a bandwidth of its own, or it shares the total"
    if causes != {Cause.OTHER_NIC} and EBPF not in choice.names:
        if choice.setting:
            yield f"`{choice.setting}` selects {', '.join(choice.names)}: remove that setting, or choose ebpf"
        else:
            yield f"try the ebpf backend with `backends: [ebpf]` (auto chose {choice.reason})"
    if Cause.SKIPPED in causes:
        yield "set backendOptions.ebpf.podNamespaces to the folder of the pods' namespaces, usually /run/netns"
        if pod_network == CALICO_EBPF:
            yield "or set bpfRedirectToPeer: Disabled in Calico's FelixConfiguration, which needs no CAP_SYS_ADMIN"
    if Cause.UPLINK in causes:
        yield "check node.uplinks, and run `netqosctl doctor` to find flowtables and redirects"
