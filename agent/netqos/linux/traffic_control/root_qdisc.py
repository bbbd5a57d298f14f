"""Foreign root qdiscs: which may be replaced, and the form in which they are saved for restoring. No I/O."""

from __future__ import annotations

import difflib
from dataclasses import dataclass, field
from typing import Final

from netqos.model.texts import format_value

OWNERS: Final = {
    ("htb", 0x4E510000): "tc",
    ("tbf", 0x4E540000): "tc",
    ("fq", 0x4E530000): "ebpf",
    ("mq", 0x4E530000): "ebpf",
}
"""The backend that manages a root qdisc, by kind and handle. No backend replaces another's root."""

DEFAULT_KINDS: Final = frozenset({"noqueue", "noop", "pfifo_fast", "fq_codel", "fq", "mq"})
"""Kinds that the kernel or a distribution installs by default. Any other kind was configured on purpose."""

CLASSFUL_KINDS: Final = frozenset(
    {"htb", "hfsc", "prio", "ets", "drr", "qfq", "cbq", "mqprio", "taprio", "multiq"}
)

# fmt: off
KINDS: Final = (
    "atm", "bfifo", "blackhole", "cake", "cake_mq", "cbq", "cbs", "choke", "codel", "drr", "dsmark",
    "dualpi2", "etf", "ets", "fq", "fq_codel", "fq_pie", "gred", "hfsc", "hhf", "htb", "mq", "mqprio",
    "multiq", "netem", "pfifo", "pfifo_fast", "pfifo_head_drop", "pie", "plug", "prio", "qfq", "red",
    "sfb", "sfq", "skbprio", "taprio", "tbf", "teql0",
)
# fmt: on
"""The qdisc kinds that are or were in net/sched, used to catch typos in `takeover`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Child:
    """An explicitly created qdisc below a root. Those that the kernel creates have handle 0 and need no restoring."""

    parent: int
    kind: str
    handle: int
    options: bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class Root:
    """A root qdisc. Handle 0 marks the device's default, which `tc qdisc del root` brings back."""

    kind: str
    handle: int
    options: bytes = b""
    children: tuple[Child, ...] = ()
    default_kinds: frozenset[str] = frozenset()
    """The kinds of the kernel-created children: mq gets `net.core.default_qdisc` on each queue."""

    has_egress_hook: bool = False
    """Whether the device has a clsact qdisc, where a program may set departure times that fq enforces."""

    default_minor: int | None = field(default=None, compare=False)
    """The default class of an HTB root, which the reader decodes from `options`. It is not saved."""

    @property
    def is_default(self) -> bool:
        """Whether the kernel created this qdisc."""
        return self.handle == 0

    @property
    def owner(self) -> str:
        """The netqos backend that created this qdisc, or an empty string."""
        return OWNERS.get((self.kind, self.handle), "")

    @property
    def text(self) -> str:
        """The qdisc as tc shows it, such as `mq 100:`; a default qdisc has no handle."""
        return self.kind if self.is_default else f"{self.kind} {self.handle >> 16:x}:"


def takeover_obstacles(root: Root, allowed: frozenset[str]) -> dict[str, str]:
    """Return the kinds that prevent replacing a root, each with a reason, except those in `allowed`."""
    kinds = [root.kind, *(child.kind for child in root.children)]
    reasons = {kind: f"{kind} is not a default qdisc" for kind in kinds if kind not in DEFAULT_KINDS}
    if "fq" in {*kinds, *root.default_kinds} and root.has_egress_hook:
        reasons["fq"] = "fq may enforce departure times set by an egress program"
    return {kind: reason for kind, reason in reasons.items() if kind not in allowed}


def parse_takeover(value: object, problems: list[str]) -> frozenset[str]:
    """Parse a backend's option `takeover`, appending its errors to `problems`."""
    if value is None:
        return frozenset()
    if not isinstance(value, list | tuple):
        problems.append(f"takeover: {format_value(value)}; allowed: a list of qdisc kinds, [tbf, cake]")
        return frozenset()
    known = [kind for kind in value if isinstance(kind, str) and kind in KINDS]
    for number, kind in enumerate(value):
        if kind not in known:
            problems.append(
                f"takeover[{number}]: {format_value(kind)} is not a qdisc kind{_suggestion(kind)}"
            )
    return frozenset(known)


def _suggestion(kind: object) -> str:
    close = difflib.get_close_matches(kind[:16], KINDS, n=1) if isinstance(kind, str) else ()
    suggestion = f" (did you mean {close[0]}?)" if close else ""
    return f"{suggestion}; allowed: a kind that `tc qdisc` shows, such as tbf, htb, cake"


def is_lossy(root: Root) -> bool:
    """Check whether restoring a root would lose state: classes and filters are not saved."""
    return root.kind in CLASSFUL_KINDS or any(child.kind in CLASSFUL_KINDS for child in root.children)


def to_document(root: Root) -> dict[str, object]:
    """Serialize a root for the state directory."""
    return {
        "kind": root.kind,
        "handle": root.handle,
        "options": root.options.hex(),
        "children": [
            {
                "parent": child.parent,
                "kind": child.kind,
                "handle": child.handle,
                "options": child.options.hex(),
            }
            for child in root.children
        ],
    }


def from_document(document: object) -> Root | None:
    """Parse a saved root; return None if the document is invalid."""
    match document:
        case {"kind": str(kind), "handle": int(handle), "options": str(options), "children": list(children)}:
            parsed = [_child(child) for child in children]
            content = _unhex(options)
            if content is None or None in parsed:
                return None
            return Root(
                kind=kind,
                handle=handle,
                options=content,
                children=tuple(child for child in parsed if child is not None),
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
