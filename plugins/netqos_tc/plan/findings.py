"""Report obstacles to shaping: foreign root qdiscs, foreign objects in a managed tree, and kernel limits.

Everything inside the qdisc with netqos's handle is managed, so foreign classes and filters there are deleted.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

from netqos.backend import takeover
from netqos.model.desired import DesiredState, DesiredUplink
from netqos.model.health import Finding, error, info, warning
from netqos.model.levels import Direction
from netqos_tc.htb.tree import CONTROL_FILTERS, root_spec
from netqos_tc.model import describe, handles
from netqos_tc.model.keys import ADDRESS_MAPS, ClassKey, ElementKey, FilterKey, Key, RootKey
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.options import Options
from netqos_tc.model.specs import ElementSpec, FilterSpec, RootSpec, Spec
from netqos_tc.plan import koordlet

_SHOWN: Final = 5

ONE_LOCK_BPS: Final = 25_000_000_000
"""From this total on, `one-lock` also appears for a NIC that has one TX queue or does not report their number."""


def root_findings(uplink: DesiredUplink, observed: TcObserved, options: Options) -> list[Finding]:
    """Report an uplink's root qdisc if it is foreign, misconfigured, or cannot be fully restored."""
    managed = observed.specs.get(RootKey(uplink.index))
    if isinstance(managed, RootSpec):
        return list(_wrong_root(uplink, managed, root_spec(uplink.index)))
    root = observed.roots.get(uplink.index)
    if root is None:
        return []
    effective = replace(root, has_egress_hook=root.has_egress_hook or bool(uplink.egress_program))
    obstacle = takeover.obstacle(effective, uplink.name, backend="tc", allowed=options.takeover)
    if obstacle is None:
        return takeover.findings(root, uplink.name)
    return [
        *([koordlet.qdisc_finding(uplink.name)] if koordlet.is_qdisc(root) else []),
        error("foreign-root-qdisc", uplink.name, f"not enforced: {obstacle.reason}", hint=obstacle.hint),
    ]


def is_obstructed(desired: DesiredState, observed: TcObserved, findings: Iterable[Finding]) -> bool:
    """Check whether a root qdisc that another program configured keeps an uplink from being shaped.

    The kernel's default fq does not count: it is refused beside egress programs, which may be the ebpf backend's.
    """
    refused = {finding.subject for finding in findings if finding.code == "foreign-root-qdisc"}
    roots = (observed.roots[uplink.index] for uplink in desired.uplinks if uplink.name in refused)
    return any(not root.is_default and not root.owner for root in roots)


def queue_findings(options: Options, *, has_fq_codel: bool) -> list[Finding]:
    """Report that fq_codel is configured but missing from the kernel."""
    if options.codel_ms is None or has_fq_codel:
        return []
    return [
        warning(
            "no-fq-codel",
            "backend tc",
            "backendOptions.tc.queue selects fq_codel, which this kernel lacks; using bfifo",
            hint="modprobe sch_fq_codel (CONFIG_NET_SCH_FQ_CODEL)",
        )
    ]


def _wrong_root(uplink: DesiredUplink, managed: RootSpec, desired: RootSpec) -> Iterator[Finding]:
    if managed.default_minor != desired.default_minor:
        yield error(
            "wrong-default-class",
            uplink.name,
            f"the managed qdisc has the default class {managed.default_minor:x} instead of {handles.UNKNOWN:x}; "
            "the kernel cannot change it, so the tree is recreated",
        )
    if managed.has_size_table:
        yield error(
            "size-table",
            uplink.name,
            "the managed qdisc has a size table (stab), which distorts packet lengths; the tree is recreated",
        )


def speed_findings(uplink: DesiredUplink) -> list[Finding]:
    """Report an uplink so fast that HTB's lock may limit it."""
    if not uplink.is_fast and (uplink.total_bps.tx or 0) < ONE_LOCK_BPS:
        return []
    return [
        info(
            "one-lock",
            uplink.name,
            "all CPUs share one lock in HTB, which may limit the link to about 0.56 million packets a second "
            "(published for 24 cores); with requests of 200 bytes, that can be 1 to 2 Gbit/s",
            hint="if the node needs more, set `backends: [ebpf]`; docs/ebpf.md compares the backends",
        )
    ]


def source_findings(elements: Mapping[Key, Spec], observed: TcObserved) -> list[Finding]:
    """Report bridges on which one workload can spoof another's source address."""
    minors_by_device: dict[int, set[int]] = {}
    if not any(device.kind == "bridge" for device in observed.devices.values()):
        return []
    for key, spec in elements.items():
        if not isinstance(key, ElementKey) or not isinstance(spec, ElementSpec):
            continue
        if key.map.direction is Direction.TX and key.map in ADDRESS_MAPS.values():
            assert isinstance(key.value, str)
            device = observed.routes.device(key.value) or 0
            minors_by_device.setdefault(device, set()).add(spec.minor)
    return [
        info(
            "source-not-verified",
            known.name,
            "this bridge cannot verify source addresses; a workload that spoofs another's address gets its class",
            hint="drop CAP_NET_RAW from untrusted containers",
        )
        for device, minors in sorted(minors_by_device.items())
        if (known := observed.devices.get(device)) is not None and known.kind == "bridge" and len(minors) > 1
    ]


def is_foreign(key: Key, spec: Spec) -> bool:
    """Check whether a class or filter in a managed tree has a minor, position or kind that netqos never uses."""
    match key, spec:
        case ClassKey(ifindex, minor), _ if minor != handles.DROP:
            is_optional = ifindex == handles.IFB_INDEX and (
                minor in handles.DOWNLOADS.values() or handles.is_for_other_nics(minor)
            )
            return not (minor in handles.kind_on(ifindex).fixed or handles.is_allocated(minor) or is_optional)
        case FilterKey(), FilterSpec():
            return not _is_managed_position(key) or spec.kind != "u32" or spec.more > 0 or bool(spec.tables)
        case _:
            return False


def with_tables(
    key: FilterKey, existing: FilterSpec | None, protocol: int, tables: Sequence[int]
) -> FilterSpec | None:
    """Add the u32 hash tables at a filter's position to its observed spec; None means nothing to report.

    A managed filter has exactly one table. Any other table is foreign, even if empty, because a filter can link to
    it at any time.
    """
    if existing is None and not _is_managed_position(key):
        return FilterSpec(protocol=protocol, matches=(), minor=0, tables=tuple(tables))
    if len(tables) == 1:
        return existing
    return replace(existing or FilterSpec(protocol=protocol, matches=(), minor=0), tables=tuple(tables))


def _is_managed_position(key: FilterKey) -> bool:
    return (key.minor, key.chain) == (0, 0) and key.preference in CONTROL_FILTERS


def foreign_object_findings(observed: TcObserved) -> Iterator[Finding]:
    """Report each managed tree that contains foreign classes or filters."""
    names = describe.Names(devices=observed.names)
    existing: dict[int, list[str]] = {}
    for key, spec in observed.specs.items():
        if isinstance(key, ClassKey | FilterKey) and is_foreign(key, spec):
            existing.setdefault(key.ifindex, []).append(describe.subject(key, names))
    for ifindex, subjects in existing.items():
        rest = f" and {len(subjects) - _SHOWN} more" if len(subjects) > _SHOWN else ""
        yield error(
            "foreign-in-our-tree",
            names.device(ifindex),
            f"{', '.join(subjects[:_SHOWN])}{rest}: foreign objects in the managed qdisc can let packets bypass "
            "the levels and are deleted",
            hint="find and stop the process that adds them; it cannot shape this device together with netqos",
        )


def limits_by_uplink(devices: Iterable[DesiredUplink]) -> Finding:
    """Report that egress limits do not hold for the sum of these devices' trees."""
    return warning(
        "limits-by-uplink",
        Direction.TX.value,
        f"egress limits apply separately on {', '.join(device.name for device in devices)}, because this kernel "
        "lacks nftables' limit: a pod that sends through several of them can exceed its limit",
        hint="modprobe nft_limit and restart netqosd, or use the ebpf backend",
    )
