"""Report how far a backend covers tunnels, traffic within the node and the host's ingress. No I/O."""

from __future__ import annotations

from typing import Final

from netqos.backend import marks
from netqos.backend.identity import subject_of
from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.health import Finding, info, warning
from netqos.model.host_ingress import DOWNLOADS_SUBJECT, downloads_level
from netqos.model.inputs import NO_LIMITS, Tunnel
from netqos.model.levels import Direction

DOWNLOADS_NOT_SHAPED: Final = "host-ingress-not-enforced"
INGRESS_PARTLY_COVERED: Final = "ingress-partly-covered"


def tunnel_hides_levels(
    tunnel: Tunnel, desired: DesiredState, reason: str = "", hint: str = ""
) -> list[Finding]:
    """Report a tunnel whose outer packets count as the host's. Without `reason`, its kind is the cause."""
    if desired.directions.tx.levels is None:
        return []
    return [
        warning(
            "tunnel-hides-levels",
            tunnel.name,
            f"what pods send through the tunnel {tunnel.name} keeps their limits but not their levels, and counts as "
            f"the host's traffic in L0: {reason or f'the packets behind a {tunnel.kind} device are new ones'}",
            hint=hint
            or "use kernel WireGuard; or limit the pods that use this tunnel; or, if a process runs it, "
            "give that process a level under `workloads`",
        )
    ]


def tunnel_not_shaped(tunnel: Tunnel, desired: DesiredState, reason: str, hint: str) -> list[Finding]:
    """Report every workload whose egress level, limit or rules are lost in a tunnel that the backend cannot shape."""
    has_levels = desired.directions.tx.levels is not None
    message = f"egress through the tunnel {tunnel.name} is not enforced and counts as the host's: {reason}"
    return [
        warning("not-enforced-egress", subject_of(pod), message, hint=hint)
        for pod in desired.pods
        if has_levels or pod.is_held(Direction.TX)
    ]


def within_node_pods_only(desired: DesiredState, backend: str) -> list[Finding]:
    """Report that `limits.withinNode` does not cover traffic with the host."""
    if not desired.limits_within_node:
        return []
    return [
        info(
            "within-node-pods-only",
            f"backend {backend}",
            "limits.withinNode covers traffic between pods; traffic with the host, such as a proxy on the node, "
            "is not limited",
            hint="to limit that too, use the tc backend, but not beside an eBPF CNI or Open vSwitch",
        )
    ]


def within_node_ignored(desired: DesiredState, backend: str) -> list[Finding]:
    """Report that a backend does not implement `limits.withinNode`."""
    if not desired.limits_within_node:
        return []
    message = "limits.withinNode has no effect with this backend"
    return [warning("within-node-ignored", f"backend {backend}", message, hint="use the tc backend")]


def packet_rates_ignored(desired: DesiredState, backend: str, reason: str, hint: str) -> list[Finding]:
    """Report, in one finding, the workloads whose packet rates a backend does not enforce."""
    names = [pod.name for pod in desired.pods if pod.packet_rates != NO_LIMITS]
    message = f"not enforced: the packet rates of {_first_of(names)}; {reason}"
    return [warning("packet-rates-ignored", f"backend {backend}", message, hint=hint)] if names else []


def extras_ignored(desired: DesiredState, backend: str) -> list[Finding]:
    """Report that a backend implements no packet rates, bursts, shared limits, weights or marks."""
    reason = "this backend does not support them"
    hint = "use the tc or ebpf backend"
    findings = packet_rates_ignored(desired, backend, reason, hint)
    if names := [pod.name for pod in desired.pods if pod.burst_bytes != NO_LIMITS]:
        message = f"not enforced: the bursts of {_first_of(names)}; {reason}"
        findings.append(warning("bursts-ignored", f"backend {backend}", message, hint=hint))
    if names := sorted({limit.namespace for limit in desired.shared_limits}):
        message = f"not enforced: the shared limits of {_first_of(names)}; {reason}"
        findings.append(warning("shared-limits-ignored", f"backend {backend}", message, hint=hint))
    if desired.shares_by_namespace:
        message = f"not enforced: sharing by namespace (policy.shareBy); {reason}"
        findings.append(warning("shared-limits-ignored", "policy.shareBy", message, hint=hint))
    return findings + marks.not_written(desired, f"the {backend} backend does not mark packets", hint)


def _first_of(names: list[str]) -> str:
    return ", ".join(names[:3]) + (" and others" if len(names) > 3 else "")


def downloads_not_shaped(desired: DesiredState, reason: str, hint: str) -> list[Finding]:
    """Report that the host's downloads do not get the class that `node.hostIngress` asks for. `auto` promises none."""
    if (level := downloads_level(desired)) is None:
        return []
    severity, setting = (info, "auto") if desired.has_only_pulls else (warning, level.name.lower())
    message = f"node.hostIngress is {setting}, but the host's downloads are not shaped: {reason}"
    return [severity(DOWNLOADS_NOT_SHAPED, DOWNLOADS_SUBJECT, message, hint=hint)]


def ingress_partly_covered(pod: DesiredPod, traffic: str) -> Finding:
    """Name the `traffic` that passes a workload's enforced ingress limit and level. Only `explain` shows this."""
    return info(INGRESS_PARTLY_COVERED, subject_of(pod), f"ingress is shaped, except for {traffic}")
