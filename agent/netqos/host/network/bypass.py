"""Report flowtables, redirects and BPF programs that may let packets bypass classification or shaping. No I/O.

An unclassified packet keeps priority 0. On egress it uses the `unknown` leaf of L1, or inside an overlay the
host's leaf. On ingress it is treated as node-local and is not shaped.

Packets that XDP or the NIC forwards pass no qdisc at all. Programs are not analysed,
so their findings only state a possibility. The daemon measures the traffic instead, and leaves the infos to `doctor`.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator

from netqos.host.network.coexistence import AttachedFilter, Device, ScanResult
from netqos.linux.network.link_kinds import POD_KINDS
from netqos.linux.traffic_control.tc import Flowtable
from netqos.model.health import Finding, Severity, info, warning

REDIRECT_CODES = frozenset({"redirect-bypass", "program-may-bypass"})
"""The findings that concern only a backend that classifies with nftables."""

TERWAY_FILTER = "terway_qos"

_MAX_LISTED = 3
_UNCLASSIFIED = (
    "packets use the `unknown` leaf of L1 on egress (in an overlay, the host's leaf of L0) "
    "and are not shaped on ingress, whatever their pod's level and limit"
)
_REDIRECTORS = ("cil_", "cilium", "cali_", "calico_")
"""Name prefixes of the programs of CNIs that forward packets in BPF."""

_NETQOS_PREFIX = "netqos"
_CHECK_VERDICTS = "check the pods' verdicts with `netqosctl pods`"


def findings(seen: ScanResult, uplinks: Iterable[int]) -> tuple[Finding, ...]:
    """Report possible bypasses on the uplinks, given by ifindex, and on pod devices."""
    uplink_indexes = frozenset(uplinks)
    devices = [
        device
        for device in seen.devices.values()
        if device.index in uplink_indexes or device.kind in POD_KINDS
    ]
    return (
        *(_flowtable(table) for table in seen.flowtables if table.devices),
        *_redirects(devices, seen),
        *_programs(devices, seen),
        *_xdp(devices),
    )


def egress_program(seen: ScanResult, uplink: int) -> str:
    """Return the name of the first foreign BPF program on an uplink's egress, or ""."""
    device = seen.devices.get(uplink)
    hooked = device.hooked if device is not None else ()
    names = (
        _program_name(entry, seen) for entry in hooked if entry.hook == "egress" and entry.filter.program
    )
    return next((name for name in names if not name.startswith(_NETQOS_PREFIX)), "")


def terway_filters(seen: ScanResult) -> tuple[Finding, ...]:
    """Report the filters of terway-qos, which its daemon never removes. They are expected with the terway backend."""
    filter_findings = []
    for device in seen.devices.values():
        commands = [
            f"tc filter delete dev {shlex.quote(device.name)} {hooked.hook} pref {hooked.filter.preference}"
            for hooked in device.hooked
            if hooked.filter.program == TERWAY_FILTER
        ]
        if commands:
            message = (
                f"the filter {TERWAY_FILTER} of terway-qos applies its own rates and overwrites every packet's "
                "priority, so the tc backend's egress levels and limits miss all pods"
            )
            hint = f"use `backends: [terway]`; or stop terway-qos, and then run `{'; '.join(commands)}`"
            filter_findings.append(warning("class-set-by-others", device.name, message, hint=hint))
    return tuple(filter_findings)


def _flowtable(flowtable: Flowtable) -> Finding:
    effect = "are forwarded by the NIC, pass no qdisc and are not shaped"
    if not flowtable.is_offloaded:
        effect = f"bypass classification: their {_UNCLASSIFIED}"
    return warning(
        "flowtable-bypass",
        f"flowtable {flowtable.name}",
        f"connections in this flowtable ({_abbreviate(flowtable.devices)}) {effect}",
        hint="remove uplinks and pod devices from the flowtable, or delete the `flow add` rule",
    )


def _redirects(devices: Iterable[Device], seen: ScanResult) -> Iterator[Finding]:
    """Report filters that redirect to another device. An IFB reinjects packets, so it is not a bypass."""
    for device in devices:
        for hooked in device.hooked:
            target = seen.devices.get(hooked.filter.target)
            if not hooked.filter.target or (target is not None and target.kind == "ifb"):
                continue
            destination = target.name if target is not None else f"device {hooked.filter.target}"
            yield warning(
                "redirect-bypass",
                device.name,
                f"a {hooked.filter.kind} filter on its {hooked.hook} redirects packets to {destination}; "
                f"if they reach an uplink that way, they bypass classification: such {_UNCLASSIFIED}",
                hint=f"inspect it with `tc filter show dev {device.name} {hooked.hook}`",
            )


def _programs(devices: Iterable[Device], seen: ScanResult) -> Iterator[Finding]:
    """Report each program once, with all its devices."""
    devices_by_program: dict[tuple[str, str], list[str]] = {}
    for device in devices:
        for hooked in device.hooked:
            if hooked.filter.program and not _program_name(hooked, seen).startswith(_NETQOS_PREFIX):
                identity = f" ({hooked.filter.program_id})" if hooked.filter.program_id else ""
                subject = _program_name(hooked, seen) + identity
                devices_by_program.setdefault((subject, f"{hooked.by} {hooked.hook}"), []).append(device.name)
    for (name, attachment), names in devices_by_program.items():
        severity = Severity.WARNING if name.startswith(_REDIRECTORS) else Severity.INFO
        yield Finding(
            code="program-may-bypass",
            severity=severity,
            subject=name,
            message=f"an eBPF program on {attachment} of {_abbreviate(names)} may redirect packets past nftables; "
            f"such {_UNCLASSIFIED}",
            hint=_CHECK_VERDICTS,
        )


def _xdp(devices: Iterable[Device]) -> Iterator[Finding]:
    names = [device.name for device in devices if device.xdp]
    if names:
        yield info(
            "xdp-may-bypass",
            _abbreviate(names),
            "an XDP program may redirect frames; those that it sends to an uplink pass no qdisc and are not shaped",
            hint=_CHECK_VERDICTS,
        )


def _program_name(hooked: AttachedFilter, seen: ScanResult) -> str:
    program = seen.programs.get(hooked.filter.program_id)
    return program.name if program is not None and program.name else hooked.filter.program


def _abbreviate(names: Iterable[str]) -> str:
    listed = list(names)
    more = f" and {len(listed) - _MAX_LISTED} more" if len(listed) > _MAX_LISTED else ""
    return ", ".join(listed[:_MAX_LISTED]) + more
