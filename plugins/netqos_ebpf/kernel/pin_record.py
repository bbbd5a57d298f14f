"""Remember where the programs are pinned.

A tcx link can be found and removed only through its pin. A process that used another path would leave the old
programs enforcing old limits, and take them for foreign ones.
"""

from __future__ import annotations

import socket
from pathlib import Path
from typing import Final

from netqos.backend import StateStore
from netqos.linux import bpf
from netqos_ebpf.kernel.errors import PinsUnreachable
from netqos_ebpf.kernel.hooks import Hooks
from netqos_ebpf.kernel.pins import is_on_bpffs

_DOCUMENT: Final = "pins"


def save(state: StateStore, root: Path, program_ids: list[int]) -> None:
    """Record the programs that are pinned under `root`, or delete the record if it has no pins."""
    document = {"path": str(root), "programs": program_ids}
    if not _has_pins(root):
        state.delete(_DOCUMENT)
    elif program_ids and state.load(_DOCUMENT) != document:
        state.save(_DOCUMENT, document)


def locate(state: StateStore, configured: Path) -> Path:
    """Return the pin path to use: the recorded one, for as long as it has pins. Raises `PinsUnreachable`.

    The host and a container see the same pins at different paths, so pins at the configured path come first.
    """
    match state.load(_DOCUMENT):
        case {"path": str(path), "programs": list(program_ids)} if not _has_pins(configured):
            if _has_pins(Path(path)):
                return Path(path)
            if not is_on_bpffs(Path(path)) and _has_links(program_ids):
                raise PinsUnreachable(f"their pins in {path} are not visible to this process")
        case _:
            pass
    return configured


def is_attached(state: StateStore) -> bool:
    """Check for the programs of an earlier process, as tcx links or as filters. Needs only CAP_NET_ADMIN."""
    match state.load(_DOCUMENT):
        case {"programs": list(program_ids)} if _has_links(program_ids):
            return True
        case _:
            return bool(Hooks(None, {}, use_tcx=False).attached())


def _has_pins(root: Path) -> bool:
    return is_on_bpffs(root) and any(root.glob("v*/*/netqos_*"))


def _has_links(program_ids: list[object]) -> bool:
    devices = socket.if_nameindex()
    return any(
        program_id in program_ids
        for ifindex, _name in devices
        for program_id in bpf.attached(ifindex, "egress")
    )
