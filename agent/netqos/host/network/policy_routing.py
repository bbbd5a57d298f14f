"""Read the routing rules and the default routes of the tables that they select."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from netqos.host.network.device_kinds import leads_outside
from netqos.host.network.stacking import carriers
from netqos.host.network.uplinks import default_devices
from netqos.linux.links import TABLE_MAIN, VERSIONS, DefaultRoute, Link, Requests
from netqos.model.ids import IfName
from netqos.model.inputs import UplinkFacts
from netqos.model.routing import Exit, RoutedRule, RoutingRule


@dataclass(frozen=True, slots=True, kw_only=True)
class PolicyRoutes:
    """The rules in the kernel's order, and the default routes by IP version and table."""

    rules: tuple[RoutingRule, ...]
    defaults: Mapping[tuple[int, int], Sequence[DefaultRoute]]

    @classmethod
    def read(cls, requests: Requests) -> PolicyRoutes:
        """Ask the kernel; raises OSError."""
        rules = requests.rules()
        selected = {(rule.version, rule.table) for rule in rules}
        defaults: dict[tuple[int, int], list[DefaultRoute]] = {}
        for table in sorted({TABLE_MAIN, *(rule.table for rule in rules)}):
            for route in requests.default_routes(table):
                key = VERSIONS[route.family], table
                devices = route.devices or requests.nexthop_devices(route.nexthop)
                if devices and (table == TABLE_MAIN or key in selected):
                    defaults.setdefault(key, []).append(replace(route, devices=devices))
        return cls(rules=rules, defaults=defaults)

    def main_devices(self) -> tuple[tuple[int, ...], tuple[int, ...]]:
        """List the devices of the main table's default routes: those with the lowest metric, and the others."""
        return default_devices(
            route for version in (4, 6) for route in self.defaults.get((version, TABLE_MAIN), ())
        )

    def rule_devices(self) -> tuple[int, ...]:
        """List the devices of the default routes with the lowest metric in each of the other tables."""
        tables = (routes for (_version, table), routes in self.defaults.items() if table != TABLE_MAIN)
        return tuple(dict.fromkeys(device for routes in tables for device in default_devices(routes)[0]))

    def routed_rules(
        self, known: Mapping[int, Link], uplinks: Iterable[UplinkFacts]
    ) -> tuple[RoutedRule, ...]:
        """Pair each rule with the devices by which its default route leaves; `known` has these and their carriers."""
        names = {one.index: one.name for one in uplinks if one.present}
        exits = {
            key: tuple(
                _exit(known[index], known, names)
                for index in default_devices(routes)[0]
                if index in known and (index in names or leads_outside(known[index]))
            )
            for key, routes in self.defaults.items()
        }
        return tuple(
            RoutedRule(rule=rule, exits=exits[rule.version, rule.table])
            for rule in self.rules
            if (rule.version, rule.table) in exits
        )


def _exit(link: Link, known: Mapping[int, Link], uplinks: Mapping[int, IfName]) -> Exit:
    # A default route by a bond's member is shaped at the bond.
    path = (link.index, *carriers(link, known), link.master)
    return Exit(device=IfName(link.name), uplinks=tuple(uplinks[one] for one in path if one in uplinks))
