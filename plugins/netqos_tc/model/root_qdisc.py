"""The root qdiscs that are not ours: which may be taken over, and how one is put back. Pure."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from netqos_tc.model import handles

DEFAULT_KINDS: Final = frozenset({"noqueue", "noop", "pfifo_fast", "fq_codel", "fq", "mq"})
"""What the kernel or a distribution puts there by itself; whatever else is somebody's."""

CLASSFUL_KINDS: Final = frozenset(
    {"htb", "hfsc", "prio", "ets", "drr", "qfq", "cbq", "mqprio", "taprio", "multiq"}
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Child:
    """A qdisc below a root, made by somebody (those that the kernel makes have handle 0 and come by themselves)."""

    parent: int
    kind: str
    handle: int
    options: bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class Root:
    """A root qdisc. `handle` 0: the kernel's default for the device, which `qdisc del root` brings back."""

    kind: str
    handle: int
    options: bytes = b""
    children: tuple[Child, ...] = ()
    default_kinds: frozenset[str] = frozenset()
    """The kinds of what the kernel made below it: an mq gets `net.core.default_qdisc` for each of its queues."""

    has_filters: bool = False
    """Whether the device has an egress hook for programs (clsact): one may set departure times, which fq keeps."""

    default_minor: int | None = field(default=None, compare=False)
    """The default class of an HTB root, which the reader decodes from `options`. It is not saved."""

    @property
    def is_default(self) -> bool:
        """Whether the kernel made it by itself."""
        return self.handle == 0

    @property
    def text(self) -> str:
        """`mq 100:` for people; a default has no handle."""
        return self.kind if self.is_default else f"{self.kind} {handles.text(self.handle)}"


def why_foreign(root: Root, allowed: frozenset[str]) -> dict[str, str]:
    """The kinds for which a root is not taken over, each with its reason; the configuration gives `allowed` free."""
    kinds = [root.kind, *(child.kind for child in root.children)]
    reasons = {kind: f"{kind} was set up by somebody" for kind in kinds if kind not in DEFAULT_KINDS}
    if "fq" in {*kinds, *root.default_kinds} and root.has_filters:
        reasons["fq"] = "fq under an egress program keeps departure times that the program sets"
    return {kind: reason for kind, reason in reasons.items() if kind not in allowed}


def is_lossy(root: Root) -> bool:
    """Whether putting it back would lose something: classes and filters are not kept."""
    return root.kind in CLASSFUL_KINDS or any(child.kind in CLASSFUL_KINDS for child in root.children)


def to_document(root: Root) -> dict[str, object]:
    """As it is kept in the state folder."""
    return {
        "kind": root.kind,
        "handle": root.handle,
        "options": root.options.hex(),
        "children": [
            {"parent": one.parent, "kind": one.kind, "handle": one.handle, "options": one.options.hex()}
            for one in root.children
        ],
    }


def from_document(document: object) -> Root | None:
    """A kept root, None when the document is not one."""
    match document:
        case {"kind": str(kind), "handle": int(handle), "options": str(options), "children": list(children)}:
            below = [_child(child) for child in children]
            content = _unhex(options)
            if content is None or None in below:
                return None
            return Root(
                kind=kind,
                handle=handle,
                options=content,
                children=tuple(one for one in below if one is not None),
            )
        case _:
            return None


def _child(document: object) -> Child | None:
    match document:
        case {"parent": int(parent), "kind": str(kind), "handle": int(handle), "options": str(options)}:
            content = _unhex(options)
            if content is None:
                return None
            return Child(parent=parent, kind=kind, handle=handle, options=content)
        case _:
            return None


def _unhex(text: str) -> bytes | None:
    try:
        return bytes.fromhex(text)
    except ValueError:
        return None
