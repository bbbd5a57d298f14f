"""Read the agent's capabilities and its kernel objects."""

from __future__ import annotations

from pathlib import Path

from testbed.node.cluster import Cluster

NET_ADMIN, PERFMON, BPF = 1 << 12, 1 << 38, 1 << 39
"""include/uapi/linux/capability.h"""


def status_of(pid: int) -> dict[str, str]:
    lines = Path(f"/proc/{pid}/status").read_text(encoding="utf-8").splitlines()
    return {name: value.strip() for name, _, value in (line.partition(":") for line in lines)}


def managed_objects(deployed: Cluster) -> list[str]:
    """Return the qdiscs, nft tables and links that netqos manages."""
    commands = (["tc", "qdisc", "show"], ["nft", "list", "tables"], ["ip", "-brief", "link"])
    lines = [line for command in commands for line in deployed.node.node.run(command).stdout.splitlines()]
    return [line for line in lines if "4e5" in line or "netqos" in line]
