"""Checks of this host: versions, capabilities, user namespaces, kernel options, cgroups and scheduling."""

from __future__ import annotations

import gzip
import os
import platform
import re
import socket
import struct
import sys
from pathlib import Path

import netqos
from netqos.cli.doctor.check import Check, Host, fail, from_findings, ok, unknown, warn
from netqos.host.cgroups.lookup import Cgroups

CAP_NET_ADMIN, CAP_SYS_ADMIN = 12, 21  # linux/capability.h
EBPF_CAPABILITIES = {"CAP_BPF": 39, "CAP_PERFMON": 38}

SCHEDULING = "scheduling"
SCHEDULING_HINT = (
    "on such a node, keep the control loop on time with the chart value realtime: true, the kustomize component "
    "realtime, or LimitRTPRIO=1 in systemd"
)

_AT_THE_EDGE = "shapes the host's ingress, ipvlan, macvlan, and pods beside a CNI's ingress qdisc"
OPTIONS = (
    ("sch_htb", "NET_SCH_HTB", "shapes the levels"),
    ("bfifo", "NET_SCH_FIFO", "keeps queues short"),
    (
        "sch_fq_codel",
        "NET_SCH_FQ_CODEL",
        "keeps a pod's replies from waiting 20 ms or more behind its uploads, and lets distant uploads fill the link",
    ),
    ("cls_u32", "NET_CLS_U32", "gives ARP, LLDP and DHCP their own class, and shapes ingress"),
    ("ifb", "IFB", "shapes ingress"),
    ("clsact", "NET_SCH_INGRESS", "shapes ingress"),
    ("act_mirred", "NET_ACT_MIRRED", "shapes ingress"),
    ("nf_tables", "NF_TABLES_INET", "classifies packets"),
    ("nft_fib", "NFT_FIB_INET", "verifies source addresses"),
    ("nft_socket", "NFT_SOCKET", "classifies packets by cgroup"),
    ("nft_hash", "NFT_HASH", "classifies packets by cgroup"),
    ("nft netdev family", "NF_TABLES_NETDEV", _AT_THE_EDGE),
    ("nft egress hook", "NETFILTER_EGRESS", _AT_THE_EDGE),
    ("nft_fwd_netdev", "NFT_FWD_NETDEV", _AT_THE_EDGE),
    ("nft_dup_netdev", "NFT_DUP_NETDEV", _AT_THE_EDGE),
    ("nft_numgen", "NFT_NUMGEN", _AT_THE_EDGE),
)
EBPF_OPTIONS = (
    ("bpf", "BPF_SYSCALL", "loads the programs"),
    ("cls_bpf", "NET_CLS_BPF", "attaches the programs without tcx"),
    ("clsact", "NET_SCH_INGRESS", "attaches the programs without tcx"),
    ("sch_fq", "NET_SCH_FQ", "enforces guarantees"),
)


def versions(host: Host) -> list[Check]:
    """Report the versions of netqos, Python and Linux."""
    python = ".".join(map(str, sys.version_info[:3]))
    kernel = host.read("/proc/sys/kernel/osrelease") or platform.release()
    return [ok("versions", f"netqos {netqos.__version__}, Python {python}, Linux {kernel}")]


def rights(host: Host, *, uses_ebpf: bool = False) -> list[Check]:
    """Check that this process has CAP_NET_ADMIN, and the capabilities of the ebpf backend if it is used."""
    status = host.read("/proc/self/status") or ""
    mask = next((line.split()[1] for line in status.splitlines() if line.startswith("CapEff:")), None)
    if mask is None:
        return [unknown("rights", "/proc/self/status does not list this process's capabilities")]
    effective = int(mask, 16)
    if not effective >> CAP_NET_ADMIN & 1:
        return [
            fail(
                "rights",
                "CAP_NET_ADMIN is missing",
                "run as root, or with CAP_NET_ADMIN on the node's network",
            )
        ]
    if uses_ebpf and not effective >> CAP_SYS_ADMIN & 1:  # the kernel accepts CAP_SYS_ADMIN for both
        if missing := [name for name, bit in EBPF_CAPABILITIES.items() if not effective >> bit & 1]:
            text = f"the ebpf backend cannot load its programs without {' and '.join(missing)}"
            return [fail("rights", text, "run as root, or grant the capabilities as docs/ebpf.md shows")]
        return [ok("rights", "has CAP_NET_ADMIN, CAP_BPF and CAP_PERFMON")]
    if not effective >> CAP_SYS_ADMIN & 1:
        text = "has CAP_NET_ADMIN but not CAP_SYS_ADMIN: kernel features are probed indirectly"
        return [ok("rights", text)]
    return [ok("rights", "has CAP_NET_ADMIN and CAP_SYS_ADMIN")]


def user_namespaces(host: Host) -> list[Check]:
    """Say whether unprivileged user namespaces work. The agent does not need them, so nothing here warns."""
    name = "user namespaces"
    hint = "needed only for the demo without root"
    limit = host.read("/proc/sys/user/max_user_namespaces")
    if limit is None:
        return [ok(name, "not supported by this kernel (CONFIG_USER_NS)", hint)]
    if limit == "0":
        return [ok(name, "disabled (user.max_user_namespaces is 0)", hint)]
    if host.read("/proc/sys/kernel/unprivileged_userns_clone") == "0":
        return [ok(name, "for root only (kernel.unprivileged_userns_clone is 0)", hint)]
    if host.read("/proc/sys/kernel/apparmor_restrict_unprivileged_userns") == "1":
        return [ok(name, "restricted by AppArmor (kernel.apparmor_restrict_unprivileged_userns is 1)", hint)]
    return [ok(name, "available to unprivileged users")]


def kernel_options(host: Host, *, uses_ebpf: bool = False) -> list[Check]:
    """Check the kernel's build configuration. The backends' probes are authoritative."""
    options = _read_kernel_config(host)
    if options is None:
        return [
            unknown(
                "kernel options", "this kernel does not expose its configuration (/proc/config.gz, /boot)"
            )
        ]
    needed = EBPF_OPTIONS if uses_ebpf else OPTIONS
    missing = [entry for entry in needed if options.get(f"CONFIG_{entry[1]}", "n") == "n"]
    doubts = _egress_hook_fix(host) if not uses_ebpf and "CONFIG_NETFILTER_EGRESS" in options else []
    if not missing:
        return [ok("kernel options", ", ".join(entry[0] for entry in needed)), *doubts]
    return [
        warn(
            "kernel options",
            f"{module} is missing; it is the module that {purpose}",
            f"needs a kernel with CONFIG_{option}",
        )
        for module, option, purpose in missing
    ] + doubts


def _egress_hook_fix(host: Host) -> list[Check]:
    """Report an egress hook that may misread ports. It has no lower version: RHEL 9.2 added the hook to 5.14."""
    release = host.read("/proc/sys/kernel/osrelease") or platform.release()
    series = tuple(map(int, re.findall(r"\d+", release)[:2]))
    if series == (6, 1) or series >= (6, 6):
        return []
    return [
        unknown(
            "kernel options",
            f"the nftables egress hook of Linux {release} may misread ports, which leaves the host's ingress unshaped",
            'check that the kernel has "netfilter: nf_tables: set transport offset from mac header for netdev/egress"',
        )
    ]


def _read_kernel_config(host: Host) -> dict[str, str] | None:
    release = host.read("/proc/sys/kernel/osrelease") or platform.release()
    packed = host.root / "proc/config.gz"
    try:
        text = gzip.decompress(packed.read_bytes()).decode()
    except (OSError, EOFError, ValueError):
        text = host.read(f"/boot/config-{release}") or ""
    options = dict(
        line.split("=", 1) for line in text.splitlines() if line.startswith("CONFIG_") and "=" in line
    )
    return options or None


def cgroups(host: Host, root: Path) -> list[Check]:
    """Check the cgroup hierarchy, which is needed to classify workloads."""
    host_cgroups = Cgroups(root, proc_root=host.root / "proc")
    problems = host_cgroups.findings()
    if problems:
        return from_findings("cgroups", problems)
    critical = f", {len(host_cgroups.critical())} critical units found"
    return [ok("cgroups", f"{host_cgroups.hierarchy.mode.value} at {root}{critical}")]


def scheduling(path: str) -> list[Check]:
    """Say whether the process behind the status socket has real-time scheduling, which is optional."""
    pid = _listener_pid(path)
    if pid is None:
        return []
    try:
        policy = os.sched_getscheduler(pid)
    except OSError:
        return [
            unknown(
                SCHEDULING, "netqosd is in another PID namespace, so its scheduling policy cannot be read"
            )
        ]
    if policy in {os.SCHED_RR, os.SCHED_FIFO}:
        return [ok(SCHEDULING, "netqosd has real-time scheduling")]
    text = "netqosd has normal scheduling, which is enough unless all CPUs are busy"
    return [ok(SCHEDULING, text, SCHEDULING_HINT)]


def _listener_pid(path: str) -> int | None:
    """Return the PID of the process listening on the socket, or None if it is not visible."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        connection.settimeout(5)
        try:
            connection.connect(path)
        except OSError:
            return None
        credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
    pid, _uid, _gid = struct.unpack("=3i", credentials)
    return pid or None
