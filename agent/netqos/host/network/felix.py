"""Recognise the programs that Felix, Calico's node agent, attaches in its eBPF mode.

Any monitoring tool may attach programs to the same hooks, so only a name identifies Felix's. A filter shows its
program's name to every process. The name of a tcx program needs CAP_SYS_ADMIN, but Felix pins that program's link as
`tcx/DEVICE_ingress` on the host's BPF file system (ProgPinPath in felix/bpf/tc/attach.go).
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import psutil

from netqos.linux import bpf
from netqos.linux.ebpf import tcx
from netqos.linux.ebpf.syscall import Descriptor
from netqos.linux.network.links import Link
from netqos.linux.reader import NetworkReader

_PROGRAM: Final = "cali_tc_preambl"
"""The kernel keeps 15 bytes of `cali_tc_preamble`."""


async def is_attached(link: Link, reader: NetworkReader) -> bool:
    """Check a device's ingress hook for Felix's program. Raises one of `READ_ERRORS`."""
    program_ids = bpf.attached(link.index, "ingress")
    names = [bpf.program(program_id).name for program_id in program_ids]
    names += [tc_filter.program for tc_filter in await reader.filters(link.index, "ingress")]
    if any(name.startswith(_PROGRAM) for name in names):
        return True
    return bool(program_ids) and any(program_id in program_ids for program_id in _pinned_programs(link.name))


def _pinned_programs(device: str) -> Iterator[int]:
    """Yield the program id of Felix's pin on each BPF file system. A container has the host's under another path."""
    pin = Path("tcx", f"{device.replace('.', '')}_ingress")
    for mount in psutil.disk_partitions(all=True):
        if mount.fstype == "bpf" and (program_id := _program_of_link(mount.mountpoint / pin)):
            yield program_id


def _program_of_link(path: Path) -> int | None:
    try:
        link = Descriptor.pinned(path)
    except OSError:  # this process may not open it
        return None
    if link is None:
        return None
    with contextlib.closing(link):
        program_id, _ifindex = tcx.target(link)
        return program_id if link.kind == "link" and tcx.is_tcx(link) else None
