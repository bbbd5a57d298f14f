"""Assign a total to each uplink, and report uplinks that cannot be shaped.

A sole uplink gets the node's total. With several, an uplink has its own total if one is configured or if the node's
total is the sum of the link speeds. The others share the remainder, which the control loop divides
(`netqos.engine.control.shared_total`).

If the uplinks' totals do not add up to the node's, their sum replaces it, and all guarantees and ceilings scale in
proportion. Ingress is shaped for all uplinks together, so there the sum can only lower the node's total.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from netqos.engine.control.state import scale_bands
from netqos.engine.node.totals import FILE, MIN_TOTAL_BPS, NIC, NIC_PERCENT, Totals, speed_mismatch_findings
from netqos.model.desired import FAST_UPLINK_BPS, DesiredDirection, DesiredUplink
from netqos.model.health import Finding, error, info, warning
from netqos.model.ids import IfName
from netqos.model.inputs import NO_LIMITS, NodeFacts, UplinkFacts
from netqos.model.levels import Direction, PerDirection
from netqos.model.quantities import format_bandwidth
from netqos.model.texts import join_alternatives
from netqos.settings.values import Settings


def desired_uplinks(node: NodeFacts, totals: Totals) -> tuple[tuple[DesiredUplink, ...], tuple[Finding, ...]]:
    """Return the existing uplinks, sorted by name, and the findings about all uplinks."""
    is_only = len(node.uplinks) == 1
    facts = sorted(node.uplinks, key=lambda uplink: uplink.name)
    remainder = (
        NO_LIMITS if is_only else _shared_capacity([uplink for uplink in facts if uplink.present], totals)
    )
    desired = _unshare_sole_uplinks(
        [_uplink(uplink, totals, remainder, is_only=is_only) for uplink in facts if uplink.present]
    )
    findings = [
        problem
        for uplink in facts
        for problem in _problems(uplink, desired.get(uplink.name), totals, is_only=is_only)
    ]
    uplinks = tuple(desired.values())
    findings += _sharing(uplinks)
    if not node.uplinks:
        findings.append(_no_uplink(node))
    return uplinks, tuple(findings)


def _shared_capacity(uplinks: Sequence[UplinkFacts], totals: Totals) -> PerDirection[int | None]:
    """Return the capacity left for uplinks without their own total."""
    own = [totals.own_bps[uplink.name] for uplink in uplinks]

    def remainder(direction: Direction) -> int | None:
        total_bps = totals.bps[direction]
        if total_bps is None or totals.sources[direction] == NIC:
            return None
        rest_bps = total_bps - sum(own_bps[direction] or 0 for own_bps in own)
        return rest_bps if rest_bps >= min(MIN_TOTAL_BPS, total_bps) else None

    return PerDirection(tx=remainder(Direction.TX), rx=remainder(Direction.RX))


def _uplink(
    facts: UplinkFacts, totals: Totals, remainder: PerDirection[int | None], *, is_only: bool
) -> DesiredUplink:
    own = totals.bps if is_only else totals.own_bps[facts.name]
    shared = PerDirection(
        tx=remainder.tx if own.tx is None else None, rx=remainder.rx if own.rx is None else None
    )
    max_bps = PerDirection(tx=_max_bps(facts, own.tx, shared.tx), rx=_max_bps(facts, own.rx, shared.rx))
    return DesiredUplink(
        name=facts.name,
        index=facts.index,
        mtu=facts.mtu,
        total_bps=max_bps,
        pool_bps=shared,
        egress_program=facts.egress_program,
        is_fast=facts.is_multiqueue and max(max_bps.tx or 0, max_bps.rx or 0) >= FAST_UPLINK_BPS,
    )


def _unshare_sole_uplinks(uplinks: Sequence[DesiredUplink]) -> dict[IfName, DesiredUplink]:
    """Index the uplinks by name, and make a capacity that only one of them shares its own."""

    def is_shared(direction: Direction) -> bool:
        return sum(uplink.pool_bps[direction] is not None for uplink in uplinks) > 1

    has_sharers = PerDirection(tx=is_shared(Direction.TX), rx=is_shared(Direction.RX))
    return {
        uplink.name: replace(
            uplink,
            pool_bps=PerDirection(
                tx=uplink.pool_bps.tx if has_sharers.tx else None,
                rx=uplink.pool_bps.rx if has_sharers.rx else None,
            ),
        )
        for uplink in uplinks
    }


def _max_bps(facts: UplinkFacts, own_bps: int | None, shared_bps: int | None) -> int | None:
    """Return an uplink's own total, or the shared capacity capped at the speed of a physical link."""
    if shared_bps is None:
        return own_bps
    if facts.speed_bps is None or (facts.is_paravirtual and shared_bps > facts.speed_bps):
        return shared_bps
    return min(shared_bps, facts.speed_bps * NIC_PERCENT // 100)


def _problems(
    facts: UplinkFacts, desired: DesiredUplink | None, totals: Totals, *, is_only: bool
) -> Iterator[Finding]:
    if desired is None:
        yield error(
            "uplink-missing",
            facts.name,
            "the link does not exist, so it is not shaped",
            hint="correct node.uplinks, or create the link; shaping starts when it appears",
        )
        return
    if not facts.is_up:
        uses_speed = any(
            _depends_on_speed(facts, desired, totals, direction, is_only=is_only) for direction in Direction
        )
        hint = "its last known speed is used until it is up" if uses_speed else "its total is unchanged"
        is_unknown = desired.total_bps == NO_LIMITS
        yield warning("uplink-down", facts.name, "the link is down", hint="" if is_unknown else hint)
    unknown = [direction.value for direction in Direction if desired.total_bps[direction] is None]
    if unknown and not is_only:
        yield error(
            "uplink-without-total",
            facts.name,
            f"the uplink has no total for {join_alternatives(unknown)} and is not "
            "shaped there: none is configured for it, and "
            "the other uplinks leave nothing of the node's",
            hint="set node.uplinks: [{name: NAME, bandwidth: {tx: 10G, rx: 10G}}] (auto alone is not enough), "
            "or set node.bandwidth",
        )
    if unknown and is_only and facts.why_no_speed:
        yield info(
            "uplink-speed-unknown",
            facts.name,
            f"{facts.why_no_speed}, and no other source sets its total for {join_alternatives(unknown)}",
            hint="set the total in node.bandwidth, or in the NodeSLO",
        )
    yield from speed_mismatch_findings(facts, _unshared_totals(desired))


def _depends_on_speed(
    facts: UplinkFacts, desired: DesiredUplink, totals: Totals, direction: Direction, *, is_only: bool
) -> bool:
    """Check whether the uplink's total depends on its link speed."""
    shared_bps = desired.pool_bps[direction]
    total_bps = desired.total_bps[direction]
    if shared_bps is not None and total_bps is not None:
        return total_bps < shared_bps
    return totals.sources[direction] == NIC and (is_only or facts.configured[direction] is None)


def _unshared_totals(desired: DesiredUplink) -> PerDirection[int | None]:
    """Return the totals that are not shared. A share is capped at the link speed and may legitimately be small."""
    return PerDirection(
        tx=desired.total_bps.tx if desired.pool_bps.tx is None else None,
        rx=desired.total_bps.rx if desired.pool_bps.rx is None else None,
    )


def _sharing(uplinks: Sequence[DesiredUplink]) -> Iterator[Finding]:
    """Report uplinks that share an egress total. Ingress may be shaped for all uplinks together anyway."""
    names = [uplink.name for uplink in uplinks if uplink.pool_bps.tx is not None]
    if names:
        yield info(
            "uplinks-share-total",
            Direction.TX.value,
            f"{', '.join(names)} share one total, which is divided by demand",
        )


def _no_uplink(node: NodeFacts) -> Finding:
    return error(
        "no-uplink",
        f"node {node.name}",
        "there is no default route and no uplink is configured, so nothing is shaped",
        hint="name the device in node.uplinks, or add a default route",
    )


def sum_bps(uplinks: Sequence[DesiredUplink], way: Direction) -> int:
    """Return the combined capacity of the uplinks. An uplink without a total counts as 0."""
    unshared = [uplink.total_bps[way] or 0 for uplink in uplinks if uplink.pool_bps[way] is None]
    return sum(unshared) + max((uplink.pool_bps[way] or 0 for uplink in uplinks), default=0)


def scale_to_uplinks(
    directions: PerDirection[DesiredDirection], uplinks: Sequence[DesiredUplink], node: NodeFacts
) -> PerDirection[DesiredDirection]:
    """Rescale each direction to the sum of the uplinks' totals, unless an uplink is missing."""

    def fit(direction: Direction) -> DesiredDirection:
        desired = directions[direction]
        combined_bps = sum_bps(uplinks, direction)
        if (
            desired.total_bps is None
            or desired.levels is None
            or not _sum_replaces_total(uplinks, node, direction, desired.total_bps)
        ):
            return desired
        return DesiredDirection(total_bps=combined_bps, levels=scale_bands(desired, combined_bps))

    return PerDirection(tx=fit(Direction.TX), rx=fit(Direction.RX))


def total_mismatch_findings(
    before: PerDirection[DesiredDirection],
    after: PerDirection[DesiredDirection],
    uplinks: Sequence[DesiredUplink],
    totals: Totals,
) -> Iterator[Finding]:
    """Report the directions whose total was replaced by the sum of the uplinks."""
    for direction in Direction:
        node_bps = before[direction].total_bps
        combined_bps = after[direction].total_bps
        if node_bps is None or combined_bps is None or node_bps == combined_bps:
            continue
        yield warning(
            "uplinks-unlike-total",
            direction.value,
            f"the uplinks have {format_bandwidth(combined_bps)} together ({_format_totals(uplinks, direction)}), "
            f"but the node's total is {format_bandwidth(node_bps)} ({totals.sources[direction]}): the sum is used, so "
            f"every guarantee and ceiling is scaled to {100 * combined_bps / node_bps:.0f}%",
            hint="make the uplinks' totals add up to the node's; an uplink without a total gets the remainder",
        )


def unused_total_findings(node: NodeFacts, settings: Settings, totals: Totals) -> Iterator[Finding]:
    """Report a `node.bandwidth` that is overridden by the sole uplink's own total."""
    if len(node.uplinks) != 1:
        return
    (uplink,) = node.uplinks
    for direction in Direction:
        own_bps = uplink.configured[direction]
        node_bps = settings.bandwidth[direction]
        if totals.sources[direction] == FILE and own_bps is not None and node_bps not in {None, own_bps}:
            assert node_bps is not None
            yield warning(
                "uplinks-unlike-total",
                direction.value,
                f"{uplink.name} has a total of {format_bandwidth(own_bps)}, but node.bandwidth is "
                f"{format_bandwidth(node_bps)}: guarantees and ceilings are based on the uplink's total",
                hint="remove one of the two",
            )


def _sum_replaces_total(
    uplinks: Sequence[DesiredUplink], node: NodeFacts, direction: Direction, total_bps: int
) -> bool:
    combined_bps = sum_bps(uplinks, direction)
    all_present = len(uplinks) == len(node.uplinks) > 1
    differs = combined_bps < total_bps or (direction is Direction.TX and combined_bps > total_bps)
    return all_present and combined_bps > 0 and differs


def _format_totals(uplinks: Sequence[DesiredUplink], direction: Direction) -> str:
    """Format the uplinks' totals as `up0 50M, up1 and up2 150M`."""
    sharing = [uplink for uplink in uplinks if uplink.pool_bps[direction] is not None]
    unshared = [uplink for uplink in uplinks if uplink.pool_bps[direction] is None]
    words = [f"{uplink.name} {_amount(uplink.total_bps[direction])}" for uplink in unshared]
    if sharing:
        words.append(
            f"{' and '.join(uplink.name for uplink in sharing)} {_amount(sharing[0].pool_bps[direction])}"
        )
    return ", ".join(words)


def _amount(bps: int | None) -> str:
    return "none" if bps is None else format_bandwidth(bps)
