"""Probe which nftables matches the kernel supports, with transactions that are checked but not committed.

A container's cgroup namespace is rooted at its own cgroup, but with the host's /sys/fs/cgroup mounted it still sees the
complete hierarchy. Since "netfilter: nft_socket: make cgroupsv2 matching work with namespaces" (Linux 6.11 and stable
branches), a rule's level counts from the depth of that root. A level is only a depth, and elements name cgroups by id.
So any cgroup at that depth or deeper can be matched, wherever it is in the hierarchy.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Final, NamedTuple

from netqos.backend import NftRunner
from netqos.errors import NetqosError, Unsupported
from netqos.model.health import Finding, error, info, warning
from netqos_tc.classifier import edge_script, script, unnamed
from netqos_tc.classifier.owners import CgroupMatchSupport
from netqos_tc.classifier.table import OUTPUT, table_spec
from netqos_tc.model.keys import CGROUP_MAPS
from netqos_tc.model.specs import TableSpec

MAX_LEVEL: Final = 255
"""The deepest cgroup level, counted from the root (nft_socket_init in net/netfilter/nft_socket.c)."""

_MOUNT_POINTS: Final = ("/sys/fs/cgroup", "/sys/fs/cgroup/unified")
"""The standard mount points of cgroup v2, which libnftables also assumes."""


def namespace_depth(mountinfo: str) -> int:
    """Return the depth of this process's cgroup namespace. The mount's root has one `/..` per level."""
    roots: dict[str, str] = {}
    for line in mountinfo.splitlines():
        fields, _, kind = line.partition(" - ")
        columns = fields.split(" ")
        if len(columns) > 4 and kind.startswith("cgroup2 ") and columns[4] in _MOUNT_POINTS:
            roots[columns[4]] = columns[3]
    # A mount on /sys/fs/cgroup hides any below it, such as one that a container inherited from a hybrid host.
    visible_root = next((roots[point] for point in _MOUNT_POINTS if point in roots), "/")
    return visible_root.split("/").count("..")


class NftSupport(NamedTuple):
    """What nftables can match. `cgroups` is None if it is unusable, and `sources` is the reverse path check."""

    findings: tuple[Finding, ...]
    cgroups: CgroupMatchSupport | None = None
    sources: bool = False
    fib: bool = True


def try_nft(nft: Callable[[], NftRunner], min_cgroup_depth: int) -> NftSupport:
    """Probe each optional expression by itself. `min_cgroup_depth` is the depth of this cgroup namespace."""
    try:
        runner = nft()
    except Unsupported as problem:
        return NftSupport((error("no-libnftables", "backend tc", problem.message, hint=problem.hint),))
    unverified = _refusal(runner, table_spec(cgroups=False))
    no_fib = unverified and _refusal(runner, table_spec(cgroups=False, sources=False))
    if no_fib and (unusable := _refusal(runner, _without_fib(cgroups=False))):
        return NftSupport((_no_nft(unusable),))
    cgroups, findings = _try_cgroups(runner, min_cgroup_depth)
    if unverified:
        findings = (_not_verified(unverified, has_fib=not no_fib), *findings)
    return NftSupport(findings, cgroups, sources=not unverified, fib=not no_fib)


def _without_fib(*, cgroups: bool) -> TableSpec:
    return table_spec(cgroups=cgroups, sources=False, node_addresses=frozenset())


def _refusal(runner: NftRunner, spec: TableSpec, more: str = "") -> NetqosError | None:
    try:
        runner.check(script.table_script(spec, script.PROBE_TABLE) + more)
    except NetqosError as problem:
        return problem
    return None


def _try_cgroups(runner: NftRunner, depth: int) -> tuple[CgroupMatchSupport, tuple[Finding, ...]]:
    if problem := _refusal(runner, _without_fib(cgroups=True)):
        return CgroupMatchSupport(cgroups=False), (_no_cgroups(problem),)
    offset = depth if depth and _levels_are_relative(runner) else 0
    if offset > max(CGROUP_MAPS):
        return CgroupMatchSupport(cgroups=False), (_too_deep(offset),)
    return CgroupMatchSupport(min_cgroup_depth=offset), _namespace_findings(offset)


def meter_findings(nft: Callable[[], NftRunner]) -> tuple[Finding, ...]:
    """Report a kernel that cannot measure the rate of each flow."""
    problem = _refusal(
        nft(), table_spec(cgroups=False, sources=False, node_addresses=frozenset(), meters=True)
    )
    if problem is None:
        return ()
    message = f"the host's DNS queries and heartbeats share the queue of its uploads: {problem.message}"
    return (warning("no-nft-limit", "backend tc", message, hint="modprobe nft_limit (CONFIG_NFT_LIMIT)"),)


def edge_refusal(nft: Callable[[], NftRunner]) -> str:
    """Return why the kernel or libnftables refuses the edge table, or an empty string if both accept it."""
    try:
        nft().check(edge_script.probe_text())
    except NetqosError as problem:
        return f"this kernel cannot classify packets at a device's hooks: {problem.message}"
    return ""


def _not_verified(problem: NetqosError, *, has_fib: bool) -> Finding:
    reason = "lacks the nftables fib expression"
    kernel = "a kernel with CONFIG_NFT_FIB_INET"
    if has_fib:
        reason = f"refuses a reverse-path lookup (fib saddr . iif oif) in the forward hook; {problem.message}"
        kernel = "Linux 5.19 or newer"
    return warning(
        "source-not-verified",
        "backend tc",
        f"a workload that forges another workload's source address gets that workload's class: this kernel {reason}",
        hint=f"use {kernel}, or set net.ipv4.conf.all.rp_filter=1 to drop forged IPv4 packets",
    )


def mountinfo() -> str:
    """Read /proc/self/mountinfo, or return an empty string if it is unreadable."""
    try:
        return Path("/proc/self/mountinfo").read_text(encoding="utf-8", errors="surrogateescape")
    except OSError:
        return ""


def _levels_are_relative(runner: NftRunner) -> bool:
    """Try a rule at `MAX_LEVEL`, which the kernel rejects if it adds the namespace's depth to the level.

    The rule looks up a map, because libnftables itself rejects a comparison with a cgroup that does not exist.
    """
    lookup = f"meta priority set {unnamed.cgroup_field(MAX_LEVEL)} map @{CGROUP_MAPS[1].value}"
    rule = f"add rule inet {script.PROBE_TABLE} {OUTPUT} {lookup}\n"
    return _refusal(runner, _without_fib(cgroups=True), rule) is not None


def _namespace_findings(min_cgroup_depth: int) -> tuple[Finding, ...]:
    if not min_cgroup_depth:
        return ()
    return (
        info(
            "cgroup-namespace",
            "backend tc",
            f"this container's cgroup namespace is {min_cgroup_depth} deep, and shallower cgroups cannot be matched: "
            "host-network pods are matched by their containers, and systemd units count as host traffic",
            hint=_USE_HOST_NAMESPACE,
        ),
    )


def _too_deep(min_cgroup_depth: int) -> Finding:
    return warning(
        "cgroup-namespace",
        "backend tc",
        "not enforced: workloads matched by cgroup and pods on the host network; this container's cgroup "
        f"namespace is {min_cgroup_depth} deep; allowed: up to {max(CGROUP_MAPS)}",
        hint=_USE_HOST_NAMESPACE,
    )


_USE_HOST_NAMESPACE: Final = (
    "run netqosd in the host's cgroup namespace (as a systemd service, or in a privileged container)"
)


def _no_cgroups(problem: NetqosError) -> Finding:
    return warning(
        "no-socket-cgroup",
        "backend tc",
        "not enforced: workloads matched by cgroup v2 and pods on the host network; limits by address still work; "
        f"{problem.message}",
        hint="use Linux 5.13 or newer with CONFIG_NFT_SOCKET, CONFIG_NFT_HASH and nftables 0.9.9 or newer, "
        "or cgroup v1 with net_cls",
    )


def _no_nft(problem: NetqosError) -> Finding:
    return error(
        "no-nft-maps",
        "backend tc",
        f"cannot classify packets: {problem.message}",
        hint=problem.hint or "use a kernel with CONFIG_NF_TABLES_INET (modprobe nf_tables)",
    )
