"""A model of the node's policy routing, used to find the default egress devices of a source address."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from netqos.model.ids import IfName

Network = ipaddress.IPv4Network | ipaddress.IPv6Network
Address = ipaddress.IPv4Address | ipaddress.IPv6Address


@dataclass(frozen=True, slots=True, kw_only=True)
class RoutingRule:
    """An `ip rule` that looks up a table; `version` is 4 or 6.

    `source` None and an empty `iif` match every packet. `is_partial`: the rule has further selectors (fwmark, ports, a
    destination), so it may take only some of a source's packets and leave the rest to later rules.
    """

    version: int
    priority: int
    table: int
    source: Network | None = None
    iif: str = ""
    is_inverted: bool = False
    is_partial: bool = False

    def may_match(self, source: Address | None, iif: str) -> bool:
        """Check whether the rule can take packets of a source; None stands for the node's own processes."""
        is_from = self.source is None or (source is not None and source in self.source)
        is_selected = is_from and self.iif in {"", iif}
        return (not is_selected or self.is_partial) if self.is_inverted else is_selected


@dataclass(frozen=True, slots=True, kw_only=True)
class Exit:
    """The device of a default route, and the uplinks that carry its packets: itself or its lower devices."""

    device: IfName
    uplinks: tuple[IfName, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class RoutedRule:
    """A rule whose table has a default route.

    `exits` is empty where that route leads to a tunnel or a CNI's device, beyond which the path is unknown.
    """

    rule: RoutingRule
    exits: tuple[Exit, ...]


def matching_rules(
    rules: Iterable[RoutedRule], *, version: int, source: Address | None, iif: str
) -> Iterator[RoutedRule]:
    """Yield the rules that may route a source's packets, up to the first that takes all of them."""
    for routed in rules:
        if routed.rule.version == version and routed.rule.may_match(source, iif):
            yield routed
            if not routed.rule.is_partial:
                return
