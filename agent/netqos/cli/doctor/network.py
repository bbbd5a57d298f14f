"""Checks of this network namespace: uplinks, qdiscs and other traffic-control software."""

from __future__ import annotations

import struct
import time
from collections.abc import Mapping, Sequence
from contextlib import closing

from netqos.cli.doctor.check import Check, Host, fail, from_findings, ok, unknown, warn
from netqos.cli.output.format import rate
from netqos.host.blocking import run_blocking
from netqos.host.network import bypass, cni_limits
from netqos.host.network.coexistence import MANAGED_MAJORS, CoexistenceScanner, ScanResult
from netqos.host.network.links import LinkReport, LinkTracker
from netqos.linux.netlink import attributes
from netqos.linux.reader import READ_ERRORS, NetworkReader
from netqos.model.inputs import UplinkFacts
from netqos.settings.values import Settings

TERWAY = "/var/lib/terway/qos"

_TCA_HTB_INIT = 2
_HTB_GLOB = struct.Struct("=16xI")
"""`direct_pkts` in struct tc_htb_glob."""


def uplinks(settings: Settings, totals_bps: Mapping[str, int]) -> tuple[list[Check], LinkReport]:
    """Check the state and speed of the devices that would be shaped. `totals_bps` has the daemon's totals by device."""
    try:
        links = LinkTracker()
    except OSError as problem:
        return [unknown("uplinks", f"cannot query the kernel: {problem.strerror}")], LinkReport()
    try:
        report = links.read(settings.uplinks, now_s=time.monotonic())
    finally:
        links.close()
    if not report.uplinks:
        text = "there is no default route, so no uplink is known"
        return [
            fail("uplinks", text, "name the devices in node.uplinks"),
            *from_findings("uplinks", report.findings),
        ], report
    checks = [_check_uplink(uplink, settings, totals_bps.get(uplink.name)) for uplink in report.uplinks]
    return [*checks, *from_findings("uplinks", report.findings)], report


def _check_uplink(uplink: UplinkFacts, settings: Settings, daemons_total_bps: int | None = None) -> Check:
    if not uplink.present:
        return fail(
            "uplinks",
            f"{uplink.name} does not exist",
            "correct node.uplinks, or wait until the device appears",
        )
    if not uplink.is_up:
        return fail("uplinks", f"{uplink.name} is down", f"ip link set {uplink.name} up")
    total = uplink.configured.tx or settings.bandwidth.tx
    if total is not None:
        return ok("uplinks", f"{uplink.name} is up, total {rate(total)} by configuration, MTU {uplink.mtu}")
    if daemons_total_bps is not None and daemons_total_bps != uplink.speed_bps:
        return ok("uplinks", f"{uplink.name} is up, total {rate(daemons_total_bps)}, MTU {uplink.mtu}")
    if uplink.speed_bps is None:
        text = f"{uplink.name} is up, its speed is unknown"
        return warn(
            "uplinks",
            text,
            "set node.bandwidth, unless node.pools, the NodeSLO or the node's annotation gives the total",
        )
    return ok("uplinks", f"{uplink.name} is up, {rate(uplink.speed_bps)}, MTU {uplink.mtu}")


def qdiscs() -> list[Check]:
    """Check for packets that bypassed HTB's classes through its direct queue."""
    try:
        with closing(NetworkReader()) as reader:
            links = run_blocking(reader.links())
            installed_qdiscs = run_blocking(reader.qdiscs(skip_leaves_of=MANAGED_MAJORS))
    except READ_ERRORS as problem:
        return [unknown("qdiscs", f"cannot query the kernel: {problem}")]
    passed = {
        str(links[qdisc.device].name): _HTB_GLOB.unpack_from(attributes(qdisc.options)[_TCA_HTB_INIT])[0]
        for qdisc in installed_qdiscs
        if qdisc.kind == "htb" and qdisc.handle >> 16 in MANAGED_MAJORS and qdisc.device in links
    }
    return [_direct_packets(passed)]


def _direct_packets(passed: dict[str, int]) -> Check:
    if not passed:
        return ok("direct packets", "no netqos HTB qdisc is installed")
    nonzero = {device: packets for device, packets in passed.items() if packets}
    if not nonzero:
        return ok("direct packets", "no packets passed unshaped")
    text = ", ".join(f"{packets} on {device}" for device, packets in nonzero.items())
    return warn(
        "direct packets",
        f"passed unshaped since the qdisc was created: {text}",
        "run doctor again; this matters only if the count keeps growing",
    )


def neighbours(links: LinkReport, *, sees_redirects: bool = False) -> list[Check]:
    """Check for foreign rate limiters and for paths that bypass shaping, as the daemon does."""
    name = "neighbours"
    try:
        seen = _scan()
    except OSError as problem:
        return [unknown(name, f"cannot query the kernel: {problem.strerror}")]
    indexes = [uplink.index for uplink in links.uplinks if uplink.present]
    limits = cni_limits.detect_cni_limits(seen, indexes, pod_network=links.pod_network)
    bypasses = [
        finding
        for finding in bypass.findings(seen, indexes)
        if not (sees_redirects and finding.code in bypass.REDIRECT_CODES)
    ]
    findings = (*cni_limits.findings(seen, limits, indexes), *bypasses)
    if not findings:
        return [ok(name, "no foreign limiter, flowtable, redirect or eBPF program interferes")]
    return from_findings(name, findings)


def egress_filter(links: LinkReport) -> str:
    """Describe a foreign filter on the egress hook of a pod's device. `neighbours` reports a scan that fails."""
    try:
        return _scan([uplink.index for uplink in links.uplinks]).egress_filter
    except OSError:
        return ""


def _scan(uplinks: Sequence[int] = ()) -> ScanResult:
    with closing(CoexistenceScanner()) as scanner:
        return scanner.read(now_s=time.monotonic(), uplinks=uplinks)


def pod_network(name: str, backends: tuple[str, ...], bypasses: Sequence[Check] = ()) -> list[Check]:
    """Check that the backend sees the traffic of a pod network that forwards past nftables, if there is one.

    `bypasses` is what the daemon has measured, which outweighs what the pod network's kind suggests.
    """
    if bypasses or not name:
        return list(bypasses)
    text = f"pods are attached through {name}"
    if "tc" not in backends:
        return [ok("pod network", text)]
    hint = "use the ebpf backend: leave `backends` unset and grant its rights (docs/ebpf.md)"
    return [warn("pod network", f"{text}, which forwards their packets past the tc backend", hint)]


def others(host: Host, *, uses_terway: bool = False) -> list[Check]:
    """Look for terway-qos and the CNI bandwidth plugin."""
    filters = from_findings("other agents", bypass.terway_filters(_scan()))
    if filters and not uses_terway:
        return [*filters, *_bandwidth_plugin(host)]
    checks = [*_terway(host, uses_terway=uses_terway, has_filter=bool(filters)), *_bandwidth_plugin(host)]
    return checks or [ok("other agents", "no terway-qos or CNI bandwidth plugin found")]


def _terway(host: Host, *, uses_terway: bool, has_filter: bool) -> list[Check]:
    names = host.names(TERWAY)
    if "per_cgroup_bps_limit" in names:
        text = f"{TERWAY}/per_cgroup_bps_limit exists and conflicts with the limits in pod.json"
        return [warn("other agents", text, "remove it, or leave the limits to it")]
    if has_filter:
        return [ok("other agents", "terway-qos has attached its filter, which the terway backend needs")]
    if uses_terway:
        text = "no device has the filter of terway-qos, so nothing enforces the terway backend's files"
        return [warn("other agents", text, "start terway-qos on this node, or use the tc backend")]
    if names:
        text = f"terway-qos has a folder ({TERWAY}); it and the tc backend would shape the same packets"
        return [warn("other agents", text, "use one of them: backends: [terway], or stop terway-qos")]
    return []


def _bandwidth_plugin(host: Host) -> list[Check]:
    for name in host.names("/etc/cni/net.d"):
        if '"bandwidth"' in (host.read(f"/etc/cni/net.d/{name}") or ""):
            text = f"the CNI chain /etc/cni/net.d/{name} has the bandwidth plugin: netqos does not duplicate its limits"
            return [ok("other agents", text)]
    return []
