"""What others write into packets' priority, which is their class: rules of nftables, filters of tc. Pure.

A rule behind ours decides instead of them; one before ours only for packets that no rule of ours gives a class. In the
kernel's order: hooks of IP before the bridge's, these before those of the device, its tc filters last, then its queue.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final

from netqos.model.health import Finding, error, warning
from netqos_tc.classifier.table import CHAINS, FORWARD, OUTPUT
from netqos_tc.model import handles
from netqos_tc.model.specs import Rewrite
from netqos_tc.model.topology import Hook
from netqos_tc.plan import koordlet

CODE: Final = "class-set-by-others"

_IP_FAMILIES: Final = {1: "inet", 2: "ip", 10: "ip6"}
FAMILIES: Final = {**_IP_FAMILIES, 3: "arp", 5: "netdev", 7: "bridge"}
_IP_HOOKS: Final = ("prerouting", "input", FORWARD, OUTPUT, "postrouting", "ingress")
_HOOKS: Final = {
    **dict.fromkeys(_IP_FAMILIES, _IP_HOOKS),
    5: ("ingress", "egress"),
    7: (*_IP_HOOKS[:5], "brouting"),
}
_MOST: Final = 10
_SHOWN: Final = 3
_LOST: Final = "on the way out they run in the unknown leaf of L1, on the way in nothing holds them"


def place(family: int, hook: int, priority: int, devices: Iterable[str] = ()) -> str:
    """A base chain's place in words."""
    names = _HOOKS.get(family, ())
    word = names[hook] if hook < len(names) else f"hook {hook}"
    on = ", ".join(devices)
    return f"{word}{f' of {on}' if on else ''}, priority {priority}"


def is_behind(family: int, hook: int, priority: int) -> bool | None:
    """Whether packets meet a base chain behind our rules; None where it says nothing about any class.

    What others set in `output` before our chain there is cleared by it, and frames of ARP go by their protocol.
    """
    names = _HOOKS.get(family, ())
    word = names[hook] if hook < len(names) else ""
    if family not in _IP_FAMILIES:
        return None if not word else word in {FORWARD, OUTPUT, "postrouting", "egress"}
    if word == OUTPUT:
        return True if priority >= CHAINS[OUTPUT].priority else None
    if word == FORWARD:
        return priority >= CHAINS[FORWARD].priority
    return {"postrouting": True, "prerouting": False, "ingress": False}.get(word)


def of_hooks(hooks: Mapping[int, Hook], name: Callable[[int], str]) -> Iterator[Rewrite]:
    """Filters of tc at the egress of devices, `name`d by index."""
    for ifindex, hook in sorted(hooks.items()):
        for preference, value in hook.edits:
            device = name(ifindex)
            yield Rewrite(
                subject=f"filter {preference} at the egress of {device}",
                place="skbedit",
                values=None if value is None else frozenset({value}),
                is_behind=True,
                look=f"tc filter show dev {device} egress",
                remove=f"tc filter del dev {device} egress pref {preference}",
            )


def findings(met: Sequence[Rewrite], leaves: Mapping[int, str]) -> tuple[Finding, ...]:
    """What each does to packets' classes, the loudest first, in a bounded number.

    `leaves`: whose each leaf is, by its full id.
    """
    found = [told for one in met for told in _one(one, leaves)]
    found.sort(key=lambda told: told.severity.value)
    more = len(found) - _MOST
    if more > 0:
        rest = f"{more} more rules and filters of others set packets' class"
        found = [*found[:_MOST], warning(CODE, "others", rest, hint="`nft -a list ruleset` shows them")]
    commands = [one.look for one in met if one.is_koordlet]
    return (koordlet.rule_finding(commands), *found) if commands else tuple(found)


def _one(met: Rewrite, leaves: Mapping[int, str]) -> Iterator[Finding]:
    values = sorted(met.values or ())
    given = [one for one in values if one in leaves]
    roots = [one for one in values if one in {handles.KINDS.tx.root, handles.KINDS.rx.root}]
    given_text = f"gives what it matches {_listed(given, leaves)}, whatever workload sends or receives it"
    if met.is_behind and roots:
        yield _finding(error, met, f"sends packets past every class, unshaped ({_listed(roots, {})})")
    elif met.is_behind and given:
        yield _finding(error, met, given_text)
    elif met.is_behind and met.values is None:
        yield _finding(warning, met, f"works out packets' class anew; where that is none of theirs, {_LOST}")
    elif met.is_behind and values:
        yield _finding(warning, met, f"takes packets' class away ({_listed(values, {})}): {_LOST}")
    elif given or roots:
        shown = given_text if given else f"sends packets past every class ({_listed(roots, {})})"
        yield _finding(warning, met, f"{shown}; those that a workload claims get their own behind it")


def _finding(says: Callable[..., Finding], met: Rewrite, told: str) -> Finding:
    hint = (
        f"`{met.look}` shows it; `{met.remove}` takes it out, or let it pass over what pods send and receive"
    )
    return says(CODE, met.subject, f"({met.place}) {told}", hint=hint)


def _listed(values: list[int], leaves: Mapping[int, str]) -> str:
    shown = [_named(one, leaves) for one in values[:_SHOWN]]
    more = [f"and {len(values) - _SHOWN} more"] if len(values) > _SHOWN else []
    return ", ".join((*shown, *more))


def _named(value: int, leaves: Mapping[int, str]) -> str:
    number = f"{value >> 16:x}:{value & 0xFFFF:x}"
    return f"the class {number} of {leaves[value]}" if value in leaves else f"priority {number}"
