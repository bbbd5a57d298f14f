"""What nftables can tell of packets here, tried in transactions that the kernel only judges.

Whether nft counts a cgroup's level from where this process sees the tree begin.

A container has a cgroup namespace that begins at its own cgroup; with the host's /sys/fs/cgroup mounted it still sees
the whole tree. Since "netfilter: nft_socket: make cgroupsv2 matching work with namespaces" (Linux 6.11 and stable
branches) a rule's level counts from how deep that is, and none may be less. But a level says only how deep the cgroup
is, not where: level 0 is every cgroup as deep as the container's own, and the elements name them by their numbers. So
whatever is that deep or deeper is told apart, wherever it is in the tree. Pure.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Final

from netqos.backend import NftRunner
from netqos.errors import NetqosError, Unsupported
from netqos.model.health import Finding, error, info, warning
from netqos_tc.classifier import script
from netqos_tc.classifier import table as classifier_table
from netqos_tc.classifier.owners import Told
from netqos_tc.model.keys import CGROUP_MAPS
from netqos_tc.model.specs import TableSpec

DEEPEST: Final = 255
"""The deepest level that the kernel takes, counted from the root (nft_socket_init in net/netfilter/nft_socket.c)."""

_TREES: Final = ("/sys/fs/cgroup", "/sys/fs/cgroup/unified")
"""Where libnftables and everybody else expects it."""


def begins_at(mountinfo: str) -> int:
    """How deep in the mounted tree this process' cgroup namespace begins: its root reads `/..` for each level."""
    roots: dict[str, str] = {}
    for line in mountinfo.splitlines():
        fields, _, kind = line.partition(" - ")
        words = fields.split(" ")
        if len(words) > 4 and kind.startswith("cgroup2 ") and words[4] in _TREES:
            roots[words[4]] = words[3]
    return max((root.split("/").count("..") for root in roots.values()), default=0)


def probe_text() -> str:
    """What is refused where levels are shifted: by at least one, the deepest one is too deep then."""
    table = script.PROBE_TABLE
    rule = f"add rule inet {table} {classifier_table.OUTPUT} socket cgroupv2 level {DEEPEST} 1 accept\n"
    return f"{script.setup_text(cgroups=False, table=table)}{rule}"


Tried = tuple[Told | None, bool, tuple[Finding, ...]]
"""Which cgroups can be told, whether sources can be looked up, and what is to be said of both."""


def proven(table: TableSpec | None, begins_at: int) -> Tried | None:
    """What a table that was made before proves. One without cgroups may be from an older kernel: that is tried anew.

    So is one that a daemon in another place of the tree has made, and one that counts from the root.
    """
    if table is None:
        return None
    whole = classifier_table.table_spec(
        cgroups=True,
        begins_at=begins_at,
        net_classes=classifier_table.has_net_classes(table),
        ruled=classifier_table.is_ruled(table),
    )
    if table != whole:
        return None
    return Told(begins_at=begins_at), True, _shifted(begins_at)


def try_nft(nft: Callable[[], NftRunner], begins_at: int) -> Tried:
    """What the table can tell, None where it cannot be made at all. Levels may count from `begins_at`."""
    try:
        runner = nft()
    except Unsupported as problem:
        return None, False, (error("no-libnftables", "backend tc", problem.message, hint=problem.hint),)
    problems = []
    for cgroups in (True, False):
        try:
            runner.check(script.probe_text(cgroups=cgroups))
        except NetqosError as problem:
            problems.append(problem)
        else:
            sources = _try_sources(runner)
            counts_from = begins_at if cgroups and begins_at and _is_shifted(runner) else 0
            if counts_from > max(CGROUP_MAPS):
                return Told(cgroups=False), not sources, (*sources, _too_deep(counts_from))
            findings = (*sources, *map(_no_cgroups, problems), *_shifted(counts_from))
            return Told(cgroups=cgroups, begins_at=counts_from), not sources, findings
    return None, False, (_no_nft(problems[-1]),)


def _try_sources(runner: NftRunner) -> tuple[Finding, ...]:
    """Report a kernel that refuses the reverse-path lookup in the forward hook.

    The table without that lookup uses `fib` too and was accepted, so CONFIG_NFT_FIB_INET is not the cause.
    """
    try:
        runner.check(script.probe_text(cgroups=False, sources=True))
    except NetqosError as problem:
        return (
            warning(
                "source-not-verified",
                "backend tc",
                "a workload that forges another workload's source address gets that workload's class: this kernel "
                f"refuses a reverse-path lookup (fib saddr . iif oif) in the forward hook; {problem.message}",
                hint="use Linux 5.19 or newer, or set net.ipv4.conf.all.rp_filter=1 to drop forged IPv4 packets",
            ),
        )
    return ()


def mountinfo() -> str:
    """What is mounted where, as this process sees it; empty where that cannot be read."""
    try:
        return Path("/proc/self/mountinfo").read_text(encoding="utf-8", errors="surrogateescape")
    except OSError:
        return ""


def _is_shifted(runner: NftRunner) -> bool:
    try:
        runner.check(probe_text())
    except NetqosError:
        return True
    return False


def _shifted(begins_at: int) -> tuple[Finding, ...]:
    """What cannot be told from a container's cgroup namespace."""
    if not begins_at:
        return ()
    return (
        info(
            "cgroup-namespace",
            "backend tc",
            f"this container's cgroup namespace begins {begins_at} deep, and only cgroups as deep can be told apart: "
            "pods on the host's network are known by their containers, units of systemd count as the host",
            hint=_HOSTS_NAMESPACE,
        ),
    )


def _too_deep(begins_at: int) -> Finding:
    return warning(
        "cgroup-namespace",
        "backend tc",
        "not enforced: workloads known by their cgroup and pods on the host's network; this container's cgroup "
        f"namespace begins {begins_at} deep; allowed: up to {max(CGROUP_MAPS)}",
        hint=_HOSTS_NAMESPACE,
    )


_HOSTS_NAMESPACE: Final = (
    "run netqosd in the host's cgroup namespace (as a service of systemd, or privileged)"
)


def _no_cgroups(problem: NetqosError) -> Finding:
    return warning(
        "no-socket-cgroup",
        "backend tc",
        "not enforced: workloads matched by cgroup v2 and pods on the host network; limits by address still work; "
        f"{problem.message}",
        hint="use Linux 5.13 or newer with CONFIG_NFT_SOCKET and nftables 0.9.9 or newer, or cgroup v1 with net_cls",
    )


def _no_nft(problem: NetqosError) -> Finding:
    return error(
        "no-nft-maps",
        "backend tc",
        f"packets cannot be told apart: {problem.message}",
        hint=problem.hint
        or "the kernel needs CONFIG_NF_TABLES_INET and CONFIG_NFT_FIB_INET (modprobe nf_tables)",
    )
