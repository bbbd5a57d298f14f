"""Save each device's original root qdisc so that it can be restored, even after a restart.

The roots are also kept in memory. A document that disappears from the state directory is written again, and a renamed
device's document moves to its new name.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Final

from netqos.backend import StateStore
from netqos.linux.netlink import Request
from netqos.model.health import Finding, error
from netqos.model.plan import Operation, Verb
from netqos_tc.kernel import leaf_qdiscs, tc
from netqos_tc.kernel.links import Link
from netqos_tc.model import handles
from netqos_tc.model.edits import Edit
from netqos_tc.model.keys import RootKey
from netqos_tc.model.root_qdisc import Child, Root, from_document, to_document

RECHECK_S: Final = 1.5

_SAFE_NAME: Final = re.compile(r"[a-z0-9_.-]+")


def document_name(device: str) -> str:
    """Return the state document's name for a device. A name with unsupported characters is hex-encoded."""
    is_safe = _SAFE_NAME.fullmatch(device) is not None
    return f"root-{device}" if is_safe else f"root-hex-{device.encode(errors='surrogateescape').hex()}"


class SavedRoots:
    """The original root qdisc of every device that has a managed tree."""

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

    def note_replaced(self, operations: Iterable[Operation]) -> None:
        """Keep in memory the root qdiscs that a plan replaces, in case they cannot be saved."""
        for edit in (one.payload for one in operations if one.verb is Verb.CREATE):
            if not (isinstance(edit, Edit) and isinstance(edit.key, RootKey)):
                continue
            if edit.original_root is not None and edit.key.ifindex != handles.IFB_INDEX:
                self._known[edit.key.ifindex] = edit.device, edit.original_root

    def update(self, links: Mapping[int, Link]) -> dict[str, Root]:
        """Return the original roots by device name, and persist them. `links` are the devices with a managed tree."""
        before, self._known = self._known, {}
        for ifindex, link in links.items():
            _name, root = before.get(ifindex, ("", self._load(link.name)))
            if root is not None:
                self._known[ifindex] = link.name, root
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


def restore(ifindex: int, saved: Root | None) -> list[Request]:
    """Build the requests that restore a root qdisc. A default one comes back when the managed root is deleted."""
    if saved is None or saved.is_default:
        return [tc.delete_root(ifindex)]
    top = Child(parent=handles.PARENT_ROOT, kind=saved.kind, handle=saved.handle, options=saved.options)
    return [
        tc.make_qdisc(
            ifindex,
            parent=one.parent,
            handle=one.handle,
            kind=one.kind,
            options=leaf_qdiscs.restorable_options(one.kind, one.options),
        )
        for one in (top, *saved.children)
    ]
