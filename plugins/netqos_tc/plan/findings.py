"""What stands against what is asked for: of an uplink's root, its speed, this kernel's queues, a bridge. Pure.

Workloads whose packets never pass the node's stack: macvlan, ipvlan, a NIC of their own, a bridge with an uplink.

No rule can tell such packets to a class. The host sees neither the device nor its namespace, but its routes tell: what
it reaches by an uplink itself, or by a device of the same kind beside the workload's, is not behind a device of the
node. Nor do frames pass the IP hooks that a bridge hands to an uplink among its ports, unless br_netfilter makes them.
Such packets meet the uplink's tree, if they do at all, in the unknown leaf. Pure.

What others put into our trees. The qdisc with our handle is ours, and so is all that is in it. Pure.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

from netqos.model.desired import DesiredPod, DesiredState, DesiredUplink
from netqos.model.health import Finding, error, info, warning
from netqos.model.levels import Direction
from netqos.model.quantities import format_bandwidth
from netqos_tc.htb.tree import CONTROL_FILTERS, root_spec
from netqos_tc.model import describe, handles
from netqos_tc.model.keys import ADDRESS_MAPS, ClassKey, ElementKey, FilterKey, Key, RootKey
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.options import Options
from netqos_tc.model.root_qdisc import is_lossy, why_foreign
from netqos_tc.model.specs import ElementSpec, FilterSpec, RootSpec, Spec
from netqos_tc.model.topology import Routes
from netqos_tc.plan import koordlet

CODE: Final = "not-enforced-bypass"
"""It denies all that is asked for a workload, in both directions."""

SOME: Final = "address-bypasses"
"""It denies nothing of the workload but for the addresses it names."""

_SIBLINGS: Final = frozenset({"macvlan", "macvtap", "ipvlan", "ipvtap"})
"""A device of the host of this kind reaches others of its kind on the same parent, and nobody behind the host."""


def findings(desired: DesiredState, observed: TcObserved) -> tuple[Finding, ...]:
    """A finding for each workload of which any address is past the node's stack."""
    uplinks = frozenset(uplink.index for uplink in desired.uplinks)
    pods = (pod for pod in desired.pods if not pod.host_network)
    found = (_finding(pod, list(_past(pod, uplinks, observed))) for pod in pods)
    return tuple(one for one in found if one is not None)


def unsaid(others: Iterable[Finding], found: Iterable[Finding]) -> Iterator[Finding]:
    """Other findings without those about workloads of which everything is denied already."""
    denied = {one.subject for one in found if one.code == CODE}
    return (one for one in others if one.subject not in denied)


def _past(pod: DesiredPod, uplinks: frozenset[int], observed: TcObserved) -> Iterator[str]:
    """Why addresses of a workload are past the node's stack; nothing of those that are not."""
    for address in pod.addresses:
        device = _device(observed.routes, address)
        reason = "" if device is None else _why_past(address, device, uplinks, observed)
        if reason:
            yield reason


def _device(routes: Routes, address: str) -> int | None:
    try:
        return routes.device(address)
    except ValueError:  # no address: `owners` tells it
        return None


def _why_past(address: str, device: int, uplinks: frozenset[int], observed: TcObserved) -> str:
    known, name = observed.devices.get(device), observed.device_name(device)
    if device in uplinks or (known is not None and known.kind in _SIBLINGS):
        return f"this node reaches {address} by {name}"
    version = 6 if ":" in address else 4
    if known is None or known.kind != "bridge" or version in known.filtered:
        return ""
    ports = [one for one in uplinks if one in observed.devices and observed.devices[one].master == device]
    if not ports:
        return ""
    return f"{name} bridges {address} with {observed.device_name(ports[0])} and br_netfilter is off for IPv{version}"


def _finding(pod: DesiredPod, reasons: Sequence[str]) -> Finding | None:
    if not reasons:
        return None
    is_whole = len(reasons) == len(set(pod.addresses))
    whose = "" if is_whole else " for some of its addresses"
    return warning(
        CODE if is_whole else SOME,
        f"pod {pod.name}",
        f"not enforced{whose}: its packets do not pass the IP stack of the node (as with macvlan, ipvlan, a NIC of its "
        f"own, a bridge to the uplink): {', '.join(reasons)}",
        hint="what it sends by an uplink shares the unknown leaf of L1; on a bridge, br_netfilter lets its packets be "
        "told (net.bridge.bridge-nf-call-iptables, -ip6tables); else see docs/operating.md",
    )


ONE_LOCK_BPS: Final = 25_000_000_000
"""From here on one HTB, whose lock all CPUs share, may be what limits the link."""


def root_findings(uplink: DesiredUplink, observed: TcObserved, options: Options) -> list[Finding]:
    """What stands at the root of an uplink, where it is not ours or not as ours must be."""
    ours = observed.specs.get(RootKey(uplink.index))
    if isinstance(ours, RootSpec):
        return list(_wrong_root(uplink, ours, root_spec(uplink.index)))
    root = observed.roots.get(uplink.index)
    if root is None:
        return []
    hooked = replace(root, has_filters=root.has_filters or bool(uplink.egress_program))
    if reasons := why_foreign(hooked, options.takeover):
        reason, needed = " and ".join(reasons.values()), ", ".join(sorted({*options.takeover, *reasons}))
        return [
            *([koordlet.qdisc_finding(uplink.name)] if koordlet.is_qdisc(root) else []),
            error(
                "foreign-root-qdisc",
                uplink.name,
                f"not enforced: the root qdisc is {root.text}, and {reason}; it is left alone",
                hint=f"remove it, or allow to take it over: backendOptions.tc.takeover: [{needed}]",
            ),
        ]
    if is_lossy(root):
        return [
            warning(
                "taken-over-root",
                uplink.name,
                f"the root qdisc {root.text} is taken over as configured; its classes and filters cannot be put back",
            )
        ]
    return []


def queue_findings(options: Options, *, has_fq_codel: bool) -> list[Finding]:
    """What is to be said where another queue is asked for than this kernel has."""
    if options.codel_ms is None or has_fq_codel:
        return []
    return [
        warning(
            "no-fq-codel",
            "backend tc",
            "queues are bfifo, though backendOptions.tc.queue asks for fq_codel: this kernel has none",
            hint="modprobe sch_fq_codel (CONFIG_NET_SCH_FQ_CODEL)",
        )
    ]


def _wrong_root(uplink: DesiredUplink, ours: RootSpec, wanted: RootSpec) -> Iterator[Finding]:
    if ours.default_minor != wanted.default_minor:
        yield error(
            "wrong-default-class",
            uplink.name,
            f"our qdisc has the default class {ours.default_minor:x} instead of {handles.UNKNOWN:x}; "
            "the kernel cannot change it, so the tree is removed and made again",
        )
    if ours.is_sized:
        yield error(
            "size-table",
            uplink.name,
            "somebody gave our qdisc a size table (stab), so that a packet counts for more or less than it is; "
            "the tree is removed and made again",
        )


def speed_findings(uplink: DesiredUplink) -> list[Finding]:
    """What is to be said of an uplink that is faster than one lock may let it be."""
    total_bps = uplink.total_bps.tx
    if total_bps is None or total_bps < ONE_LOCK_BPS:
        return []
    return [
        info(
            "one-lock",
            uplink.name,
            f"HTB serves all CPUs under one lock, which may hold up {format_bandwidth(total_bps)}",
            hint="compare the throughput with network QoS off",
        )
    ]


def source_findings(elements: Mapping[Key, Spec], observed: TcObserved) -> list[Finding]:
    """The bridges behind which a workload may send in another's name."""
    behind: dict[int, set[int]] = {}
    if not any(one.kind == "bridge" for one in observed.devices.values()):
        return []
    for key, spec in elements.items():
        if not isinstance(key, ElementKey) or not isinstance(spec, ElementSpec):
            continue
        if key.map.direction is Direction.TX and key.map in ADDRESS_MAPS.values():
            assert isinstance(key.value, str)
            device = observed.routes.device(key.value) or 0
            behind.setdefault(device, set()).add(spec.minor)
    return [
        info(
            "source-not-verified",
            known.name,
            "a workload behind this bridge that forges another's address sends in its name; the node cannot tell",
            hint="containers need CAP_NET_RAW for it; drop that where they are not trusted",
        )
        for device, minors in sorted(behind.items())
        if (known := observed.devices.get(device)) is not None and known.kind == "bridge" and len(minors) > 1
    ]


_SHOWN = 5


def is_strange(key: Key, spec: Spec) -> bool:
    """Whether an object in our tree is one that we never make, by its number or by its kind."""
    match key, spec:
        case ClassKey(ifindex, minor), _:
            return minor not in handles.kind_on(ifindex).fixed and not handles.is_pod_minor(minor)
        case FilterKey(), FilterSpec():
            return not _is_place_of_ours(key) or spec.kind != "u32" or spec.more > 0 or bool(spec.tables)
        case _:
            return False


def with_tables(
    key: FilterKey, met: FilterSpec | None, protocol: int, tables: Sequence[int]
) -> FilterSpec | None:
    """What stands at a place that has these hash tables of u32 (by handle), None for nothing to tell.

    Each place has one, with its first filter. Others are somebody's: packets may be led there at any time.
    """
    if met is None and not _is_place_of_ours(key):
        return FilterSpec(protocol=protocol, matches=(), minor=0, tables=tuple(tables))
    if len(tables) == 1:
        return met
    return replace(met or FilterSpec(protocol=protocol, matches=(), minor=0), tables=tuple(tables))


def _is_place_of_ours(key: FilterKey) -> bool:
    return (key.minor, key.chain) == (0, 0) and key.preference in CONTROL_FILTERS


def strangers_findings(observed: TcObserved) -> tuple[Finding, ...]:
    """An error for each tree that others put something into."""
    return _findings(observed)


def _findings(observed: TcObserved) -> tuple[Finding, ...]:
    return tuple(_each(observed))


def _each(observed: TcObserved) -> Iterator[Finding]:
    names = describe.Names(devices=observed.names)
    met: dict[int, list[str]] = {}
    for key, spec in observed.specs.items():
        if isinstance(key, ClassKey | FilterKey) and is_strange(key, spec):
            met.setdefault(key.ifindex, []).append(describe.subject(key, names))
    for ifindex, subjects in met.items():
        rest = f" and {len(subjects) - _SHOWN} more" if len(subjects) > _SHOWN else ""
        yield error(
            "foreign-in-our-tree",
            names.device(ifindex),
            f"{', '.join(subjects[:_SHOWN])}{rest}: not ours, though in our qdisc, where packets may pass the levels "
            "by it; what is in our qdisc is removed",
            hint="find out who makes it; whoever shapes this device differently needs it for themselves",
        )
