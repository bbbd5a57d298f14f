"""Recognise the bandwidth limits that a CNI enforces, from its kernel objects. No I/O.

The CNI bandwidth plugin limits a pod's ingress with a tbf (since its version 1.6, an HTB with class 1:30) on the host
end of the veth pair. For egress it redirects to an IFB that has another such qdisc. Calico creates the same objects,
also for running pods. Cilium's bandwidth manager sets departure times from its `cilium_throttle` map, and fq on the
uplink enforces them.

An ingress limiter does not count beside a pod network that can hand packets to a pod past it. Calico's eBPF mode does
so for the connections that are older than the limit.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterator

from netqos.engine.pods.cni import abbreviate
from netqos.host.network.coexistence import CALICO_IFB_PREFIX, Device, ScanResult
from netqos.linux.network.link_kinds import POD_KINDS
from netqos.linux.traffic_control.tc import Qdisc
from netqos.model.health import Finding, info
from netqos.model.inputs import CniLimiter, CniLimiters
from netqos.model.levels import PerDirection
from netqos.model.pod_networks import MAY_SKIP_POD_DEVICES
from netqos.model.quantities import format_bandwidth

THROTTLE_MAP = "cilium_throttle"
_LONGEST_DEVICE_NAME = 15


def detect_cni_limits(seen: ScanResult, uplinks: Collection[int], *, pod_network: str = "") -> CniLimiters:
    """Describe the CNI's limiter for each address and direction. `uplinks` are ifindexes."""
    limiters_by_address: dict[str, PerDirection[CniLimiter]] = {}
    qdiscs: dict[CniLimiter, Qdisc] = {}
    for device in _pod_devices(seen, uplinks):
        tx = _egress_limiter(device, seen)
        rx = {} if pod_network in MAY_SKIP_POD_DEVICES else _ingress_limiter(device)
        qdiscs |= tx | rx
        if tx or rx:
            held = PerDirection(tx=next(iter(tx), ""), rx=next(iter(rx), ""))
            limiters_by_address |= dict.fromkeys(seen.behind.get(device.index, ()), held)
    manager = next(_cilium_managers(seen, frozenset(uplinks)), "")
    return CniLimiters(
        by_address=limiters_by_address,
        of_all=PerDirection(tx=manager, rx=""),
        rates_bps={name: qdisc.rate_bps for name, qdisc in qdiscs.items()},
        bursts_s={name: qdisc.burst_s for name, qdisc in qdiscs.items()},
        blocked=_blocked_for_calico(seen, uplinks),
    )


def findings(seen: ScanResult, held: CniLimiters, uplinks: Collection[int]) -> tuple[Finding, ...]:
    """Report each detected mechanism once."""
    return (*_plugin_findings(seen, held, uplinks), *_cilium_findings(held))


def _pod_devices(seen: ScanResult, uplinks: Collection[int]) -> Iterator[Device]:
    """Yield the host ends of pods' links. On a node that runs in a container, the uplink is a veth too."""
    return (
        device for device in seen.devices.values() if device.kind in POD_KINDS and device.index not in uplinks
    )


def _ingress_limiter(device: Device) -> dict[CniLimiter, Qdisc]:
    """Map the ingress limiter, if there is one, to its qdisc."""
    limiter = device.limiter
    return {} if limiter is None else {_describe(limiter, device.name): limiter}


def _egress_limiter(device: Device, seen: ScanResult) -> dict[CniLimiter, Qdisc]:
    """Map the egress limiter, if any, to its qdisc. A pod's egress arrives at the ingress hook of its host device."""
    for hooked in device.hooked:
        target = seen.devices.get(hooked.filter.target)
        limiter = target.limiter if target is not None and target.kind == "ifb" else None
        if hooked.hook == "ingress" and target is not None and limiter is not None:
            return {f"{_describe(limiter, target.name)}, fed by {device.name}": limiter}
    return {}


def _describe(limiter: Qdisc, name: str) -> CniLimiter:
    return f"{limiter.kind} {format_bandwidth(limiter.rate_bps)} on {name}"


def _cilium_managers(seen: ScanResult, uplinks: frozenset[int]) -> Iterator[CniLimiter]:
    for index in sorted(uplinks & set(seen.devices)):
        device = seen.devices[index]
        if all(qdisc.kind != "fq" for qdisc in device.qdiscs):
            continue
        for hooked in device.hooked:
            program = seen.programs.get(hooked.filter.program_id)
            if hooked.hook == "egress" and program is not None and THROTTLE_MAP in program.maps:
                yield f"{program.name or 'a program'} with {THROTTLE_MAP} and fq on {device.name}"


def _plugin_findings(seen: ScanResult, held: CniLimiters, uplinks: Collection[int]) -> Iterator[Finding]:
    names = [
        device.name
        for device in _pod_devices(seen, uplinks)
        if any(
            limiter in held.rates_bps for limiter in _ingress_limiter(device) | _egress_limiter(device, seen)
        )
    ]
    if names:
        yield info(
            "limited-by-cni",
            "pods",
            f"a CNI limits {abbreviate(names)}; netqos enforces the kubernetes.io and Calico bandwidth "
            "annotations of these pods only where they are lower than the CNI's rate, or its burst is too large",
            hint="to let netqos enforce them, remove the bandwidth plugin from the CNI chain "
            "or set kubernetes.doubleLimits",
        )


def _blocked_for_calico(seen: ScanResult, uplinks: Collection[int]) -> dict[str, frozenset[str]]:
    """Find the devices for which Calico created its IFB but could not add the ingress qdisc that feeds it."""
    ifbs = {ifb.name for ifb in seen.devices.values() if ifb.kind == "ifb" and ifb.limiter is None}
    if not any(name.startswith(CALICO_IFB_PREFIX) for name in ifbs):
        return {}
    return {
        device.name: seen.behind.get(device.index, frozenset())
        for device in _pod_devices(seen, uplinks)
        if any(qdisc.kind == "clsact" for qdisc in device.qdiscs) and _calico_ifb(device.name) in ifbs
    }


def _calico_ifb(device: str) -> str:
    """Return the name of Calico's IFB for a pod's device (GetIfbDeviceName in felix/dataplane/linux/qos)."""
    digest = hashlib.sha512(device.encode(errors="replace")).hexdigest()
    return (CALICO_IFB_PREFIX + digest)[:_LONGEST_DEVICE_NAME]


def _cilium_findings(held: CniLimiters) -> Iterator[Finding]:
    if held.of_all.tx:
        yield info(
            "limited-by-cni",
            "egress",
            f"Cilium's bandwidth manager ({held.of_all.tx}) enforces kubernetes.io/egress-bandwidth, "
            "so netqos does not",
            hint="to let netqos enforce it, disable Cilium's bandwidthManager or set kubernetes.doubleLimits",
        )
