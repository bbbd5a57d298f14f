"""The roots that were there before ours: in the state folder over restarts, and in memory while the daemon runs.

Memory makes good what happens to the folder meanwhile: a document that somebody deleted is written again, and that of
a device which got another name goes to its new one.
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

RENEW_S: Final = 1.5

_PLAIN: Final = re.compile(r"[a-z0-9_.-]+")


def document_name(device: str) -> str:
    """Under which name the state folder, which takes few characters, keeps the earlier root of a device."""
    is_plain = _PLAIN.fullmatch(device) is not None
    return f"root-{device}" if is_plain else f"root-hex-{device.encode(errors='surrogateescape').hex()}"


class KeptRoots:
    """The earlier root of every device that has a tree of ours."""

    def __init__(self, state: StateStore) -> None:
        """Nothing is known until the first `learn`."""
        self._state = state
        self._renew_s = 0.0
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
                hint="make room in the state folder or make it writable (see the finding state-not-kept)",
            )
            for device, root in sorted(self._unsaved.items())
        )

    def note_replaced(self, operations: Iterable[Operation]) -> None:
        """Keep in memory the root qdiscs that a plan replaces, in case they cannot be saved."""
        for edit in (one.payload for one in operations if one.verb is Verb.CREATE):
            if not (isinstance(edit, Edit) and isinstance(edit.key, RootKey)):
                continue
            if edit.earlier is not None and edit.key.ifindex != handles.IFB_INDEX:
                self._known[edit.key.ifindex] = edit.device, edit.earlier

    def learn(self, links: Mapping[int, Link]) -> dict[str, Root]:
        """The earlier roots by device name; `links` are the devices that have a tree of ours now, by index."""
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

    def renew(self, now_s: float) -> None:
        """Write again what is known and no longer kept; the folder is looked into once in `RENEW_S`."""
        if now_s >= self._renew_s:
            self._renew_s = now_s + RENEW_S
            self._write()

    def _write(self) -> None:
        self._unsaved = {}
        for name, root in self._known.values():
            if self._load(name) != root:
                self._state.save(document_name(name), to_document(root))
                if self._load(name) != root:
                    self._unsaved[name] = root

    def _load(self, device: str) -> Root | None:
        return from_document(self._state.load(document_name(device)))


def restore(ifindex: int, saved: Root | None) -> list[Request]:
    """What puts a root back: removing ours brings the default; one that somebody made is made again over ours."""
    if saved is None or saved.is_default:
        return [tc.delete_root(ifindex)]
    own = Child(parent=handles.PARENT_ROOT, kind=saved.kind, handle=saved.handle, options=saved.options)
    return [
        tc.make_qdisc(
            ifindex,
            parent=one.parent,
            handle=one.handle,
            kind=one.kind,
            options=leaf_qdiscs.as_given(one.kind, one.options),
        )
        for one in (own, *saved.children)
    ]
