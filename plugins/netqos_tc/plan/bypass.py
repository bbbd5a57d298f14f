"""Report workloads whose packets bypass the host's IP stack: macvlan, ipvlan, a dedicated NIC, a bridged uplink.

The table `inet netqos` cannot classify these packets; `netqos_tc.plan.edge` takes over those that pass an uplink. The
host cannot see the workload's device, so the routes decide: an address reached through an uplink, or through a macvlan
or ipvlan device, is not behind the host's stack. Frames bridged to or from a NIC also skip the IP hooks,
unless br_netfilter is on.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final

from netqos.linux.network.link_kinds import SIBLING_KINDS, leads_out
from netqos.linux.network.topology import Routes
from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.health import Finding, warning
from netqos.model.ids import PodUid
from netqos.model.levels import Direction
from netqos_tc.model.observed import TcObserved

CODE: Final = "not-enforced-bypass"
"""Marks the whole workload as not enforced, in both directions."""

PARTIAL_CODE: Final = "address-bypasses"
"""Affects only the addresses that the finding names."""


def findings(
    desired: DesiredState, observed: TcObserved, confirmed: Collection[PodUid] = ()
) -> tuple[Finding, ...]:
    """Report each workload with an address that bypasses the host's stack, unless it is `confirmed` at the edge."""
    uplinks = frozenset(uplink.index for uplink in desired.uplinks)
    other_nics = {
        device.master: device.name
        for ifindex, device in observed.devices.items()
        if device.master and ifindex not in uplinks and leads_out(device.kind, device.lower)
    }
    pods = (pod for pod in desired.pods if not pod.host_network)
    pod_findings = (
        _finding(
            pod, list(_reasons(pod, uplinks, observed, is_confirmed=pod.uid in confirmed)), observed.routes
        )
        or _switched(pod, other_nics, observed)
        for pod in pods
    )
    return tuple(finding for finding in pod_findings if finding is not None)


def without_redundant(others: Iterable[Finding], bypass_findings: Iterable[Finding]) -> Iterator[Finding]:
    """Drop the findings about workloads that `bypass_findings` already reports as bypassed entirely."""
    bypassed = {finding.subject for finding in bypass_findings if finding.code == CODE}
    return (finding for finding in others if finding.subject not in bypassed)


def leads_past_the_stack(device: int, uplinks: frozenset[int], observed: TcObserved) -> bool:
    """Check whether a route's device is an uplink or a subinterface of one."""
    known = observed.devices.get(device)
    return device in uplinks or (known is not None and known.kind in SIBLING_KINDS)


def _reasons(
    pod: DesiredPod, uplinks: frozenset[int], observed: TcObserved, *, is_confirmed: bool
) -> Iterator[str]:
    for address in pod.addresses:
        device = _device(observed.routes, address)
        if device is None or (is_confirmed and leads_past_the_stack(device, uplinks, observed)):
            continue
        if reason := _reason(address, device, uplinks, observed):
            yield reason


def _device(routes: Routes, address: str) -> int | None:
    try:
        return routes.device(address)
    except ValueError:  # `owners` reports invalid addresses
        return None


def _reason(address: str, device: int, uplinks: frozenset[int], observed: TcObserved) -> str:
    name = observed.device_name(device)
    version = _version(address)
    if leads_past_the_stack(device, uplinks, observed):
        return f"this node reaches {address} by {name}"
    if not _is_unfiltered_bridge(device, address, observed):
        return ""
    ports = [
        uplink
        for uplink in uplinks
        if uplink in observed.devices and observed.devices[uplink].master == device
    ]
    if not ports:
        return ""
    return f"{name} bridges {address} with {observed.device_name(ports[0])} and br_netfilter is off for IPv{version}"


def _version(address: str) -> int:
    return 6 if ":" in address else 4


def _is_unfiltered_bridge(device: int, address: str, observed: TcObserved) -> bool:
    known = observed.devices.get(device)
    return known is not None and known.kind == "bridge" and _version(address) not in known.filtered


def _switched(pod: DesiredPod, other_nics: Mapping[int, str], observed: TcObserved) -> Finding | None:
    """Report an ingress limit that misses the frames from a NIC which is a port of the pod's bridge, and no uplink."""
    for address in pod.addresses if other_nics and pod.has_limit(Direction.RX) else ():
        bridge = _device(observed.routes, address) or 0
        if bridge in other_nics and _is_unfiltered_bridge(bridge, address, observed):
            return warning(
                PARTIAL_CODE,
                f"pod {pod.name}",
                f"its ingress limits miss what {observed.device_name(bridge)} bridges from {other_nics[bridge]} to "
                f"{address}, because br_netfilter is off for IPv{_version(address)}",
                hint="set net.bridge.bridge-nf-call-iptables and -ip6tables to 1",
            )
    return None


def _finding(pod: DesiredPod, reasons: Sequence[str], routes: Routes) -> Finding | None:
    if not reasons:
        return None
    is_total = len(reasons) == sum(_device(routes, address) is not None for address in set(pod.addresses))
    scope = "" if is_total else " for some of its addresses"
    return warning(
        CODE if is_total else PARTIAL_CODE,
        f"pod {pod.name}",
        f"not enforced{scope}: its packets bypass the node's IP stack (macvlan, ipvlan, a dedicated NIC or "
        f"a bridged uplink): {', '.join(reasons)}",
        hint="on ipvlan or macvlan, this ends with the pod's first packet if the parent is an uplink (Linux 5.16); "
        "on a bridge, set net.bridge.bridge-nf-call-iptables and -ip6tables to 1; see docs/networks.md",
    )
