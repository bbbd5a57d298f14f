"""Match routing rules with the default routes of the tables that they select. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from netqos.host.network.device_kinds import is_external
from netqos.host.network.stacking import carriers
from netqos.host.network.uplinks import default_devices, has_split_default
from netqos.linux.network.links import Link
from netqos.linux.network.routes import IP_VERSIONS, TABLE_MAIN, DefaultRoute, TableLookup
from netqos.model.ids import IfName
from netqos.model.inputs import UplinkFacts
from netqos.model.routing import Exit, RoutedRule, RoutingRule


@dataclass(frozen=True, slots=True, kw_only=True)
class PolicyRoutes:
    """The rules in the kernel's order, and the default routes by IP version and table."""

    rules: tuple[RoutingRule, ...]
    defaults: Mapping[tuple[int, int], Sequence[DefaultRoute]]

    @classmethod
    def of(cls, lookups: Iterable[TableLookup], routes: Iterable[DefaultRoute]) -> PolicyRoutes:
        """Keep the default routes of the main table and of every table that a rule selects."""
        by_table: dict[tuple[int, int], list[DefaultRoute]] = {}
        for route in sorted(routes, key=lambda route: route.table):
            by_table.setdefault((IP_VERSIONS[route.family], route.table), []).append(route)
        rules = tuple(
            lookup.rule
            for lookup in lookups
            if not lookup.needs_split_default
            or has_split_default(by_table.get((lookup.rule.version, lookup.rule.table), ()))
        )
        selected = {(4, TABLE_MAIN), (6, TABLE_MAIN), *((rule.version, rule.table) for rule in rules)}
        defaults = {
            key: table_routes
            for key, table_routes in by_table.items()
            if key in selected and default_devices(table_routes)[0]
        }
        return cls(rules=rules, defaults=defaults)

    def main_devices(self) -> tuple[tuple[int, ...], tuple[int, ...]]:
        """List the devices of the main table's default routes: the active ones, and the standby ones."""
        return default_devices(
            route for version in (4, 6) for route in self.defaults.get((version, TABLE_MAIN), ())
        )

    def rule_devices(self) -> tuple[int, ...]:
        """List the devices of the active default routes in each of the other tables."""
        tables = (routes for (_version, table), routes in self.defaults.items() if table != TABLE_MAIN)
        return tuple(dict.fromkeys(device for routes in tables for device in default_devices(routes)[0]))

    def routed_rules(
        self, known: Mapping[int, Link], uplinks: Iterable[UplinkFacts]
    ) -> tuple[RoutedRule, ...]:
        """Pair each rule with the devices by which its default route leaves, which must be in `known`."""
        names = {uplink.index: uplink.name for uplink in uplinks if uplink.present}
        exits = {
            key: tuple(
                _exit(known[index], known, names)
                for index in default_devices(routes)[0]
                if index in known and (index in names or is_external(known[index]))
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
    return Exit(device=IfName(link.name), uplinks=tuple(uplinks[index] for index in path if index in uplinks))
