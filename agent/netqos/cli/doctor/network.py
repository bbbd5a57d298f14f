"""Uplinks, qdiscs, neighbours and source checks of this network namespace.

Other programs that shape, mark or reroute packets of this node.
"""

from __future__ import annotations

import json
import time

from netqos.cli.client import Json
from netqos.cli.doctor.check import Check, Host, fail, of_findings, ok, unknown, warn
from netqos.cli.output.format import rate
from netqos.host.network import bypass, cni_limits
from netqos.host.network.coexistence import Neighbours
from netqos.host.network.links import LinkReport, Links
from netqos.model.inputs import UplinkFacts
from netqos.settings.values import Settings


def uplinks(settings: Settings) -> tuple[list[Check], LinkReport]:
    """The devices that would be shaped, and their speed."""
    try:
        links = Links()
    except OSError as problem:
        return [unknown("uplinks", f"the kernel cannot be asked: {problem.strerror}")], LinkReport()
    try:
        report = links.read(settings.uplinks, now_s=time.monotonic())
    finally:
        links.close()
    if not report.uplinks:
        text = "there is no default route, so no uplink is known"
        return [
            fail("uplinks", text, "name the devices in node.uplinks"),
            *of_findings("uplinks", report.findings),
        ], report
    checks = [_uplink(one, settings) for one in report.uplinks]
    return [*checks, *of_findings("uplinks", report.findings)], report


def _uplink(one: UplinkFacts, settings: Settings) -> Check:
    if not one.present:
        return fail(
            "uplinks", f"{one.name} is not there", "correct node.uplinks, or wait until the device appears"
        )
    if not one.is_up:
        return fail("uplinks", f"{one.name} is down", f"ip link set {one.name} up")
    total = one.configured.tx or settings.bandwidth.tx
    if total is not None:
        return ok("uplinks", f"{one.name} is up, total {rate(total)} by configuration, MTU {one.mtu}")
    if one.speed_bps is None:
        text = f"{one.name} is up, its speed is unknown"
        return warn(
            "uplinks", text, "set node.bandwidth, unless the NodeSLO or the node's annotation gives the total"
        )
    return ok("uplinks", f"{one.name} is up, {rate(one.speed_bps)}, MTU {one.mtu}")


def qdiscs(host: Host) -> list[Check]:
    """Packets that HTB let pass unshaped."""
    text = host.run("tc", "-j", "-s", "qdisc", "show")
    try:
        found: list[Json] = json.loads(text) if text else []
    except ValueError:
        found = []
    if not found:
        return [unknown("qdiscs", "tc does not tell the qdiscs", "install iproute2")]
    return [_direct(found)]


def _direct(found: list[Json]) -> Check:
    ours = [one for one in found if one.get("kind") == "htb" and str(one.get("handle", "")).startswith("4e5")]
    if not ours:
        return ok("direct packets", "no tree of ours is there")
    passed = {str(one["dev"]): int(one.get("options", {}).get("direct_packets_stat", 0)) for one in ours}
    grown = {device: packets for device, packets in passed.items() if packets}
    if not grown:
        return ok("direct packets", "none passed the trees unshaped")
    text = ", ".join(f"{packets} on {device}" for device, packets in grown.items())
    return warn(
        "direct packets",
        f"passed unshaped since the tree was made: {text}",
        "worrying only if it still grows",
    )


def neighbours(links: LinkReport) -> list[Check]:
    """Limiters of others, and what leads packets past us: the findings of the daemon, found out here and now."""
    name = "neighbours"
    try:
        looking = Neighbours()
    except OSError as problem:
        return [unknown(name, f"the kernel cannot be asked: {problem.strerror}")]
    try:
        seen = looking.read(now_s=time.monotonic())
    finally:
        looking.close()
    indexes = [one.index for one in links.uplinks if one.present]
    held = cni_limits.held_limits(seen, indexes)
    found = (*cni_limits.findings(seen, held, indexes), *bypass.findings(seen, indexes))
    if not found:
        return [ok(name, "no limiter, flowtable, redirect or eBPF program of others is in the way")]
    return of_findings(name, found)


def source_checks(host: Host) -> list[Check]:
    """Whether the kernel refuses packets with a source address that is not the sender's."""
    modes = {name: host.read(f"/proc/sys/net/ipv4/conf/{name}/rp_filter") for name in ("all", "default")}
    if None in modes.values():
        return [unknown("rp_filter", "/proc/sys/net does not tell it")]
    if "1" in modes.values():
        return [ok("rp_filter", "pods cannot send with the addresses of others (strict, for new devices)")]
    text = "a pod with raw sockets can send with another pod's address and be taken for it"
    return [warn("rp_filter", text, "sysctl net.ipv4.conf.all.rp_filter=1, where routing is symmetric")]


TERWAY = "/var/lib/terway/qos"
CILIUM = ("/sys/fs/bpf/tc/globals", "/sys/fs/bpf/cilium")


def others(host: Host) -> list[Check]:
    """One line for each that is there, or one that nobody is."""
    checks = [*_terway(host), *_cilium(host), *_bandwidth_plugin(host)]
    return checks or [ok("other agents", "no terway-qos, Cilium or CNI bandwidth plugin is seen")]


def _terway(host: Host) -> list[Check]:
    names = host.names(TERWAY)
    if "per_cgroup_bps_limit" in names:
        text = f"{TERWAY}/per_cgroup_bps_limit is there, which fights with the limits of pod.json"
        return [warn("other agents", text, "remove it, or leave the limits to it")]
    if names:
        text = f"terway-qos has a folder ({TERWAY}); it and the tc backend would shape the same packets"
        return [warn("other agents", text, "use one of them: backends: [terway], or stop terway-qos")]
    return []


def _cilium(host: Host) -> list[Check]:
    maps = [
        name
        for folder in CILIUM
        for name in host.names(folder)
        if "cilium" in name or folder.endswith("cilium")
    ]
    if not maps:
        return []
    text = "Cilium is here: with eBPF host routing, pods' packets pass no nft rule and count as unknown (L1)"
    return [
        warn(
            "other agents", text, "check the rate of the leaf `unknown`; bpf.hostLegacyRouting=true in Cilium"
        )
    ]


def _bandwidth_plugin(host: Host) -> list[Check]:
    for name in host.names("/etc/cni/net.d"):
        if '"bandwidth"' in (host.read(f"/etc/cni/net.d/{name}") or ""):
            text = f"the CNI chain /etc/cni/net.d/{name} has the bandwidth plugin: pods that it limits are left to it"
            return [ok("other agents", text)]
    return []
