"""Describe objects and changes for `netqosctl plan` and the log."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from netqos.model.levels import Direction, Level
from netqos.model.quantities import format_bandwidth
from netqos_ebpf.kernel.values import Downloads, Policy, Slot, Tunnel, Uplink
from netqos_ebpf.plan.objects import (
    FQ_FLOW_LIMIT,
    FQ_LIMIT,
    FQ_ORPHAN_MASK,
    AddressKey,
    CgroupKey,
    DatapathKey,
    DeadLinksKey,
    DeviceKey,
    DownloadsKey,
    FqDeviceKey,
    FqLimitsKey,
    HookKey,
    Key,
    LookupKey,
    Network,
    OtherLayoutsKey,
    PolicyKey,
    QdiscKey,
    RulesKey,
    SiblingKey,
    SlotKey,
    UplinkKey,
)

_OVERLOADING: Final = "twice the ingress horizon"
_REMOVALS: Final[Mapping[type[Key], str]] = {
    DatapathKey: "unloaded, and their pins removed",
    DeadLinksKey: "their pins are removed",
    HookKey: "detached",
    FqDeviceKey: "the pod's replies are held instead",
    QdiscKey: "the earlier root qdisc is restored",
    FqLimitsKey: "the earlier limits are restored",
}
"""The details of a deletion, for the objects whose spec would read as if they were being added."""

_STATES: Final[Mapping[type[Key], str]] = {DatapathKey: "loaded", FqDeviceKey: "packets wait in its fq"}


def subject(key: Key, network: Network) -> str:  # noqa: C901, PLR0911, PLR0912 - one case for each kind of key
    """Name an object. Different objects have different names."""
    match key:
        case DatapathKey():
            return "eBPF programs and maps"
        case OtherLayoutsKey():
            return "eBPF programs and maps of another release"
        case DeadLinksKey():
            return "tcx links of deleted devices"
        case QdiscKey(ifindex):
            return f"fq on {network.device_name(ifindex)}"
        case FqLimitsKey(ifindex):
            return f"limits of the foreign fq on {network.device_name(ifindex)}"
        case PolicyKey(domain, direction):
            return f"{direction.pod_word} levels of domain {domain}"
        case UplinkKey(ifindex):
            return f"uplink {network.device_name(ifindex)}"
        case SlotKey(number):
            return f"slot {number}"
        case RulesKey(slot, direction):
            return f"{direction.pod_word} rules of slot {slot}"
        case DeviceKey(ifindex):
            return f"pod device {network.device_name(ifindex)}"
        case FqDeviceKey(ifindex):
            return f"ingress queue on {network.device_name(ifindex)}"
        case AddressKey(address):
            return f"address {address}"
        case SiblingKey(address):
            return f"address {address} on the uplinks"
        case DownloadsKey():
            return "slot of the host's downloads"
        case CgroupKey(cgroup_id):
            return f"cgroup id {cgroup_id}"
        case HookKey(ifindex, program, namespace):
            device = f"device {ifindex} in {namespace}" if namespace else network.device_name(ifindex)
            return f"program {program.value} on {device}"


def detail(key: Key, before: object, after: object, *, rules: int) -> str:
    """Describe a change. `rules` is the number of desired rules."""
    if isinstance(key, RulesKey):
        return f"{rules} in order" if rules else "all"
    if after is None and type(key) in _REMOVALS:
        return _REMOVALS[type(key)]
    old, new = (_spec(key, spec) if spec is not None else "" for spec in (before, after))
    return f"{old} -> {new}" if old and new and old != new else new or old


def _spec(key: Key, spec: object) -> str:
    if isinstance(spec, Policy):
        return _policy(spec)
    if isinstance(spec, Slot):
        return _slot(spec)
    if isinstance(spec, Downloads):
        return ", ".join((spec.level.name, *[_OVERLOADING] * spec.is_overloading))
    if isinstance(spec, Uplink):
        return _uplink(spec)
    if isinstance(key, LookupKey):
        return f"slot {spec}"
    if isinstance(key, HookKey):
        return f"first on the {key.program.hook} hook"
    if isinstance(key, QdiscKey | FqLimitsKey):
        return f"limit {FQ_LIMIT}, flow_limit {FQ_FLOW_LIMIT}, orphan_mask {FQ_ORPHAN_MASK} on each queue"
    return _STATES.get(type(key), str(spec))


def _uplink(uplink: Uplink) -> str:
    if uplink.tunnel is Tunnel.OTHER_NIC:
        return "no uplink; only ingress limits apply"
    parts = (
        f"{uplink.tunnel.name.lower()} tunnel" if uplink.tunnel else "",
        f"egress domain {uplink.tx_domain}, ingress domain {uplink.rx_domain}",
        "shapes the host's connections" if uplink.has_flows else "",
        "shapes image pulls" if uplink.has_pulls else "",
        "shapes ipvlan and macvlan pods" if uplink.has_siblings else "",
        "marks packets" if uplink.has_marks else "",
    )
    return ", ".join(filter(None, parts))


def _policy(policy: Policy) -> str:
    parts = [policy.mode.value]
    if policy.levels is not None and policy.total_bps is not None:
        parts.append(f"total {format_bandwidth(policy.total_bps)}")
        parts += [
            f"{level.name} {format_bandwidth(band.guarantee_bps)} to {format_bandwidth(band.ceiling_bps)}"
            for level, band in zip(Level, policy.levels, strict=True)
        ]
    if policy.horizon_ns is not None:
        parts.append(f"horizon {policy.horizon_ns // 1_000_000}ms")
    return ", ".join(parts)


def _slot(slot: Slot) -> str:
    rates = [
        f"{direction.pod_word} {name} {format_bandwidth(value)}"
        for direction in Direction
        for name, value in (
            ("minimum", slot.minimum_bps[direction]),
            ("limit", slot.limit_bps[direction]),
            ("shared limit", slot.shared_bps[direction]),
            ("burst", slot.burst_bytes[direction]),
            ("packet rate", slot.packet_rate[direction]),
        )
        if value is not None
    ]
    scope = ["also within the node"] if slot.limits_local else []
    scope += ["ingress by connection"] if slot.by_flow else []
    scope += [_OVERLOADING] * slot.is_overloading
    if slot.mark is not None and slot.mark.dscp is not None:
        scope.append(f"dscp {slot.mark.dscp}")
    return ", ".join((slot.owner, slot.level[slot.direction or Direction.TX].name, *rates, *scope))
