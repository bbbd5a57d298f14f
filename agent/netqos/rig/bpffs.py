"""A private BPF file system, so that a rig's ebpf backend never touches the host's pins."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

from netqos.rig.namespaces import scratch_folder
from netqos.rig.processes import run_tool


@contextlib.contextmanager
def private_bpffs() -> Iterator[Path]:
    """Provide a folder with a new bpffs for the block. Where mounting is not allowed, it is an ordinary folder."""
    with scratch_folder("bpffs") as folder:
        run_tool(["mount", "-t", "bpf", "netqos", str(folder)], check=False)
        yield folder


@contextlib.contextmanager
def backend_sections(name: str) -> Iterator[dict[str, object]]:
    """Provide the configuration that selects a backend for the block; `ebpf` and `auto` get a private bpffs."""
    if name not in {"ebpf", "auto"}:
        yield {"backends": [name]}
        return
    with private_bpffs() as folder:
        yield {"backends": [name], "backendOptions": {"ebpf": {"pinPath": str(folder / "netqos")}}}
