"""Read what the host offers to this backend, without loading a program or changing anything."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

from netqos.linux.traffic_control.clsact import Clsact
from netqos_ebpf import fq
from netqos_ebpf.handle import DatapathHandle
from netqos_ebpf.kernel import pins
from netqos_ebpf.kernel.errors import NoBpffs
from netqos_ebpf.network import NetworkCache
from netqos_ebpf.plan.shortfalls import Host
from netqos_ebpf.threads import in_thread


async def read(
    handle: DatapathHandle, cache: NetworkCache, uplinks: Collection[int], *, cgroup_root: Path
) -> Host:
    """Describe the host. `uplinks` are ifindexes."""
    attachments = await in_thread(handle.hooks.attached)
    managed = frozenset(attachment.program_id for attachment in attachments)
    shared = [ifindex for ifindex in uplinks if await cache.has_foreign_program(ifindex, "ingress", managed)]
    qdiscs = await Clsact(cache.route).qdiscs()
    return Host(
        network=await cache.read(None),
        has_fq=await fq.is_supported(cache.route),
        has_bpffs=_can_pin(handle.root),
        has_tcx=handle.could_use_tcx,
        has_cgroup_v2=_has_cgroup_v2(cgroup_root),
        shared_ingress=frozenset(shared),
        ingress_qdisc=frozenset(ifindex for ifindex in uplinks if qdiscs.get(ifindex) == "ingress"),
    )


def _can_pin(root: Path) -> bool:
    try:
        pins.check_bpffs(root)
    except NoBpffs:
        return False
    return True


def _has_cgroup_v2(root: Path) -> bool:
    """A hybrid hierarchy has its v2 tree at `unified`."""
    return any((root / folder / "cgroup.controllers").exists() for folder in ("", "unified"))
