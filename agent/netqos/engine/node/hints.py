"""Build findings about totals, with configuration snippets that the user can paste.

A snippet preserves the neighbouring settings: the other direction, the other uplinks, and the start value of `auto`.
`is_auto_total` determines whether a total is set to `auto`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from typing import TypeVar

from netqos.engine.node.totals import ANNOTATION, BANDWIDTH_KEY, FILE, NIC, POOL, Totals
from netqos.model.desired import DesiredUplink
from netqos.model.health import Finding, error, info
from netqos.model.ids import IfName
from netqos.model.inputs import NodeFacts, Toggle
from netqos.model.levels import Direction, PerDirection
from netqos.model.quantities import format_bandwidth
from netqos.model.traffic import Unit
from netqos.settings.values import ConfiguredUplink, Settings

T = TypeVar("T")

NODESLO_TOTAL = "systemStrategy.totalNetworkBandwidth"
EXAMPLE_TOTAL_BPS = 10_000_000_000
"""The example value in hints when the real total is unknown."""


def is_auto_total(unit: Unit, settings: Settings) -> bool:
    """Check whether a shaping point's total is `auto`.

    The uplink's own setting comes first, then the node's. A device that is not an uplink, such as the IFB, stands for
    all uplinks and is also `auto` if all of them are.
    """
    direction = unit.direction
    configured_uplinks = settings.uplinks or ()
    own = configured_uplink(unit, settings)
    if own is not None and (own.follows[direction] or own.bandwidth[direction] is not None):
        return own.follows[direction]
    return settings.follows[direction] or (
        own is None
        and bool(configured_uplinks)
        and all(uplink.follows[direction] for uplink in configured_uplinks)
    )


def configured_uplink(unit: Unit, settings: Settings) -> ConfiguredUplink | None:
    """Return the configuration of a shaping point's uplink, or None if it covers several uplinks."""
    configured_uplinks = settings.uplinks or ()
    alone = configured_uplinks[0] if len(configured_uplinks) == 1 else None
    by_pattern = next(
        (uplink for uplink in configured_uplinks if fnmatchcase(unit.device, uplink.name)), alone
    )
    return next((uplink for uplink in configured_uplinks if uplink.name == unit.device), by_pattern)


@dataclass(frozen=True, slots=True, kw_only=True)
class TotalSetting:
    """A shaping point's total and where it is set. `auto_floor_bps` is the lowest value that `auto` may choose."""

    unit: Unit
    total_bps: int
    source: str
    uplinks: tuple[IfName, ...]
    auto_floor_bps: int
    settings: Settings

    def set_to(self, bps: int, *, or_less: bool) -> str:
        """Return an instruction for changing the total at its source."""
        direction = self.unit.direction.value
        amount = format_bandwidth(bps)
        less = " or less" if or_less else ""
        is_from_file = self.source == FILE or (self.source == NIC and not _uses_kubernetes(self.settings))
        if is_from_file or self._is_per_uplink():
            return f"set {self._setting(bps, auto=is_auto_total(self.unit, self.settings))}" + (
                less and f",{less}"
            )
        if self.source == POOL:
            return f"set bandwidth.{direction} in this node's entry of node.pools to {amount}{less}"
        if self.source == ANNOTATION:
            return (
                f"set the Node's annotation {BANDWIDTH_KEY}, which is for both directions, to {amount}{less}"
            )
        return (
            f"set the {direction} total of the NodeSLO to {amount}{less} ({NODESLO_TOTAL}, for both directions, or "
            f"networkQOSStrategy.nodeBandwidthLimit.hw.{direction})"
        )

    def follow(self) -> str:
        """Return the configuration text that makes this total `auto`, keeping any amount from the file."""
        key = configured_uplink(self.unit, self.settings) if self._is_per_uplink() else None
        configured = (self.settings if key is None else key).bandwidth[self.unit.direction]
        return self._setting(configured or (self.total_bps if self.source == FILE else None), auto=True)

    def _is_per_uplink(self) -> bool:
        """Check whether the total is set per uplink instead of for the node."""
        own = configured_uplink(self.unit, self.settings)
        is_one_of_several = len(self.uplinks) > 1 and self.unit.device in self.uplinks
        is_configured = own is not None and own.bandwidth[self.unit.direction] is not None
        return is_one_of_several or (is_configured and self.source == FILE)

    def _setting(self, bps: int | None, *, auto: bool) -> str:
        settings = self.settings
        direction = self.unit.direction
        if not self._is_per_uplink():
            return "node.bandwidth: " + _format_totals(
                _with(settings.bandwidth, direction, bps), _with(settings.follows, direction, auto)
            )
        name = self.unit.device if self.unit.device in self.uplinks else self.uplinks[0]
        configured_uplinks = settings.uplinks or tuple(
            ConfiguredUplink(name=uplink) for uplink in self.uplinks
        )
        changed = [
            replace(
                uplink,
                bandwidth=_with(uplink.bandwidth, direction, bps),
                follows=_with(uplink.follows, direction, auto),
            )
            if uplink.name == name
            else uplink
            for uplink in configured_uplinks
        ]
        return uplinks_text(changed)


def ineffective_auto_findings(uplinks: Sequence[DesiredUplink], settings: Settings) -> Iterator[Finding]:
    """Report `auto` settings that have no effect."""
    sharing = [uplink for uplink in uplinks if uplink.pool_bps.tx is not None]
    if any(is_auto_total(Unit(Direction.TX, uplink.name), settings) for uplink in sharing):
        yield info(
            "auto-without-effect",
            Direction.TX.value,
            f"auto has no effect on the total that {_joined([uplink.name for uplink in sharing])} share: their shares "
            "change with the traffic, so a bottleneck on one path cannot be detected",
            hint=f"give each uplink its own total, such as {_split_equally(uplinks, sharing, settings)}",
        )
    configured_uplinks = settings.uplinks or ()
    alone = [uplink.name for uplink in configured_uplinks if uplink.follows.rx]
    if len(uplinks) > 1 and 0 < len(alone) < len(configured_uplinks) and not settings.follows.rx:
        setting = _format_totals(settings.bandwidth, _with(settings.follows, Direction.RX, value=True))
        yield info(
            "auto-without-effect",
            Direction.RX.value,
            f"auto has no effect on rx of {_joined(alone)}: ingress is shaped for all uplinks together",
            hint=f"set it for the node: node.bandwidth: {setting}",
        )


def _split_equally(
    uplinks: Sequence[DesiredUplink], sharing: Sequence[DesiredUplink], settings: Settings
) -> str:
    """Return a `node.uplinks` setting that splits the shared total equally, within each link's speed."""
    shares = {
        uplink.name: min(uplink.total_bps.tx or 0, (uplink.pool_bps.tx or 0) // len(sharing))
        for uplink in sharing
    }
    configured_uplinks = settings.uplinks or tuple(ConfiguredUplink(name=uplink.name) for uplink in uplinks)
    return uplinks_text(
        [
            replace(
                uplink,
                bandwidth=_with(uplink.bandwidth, Direction.TX, shares[uplink.name]),
                follows=_with(uplink.follows, Direction.TX, value=True),
            )
            if uplink.name in shares
            else uplink
            for uplink in configured_uplinks
        ]
    )


def _joined(names: Sequence[str]) -> str:
    return " and ".join(names)


def uplinks_text(uplinks: Collection[ConfiguredUplink]) -> str:
    """Format uplinks as `node.uplinks: [{name: up0, bandwidth: {tx: auto 2G}}, up1]`."""

    def text(uplink: ConfiguredUplink) -> str:
        setting = _format_totals(uplink.bandwidth, uplink.follows)
        return uplink.name if setting == "{}" else f"{{name: {uplink.name}, bandwidth: {setting}}}"

    return f"node.uplinks: [{', '.join(map(text, uplinks))}]"


def unknown_total_findings(settings: Settings, node: NodeFacts, totals: Totals) -> Iterator[Finding]:
    """Report each direction whose total is unknown."""
    unknown = [direction for direction in Direction if totals.bps[direction] is None]
    bandwidth = settings.bandwidth
    for direction in unknown:
        bandwidth = _with(bandwidth, direction, EXAMPLE_TOTAL_BPS)
    example = f"node.bandwidth: {_format_totals(bandwidth, settings.follows)} with this node's values"
    cluster = (
        f"the annotation {BANDWIDTH_KEY}, or {NODESLO_TOTAL} of the NodeSLO, "
        "or an entry of node.pools that matches this Node's labels, or "
        if _uses_kubernetes(settings)
        else ""
    )
    measure = (
        f"run `kubectl netqos measure {node.name}`, which suggests a total; or "
        if _uses_kubernetes(settings)
        else ""
    )
    for direction in unknown:
        is_auto = settings.follows[direction] or any(
            uplink.follows[direction] for uplink in settings.uplinks or ()
        )
        auto = ": auto needs a start value, such as auto 10G" if is_auto else ""
        yield error(
            "total-unknown",
            f"node {node.name}",
            f"the {direction.value} total is unknown, so {direction.value} is not shaped by level{auto}",
            hint=f"{measure}set {cluster}{example}, or use an uplink whose speed can be read",
        )


def as_observing(findings: Sequence[Finding]) -> Sequence[Finding]:
    """Replace the errors about unknown totals with one info, because an observing node shapes nothing anyway."""
    unknown = [finding for finding in findings if finding.code == "total-unknown"]
    if not unknown:
        return findings
    others = [finding for finding in findings if finding not in unknown]
    reminder = info(
        "total-unknown",
        unknown[0].subject,
        "a total is unknown, which does no harm while the node observes",
        hint=f"before it enforces, {unknown[0].hint}",
    )
    return (*others, reminder)


def _format_totals(bps: PerDirection[int | None], auto: PerDirection[bool]) -> str:
    """Format totals as `{tx: auto 200M, rx: 150M}`, omitting unset directions."""
    texts = {direction: _format_total(bps[direction], auto=auto[direction]) for direction in Direction}
    return f"{{{', '.join(f'{direction.value}: {text}' for direction, text in texts.items() if text)}}}"


def _format_total(bps: int | None, *, auto: bool) -> str:
    return " ".join(filter(None, ("auto" if auto else "", "" if bps is None else format_bandwidth(bps))))


def _with(values: PerDirection[T], direction: Direction, value: T) -> PerDirection[T]:
    return replace(values, **{direction.value: value})


def _uses_kubernetes(settings: Settings) -> bool:
    return settings.kubernetes.enable is Toggle.ON
