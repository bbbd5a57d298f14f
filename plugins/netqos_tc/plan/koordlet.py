"""Recognise the objects that koordlet installs when its feature gate TCNetworkQoS is on.

koordlet (pkg/koordlet/runtimehooks/hooks/tc) adds `htb 1: default 2` at the root of the default route's interface,
and three rules to the IPv4 chain `mangle POSTROUTING` that classify pods, by source address, into 1:2, 1:3 and 1:4.
If netqos has the root qdisc, koordlet fails to add its own but still adds the rules, which overwrite netqos's classids.
The objects carry no mark, so they are recognised by these numbers.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from netqos.linux.traffic_control.root_qdisc import Root
from netqos.model.health import Finding, error
from netqos.model.levels import Direction

CODE: Final = "koordlet-tc-conflict"

_HANDLE: Final = 0x10000
_DEFAULT_MINOR: Final = 2
_CLASSIDS: Final = frozenset(_HANDLE | minor for minor in (2, 3, 4))
_DISABLE_GATE: Final = "set TCNetworkQoS=false in koordlet's --feature-gates"


def is_rule(family: str, table: str, chain: str, classids: frozenset[int] | None) -> bool:
    """Check whether a rule that sets these classids looks like one of koordlet's."""
    is_in_place = (family, table, chain) == ("ip", "mangle", "POSTROUTING")
    return is_in_place and classids is not None and not classids.isdisjoint(_CLASSIDS)


def is_qdisc(root: Root) -> bool:
    """Check whether a root qdisc looks like koordlet's."""
    return (root.kind, root.handle, root.default_minor) == ("htb", _HANDLE, _DEFAULT_MINOR)


def rule_finding(list_commands: Iterable[str]) -> Finding:
    """Report koordlet's rules.

    The subject is the direction, so status shows no egress limit as enforced: koordlet changes the ipsets that select
    pods at any time. Ingress is unaffected, because the rules match a pod's address only as the source.
    """
    commands = " and ".join(f"`{command}`" for command in sorted(set(list_commands)))
    return error(
        CODE,
        Direction.TX.value,
        "not enforced: egress; mangle POSTROUTING has CLASSIFY rules like those of koordlet's feature gate "
        "TCNetworkQoS, and the pods that they match bypass their level and limit",
        hint=f"{_DISABLE_GATE}, then delete the rules for the classes 1:2, 1:3 and 1:4; list them with {commands}",
    )


def qdisc_finding(device: str) -> Finding:
    """Report koordlet's root qdisc on an uplink."""
    return error(
        CODE,
        device,
        "not enforced: egress; the root qdisc is htb 1: with default class 2, like that of koordlet's feature gate "
        "TCNetworkQoS",
        hint=f"{_DISABLE_GATE}, then run `tc qdisc del dev {device} root`; a takeover does not help, because "
        "koordlet's iptables rules would overwrite netqos's classes",
    )
