"""Save each device's original root qdisc so that it can be restored, even after a restart.

The roots are also kept in memory. A document that disappears from the state directory is written again, and a renamed
device's document moves to its new name.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from netqos.backend.api import StateStore
from netqos.linux.traffic_control.root_qdisc import Root, from_document, to_document
from netqos.model.health import Finding, error

RECHECK_S: Final = 1.5

_SAFE_NAME: Final = re.compile(r"[a-z0-9_.-]+")


def document_name(device: str) -> str:
    """Return the state document's name for a device. A name with unsupported characters is hex-encoded."""
    is_safe = _SAFE_NAME.fullmatch(device) is not None
    return f"root-{device}" if is_safe else f"root-hex-{device.encode(errors='surrogateescape').hex()}"


class SavedRoots:
    """The original root qdisc of every device that has a managed root."""

    def __init__(self, state: StateStore) -> None:
        """Start empty; `update` loads the documents."""
        self._state = state
        self._recheck_s = 0.0
        self._known: dict[int, tuple[str, Root]] = {}
        self._unsaved: dict[str, Root] = {}

    @property
    def findings(self) -> tuple[Finding, ...]:
        """One error for each original root qdisc that exists only in memory."""
        return tuple(
            error(
                "root-qdisc-not-saved",
                f"root qdisc of {device}",
                f"the original root qdisc ({root.kind}) was replaced but not saved; if the daemon restarts "
                "now, cleanup restores the device's default qdisc instead",
                hint="free space in the state directory or make it writable (see the finding state-not-kept)",
            )
            for device, root in sorted(self._unsaved.items())
        )

    def note_replaced(self, ifindex: int, device: str, root: Root) -> None:
        """Keep in memory a root qdisc that is about to be replaced, in case it cannot be saved."""
        self._known[ifindex] = device, root

    def update(self, devices: Mapping[int, str]) -> dict[str, Root]:
        """Return the original roots by device name, and persist them. `devices` are those with a managed root."""
        before = self._known
        self._known = {}
        for ifindex, device in devices.items():
            _name, root = before.get(ifindex, ("", self._load(device)))
            if root is not None:
                self._known[ifindex] = device, root
        names = {name for name, _root in self._known.values()}
        for ifindex, (old, _root) in before.items():
            if ifindex in self._known and old not in names:
                self._state.delete(document_name(old))
        self._write()
        return dict(self._known.values())

    def recheck(self, now_s: float) -> bool:
        """Rewrite missing documents, at most once in `RECHECK_S`, and return whether `findings` changed."""
        unsaved = self._unsaved
        if now_s >= self._recheck_s:
            self._recheck_s = now_s + RECHECK_S
            self._write()
        return self._unsaved != unsaved

    def _write(self) -> None:
        self._unsaved = {}
        for name, root in self._known.values():
            if not self._is_saved(name, root):
                self._state.save(document_name(name), to_document(root))
                if not self._is_saved(name, root):
                    self._unsaved[name] = root

    def _is_saved(self, device: str, root: Root) -> bool:
        """Compare documents, because they omit some fields of `Root`, such as `default_kinds` and `has_egress_hook`."""
        return self._state.load(document_name(device)) == to_document(root)

    def _load(self, device: str) -> Root | None:
        return from_document(self._state.load(document_name(device)))
