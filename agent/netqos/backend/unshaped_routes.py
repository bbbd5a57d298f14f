"""Report workloads whose default route leaves by a device that is not shaped."""

from __future__ import annotations

import ipaddress
from collections.abc import Collection, Iterator, Sequence

from netqos.linux.network.topology import Topology
from netqos.model.desired import DesiredPod, DesiredState, DesiredUplink
from netqos.model.health import Finding, warning
from netqos.model.levels import Direction
from netqos.model.routing import Exit, RoutedRule, matching_rules


def findings(desired: DesiredState, observed: Topology, shaped: Sequence[DesiredUplink]) -> Iterator[Finding]:
    """Report each such workload's egress as not enforced; `shaped` are the uplinks that the backend shapes.

    On an uplink without a total the limits still apply, so only the level is reported.
    """
    has_levels = desired.directions.tx.levels is not None
    with_limits = {uplink.name for uplink in shaped}
    with_levels = {uplink.name for uplink in shaped if not has_levels or uplink.total_bps.tx is not None}
    if not shaped or next(_outside(desired.routing, with_levels), None) is None:
        return
    for pod in desired.pods:
        if not has_levels and not pod.is_held(Direction.TX):
            continue
        rules = list(_rules_of(pod, desired.routing, observed))
        if rule_and_exit := next(_outside(rules, with_limits), None):
            yield _unshaped(pod, *rule_and_exit)
        elif rule_and_exit := next(_outside(rules, with_levels), None):
            yield _without_levels(pod, *rule_and_exit)


def _outside(rules: Sequence[RoutedRule], uplinks: Collection[str]) -> Iterator[tuple[RoutedRule, Exit]]:
    """Yield the exits that pass none of the uplinks."""
    for rule in rules:
        yield from ((rule, out) for out in rule.exits if not any(name in uplinks for name in out.uplinks))


def _rules_of(pod: DesiredPod, rules: Sequence[RoutedRule], observed: Topology) -> Iterator[RoutedRule]:
    if pod.host_network:
        for version in (4, 6):
            yield from matching_rules(rules, version=version, source=None, iif="lo")
    for text in pod.addresses:
        try:
            address = ipaddress.ip_address(text)
        except ValueError:  # the backend reports it
            continue
        iif = observed.device_name(observed.routes.device(text) or 0)
        yield from matching_rules(rules, version=address.version, source=address, iif=iif)


def _route(routed: RoutedRule, out: Exit) -> str:
    rule = routed.rule
    verb = "may route some of" if rule.is_partial else "routes"
    return (
        f"ip rule {rule.priority} (table {rule.table}) {verb} its IPv{rule.version} packets over {out.device}"
    )


def _unshaped(pod: DesiredPod, routed: RoutedRule, out: Exit) -> Finding:
    return warning(
        "not-enforced-egress",
        f"pod {pod.name}",
        f"egress is not enforced: {_route(routed, out)}, which is not shaped",
        hint=f"see the findings about {out.uplinks[0]} in `netqosctl status`"
        if out.uplinks
        else f"add {out.device} to node.uplinks, or remove node.uplinks to have the uplinks discovered",
    )


def _without_levels(pod: DesiredPod, routed: RoutedRule, out: Exit) -> Finding:
    return warning(
        "not-enforced-level-egress",
        f"pod {pod.name}",
        f"its egress level is not enforced: {_route(routed, out)}, which has no total",
        hint=f"give {out.uplinks[0]} a bandwidth in node.uplinks",
    )
