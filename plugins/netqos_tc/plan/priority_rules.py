"""Report foreign nft rules and tc filters that set the packet priority, which HTB reads as the classid.

A rule that runs after netqos's rules overrides them. An earlier one affects only packets that netqos leaves
unclassified. Packets pass the IP hooks, the bridge hooks, the netdev hooks, the tc filters and the qdisc, in this
order.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final

from netqos.model.health import Finding, error, warning
from netqos_tc.classifier.table import CHAINS, FORWARD, OUTPUT
from netqos_tc.model import handles
from netqos_tc.model.specs import PriorityRewrite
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
_MAX_FINDINGS: Final = 10
_SHOWN: Final = 3
_CONSEQUENCE: Final = "egress falls into L1's unknown leaf, and ingress is not shaped"


def describe_hook(family: int, hook: int, priority: int, devices: Iterable[str] = ()) -> str:
    """Describe a base chain's hook, devices and priority."""
    names = _HOOKS.get(family, ())
    hook_name = names[hook] if hook < len(names) else f"hook {hook}"
    device_list = ", ".join(devices)
    suffix = f" of {device_list}" if device_list else ""
    return f"{hook_name}{suffix}, priority {priority}"


def runs_after_netqos(family: int, hook: int, priority: int) -> bool | None:
    """Check whether a base chain runs after netqos's rules; return None if it cannot affect any class.

    netqos's `output` chain clears priorities set earlier in that hook, and ARP frames are classified by protocol.
    """
    names = _HOOKS.get(family, ())
    hook_name = names[hook] if hook < len(names) else ""
    if family not in _IP_FAMILIES:
        return None if not hook_name else hook_name in {FORWARD, OUTPUT, "postrouting", "egress"}
    if hook_name == OUTPUT:
        return True if priority >= CHAINS[OUTPUT].priority else None
    if hook_name == FORWARD:
        return priority >= CHAINS[FORWARD].priority
    return {"postrouting": True, "prerouting": False, "ingress": False}.get(hook_name)


def of_hooks(hooks: Mapping[int, Hook], name: Callable[[int], str]) -> Iterator[PriorityRewrite]:
    """Yield the tc egress filters that set the priority. `name` returns a device's name for its ifindex."""
    for ifindex, hook in sorted(hooks.items()):
        for preference, value in hook.edits:
            device = name(ifindex)
            yield PriorityRewrite(
                subject=f"filter {preference} at the egress of {device}",
                place="skbedit",
                values=None if value is None else frozenset({value}),
                runs_after_netqos=True,
                list_command=f"tc filter show dev {device} egress",
                delete_command=f"tc filter del dev {device} egress pref {preference}",
            )


def findings(setters: Sequence[PriorityRewrite], leaves: Mapping[int, str]) -> tuple[Finding, ...]:
    """Report the effect of each rule, most severe first, and summarize those beyond the first ten.

    `leaves` labels each leaf class by classid.
    """
    setter_findings = [finding for setter in setters for finding in _effects(setter, leaves)]
    setter_findings.sort(key=lambda finding: finding.severity.value)
    more = len(setter_findings) - _MAX_FINDINGS
    if more > 0:
        rest = f"{more} more foreign rules and filters set the packet priority"
        setter_findings = [
            *setter_findings[:_MAX_FINDINGS],
            warning(CODE, "others", rest, hint="list them with `nft -a list ruleset`"),
        ]
    commands = [setter.list_command for setter in setters if setter.is_koordlet]
    return (koordlet.rule_finding(commands), *setter_findings) if commands else tuple(setter_findings)


def _effects(setter: PriorityRewrite, leaves: Mapping[int, str]) -> Iterator[Finding]:
    values = sorted(setter.values or ())
    selected = [priority for priority in values if priority in leaves]
    roots = [priority for priority in values if priority in {handles.KINDS.tx.root, handles.KINDS.rx.root}]
    selected_text = f"puts matching packets in {_listed(selected, leaves)}, whichever workload they belong to"
    if setter.runs_after_netqos and roots:
        yield _finding(error, setter, f"makes packets bypass shaping ({_listed(roots, {})})")
    elif setter.runs_after_netqos and selected:
        yield _finding(error, setter, selected_text)
    elif setter.runs_after_netqos and setter.values is None:
        yield _finding(
            warning,
            setter,
            f"computes the priority per packet; unless that is a netqos class, {_CONSEQUENCE}",
        )
    elif setter.runs_after_netqos and values:
        yield _finding(
            warning, setter, f"overwrites the packets' class ({_listed(values, {})}): {_CONSEQUENCE}"
        )
    elif selected or roots:
        shown = selected_text if selected else f"makes packets bypass shaping ({_listed(roots, {})})"
        yield _finding(warning, setter, f"{shown}; packets of known workloads are reclassified afterwards")


def _finding(severity: Callable[..., Finding], setter: PriorityRewrite, message: str) -> Finding:
    hint = (
        f"list it with `{setter.list_command}`; delete it with `{setter.delete_command}`, "
        "or make it skip pod traffic"
    )
    return severity(CODE, setter.subject, f"({setter.place}) {message}", hint=hint)


def _listed(values: list[int], leaves: Mapping[int, str]) -> str:
    shown = [_named(priority, leaves) for priority in values[:_SHOWN]]
    more = [f"and {len(values) - _SHOWN} more"] if len(values) > _SHOWN else []
    return ", ".join((*shown, *more))


def _named(value: int, leaves: Mapping[int, str]) -> str:
    number = f"{value >> 16:x}:{value & 0xFFFF:x}"
    return f"the class {number} of {leaves[value]}" if value in leaves else f"priority {number}"
