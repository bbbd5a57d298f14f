"""What to write, and where, for another total of a unit: texts that are right to paste. Pure.

What is configured beside it (the other direction, the other uplinks, an amount that `auto` starts from) stays in them.

Which totals follow what the path carries (`auto`). Pure.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from typing import TypeVar

from netqos.engine.node.totals import ANNOTATION, BANDWIDTH_KEY, FILE, NIC, Totals
from netqos.model.desired import DesiredUplink
from netqos.model.health import Finding, error, info
from netqos.model.ids import IfName
from netqos.model.inputs import NodeFacts, Toggle
from netqos.model.levels import Direction, PerDirection
from netqos.model.quantities import format_bandwidth
from netqos.model.traffic import Unit
from netqos.settings.values import ConfiguredUplink, Settings


def follows(unit: Unit, settings: Settings) -> bool:
    """Whether the unit's total is `auto`: the uplink's own word for it, else the node's, else that of all uplinks.

    A unit on a device that is no uplink stands for all of them, as an IFB does.
    """
    way, named = unit.direction, settings.uplinks or ()
    own = own_word(unit, settings)
    if own is not None and (own.follows[way] or own.bandwidth[way] is not None):
        return own.follows[way]
    return settings.follows[way] or (own is None and bool(named) and all(one.follows[way] for one in named))


def own_word(unit: Unit, settings: Settings) -> ConfiguredUplink | None:
    """What is configured of the uplink that the unit is on, or is for; None where that is several."""
    named = settings.uplinks or ()
    alone = named[0] if len(named) == 1 else None
    by_pattern = next((one for one in named if fnmatchcase(unit.device, one.name)), alone)
    return next((one for one in named if one.name == unit.device), by_pattern)


T = TypeVar("T")

NODESLO_TOTAL = "systemStrategy.totalNetworkBandwidth"
SOME_BPS = 10_000_000_000
"""Stands for an amount that nobody knows."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TotalPlace:
    """A unit's total and the source that says it, among these uplinks; `auto_floor_bps`: how far down `auto` goes."""

    unit: Unit
    total_bps: int
    source: str
    uplinks: tuple[IfName, ...]
    auto_floor_bps: int
    settings: Settings

    def set_to(self, bps: int, *, or_less: bool) -> str:
        """Words for another total, where its source is."""
        way, amount = self.unit.direction.value, format_bandwidth(bps)
        less = " or less" if or_less else ""
        is_files = self.source == FILE or (self.source == NIC and not _follows_kubernetes(self.settings))
        if is_files or self._has_its_own():
            return f"set {self._written(bps, auto=follows(self.unit, self.settings))}" + (less and f",{less}")
        if self.source == ANNOTATION:
            return (
                f"set the Node's annotation {BANDWIDTH_KEY}, which is for both directions, to {amount}{less}"
            )
        return (
            f"set the {way} total of the NodeSLO to {amount}{less} ({NODESLO_TOTAL}, for both directions, or "
            f"networkQOSStrategy.nodeBandwidthLimit.hw.{way})"
        )

    def follow(self) -> str:
        """What lets the total follow the path, from the amount that it has."""
        key = own_word(self.unit, self.settings) if self._has_its_own() else None
        configured = (self.settings if key is None else key).bandwidth[self.unit.direction]
        return self._written(configured or (self.total_bps if self.source == FILE else None), auto=True)

    def _has_its_own(self) -> bool:
        """Whether it is the uplink's own: of several, or the only one's that is configured so."""
        own = own_word(self.unit, self.settings)
        is_one_of_several = len(self.uplinks) > 1 and self.unit.device in self.uplinks
        is_configured = own is not None and own.bandwidth[self.unit.direction] is not None
        return is_one_of_several or (is_configured and self.source == FILE)

    def _written(self, bps: int | None, *, auto: bool) -> str:
        settings, way = self.settings, self.unit.direction
        if not self._has_its_own():
            return "node.bandwidth: " + _both(
                _with(settings.bandwidth, way, bps), _with(settings.follows, way, auto)
            )
        name = self.unit.device if self.unit.device in self.uplinks else self.uplinks[0]
        named = settings.uplinks or tuple(ConfiguredUplink(name=one) for one in self.uplinks)
        changed = [
            replace(one, bandwidth=_with(one.bandwidth, way, bps), follows=_with(one.follows, way, auto))
            if one.name == name
            else one
            for one in named
        ]
        return uplinks_text(changed)


def without_effect(uplinks: Sequence[DesiredUplink], settings: Settings) -> Iterator[Finding]:
    """Where `auto` is said and changes nothing."""
    sharing = [one for one in uplinks if one.pool_bps.tx is not None]
    if any(follows(Unit(Direction.TX, one.name), settings) for one in sharing):
        yield info(
            "auto-without-effect",
            Direction.TX.value,
            f"auto does nothing for the total that {_joined([one.name for one in sharing])} share: each one's part "
            "moves with the traffic anyway, so nothing shows what a path carries, and a narrow one is neither told "
            "nor followed",
            hint=f"give each a total of its own, such as {_apart(uplinks, sharing, settings)}",
        )
    named = settings.uplinks or ()
    alone = [one.name for one in named if one.follows.rx]
    if len(uplinks) > 1 and 0 < len(alone) < len(named) and not settings.follows.rx:
        said = _both(settings.bandwidth, _with(settings.follows, Direction.RX, value=True))
        yield info(
            "auto-without-effect",
            Direction.RX.value,
            f"auto does nothing for rx of {_joined(alone)}: what is received is held behind all uplinks together",
            hint=f"say it of the node: node.bandwidth: {said}",
        )


def _apart(uplinks: Sequence[DesiredUplink], sharing: Sequence[DesiredUplink], settings: Settings) -> str:
    """The uplinks with an equal part of the total each that now share it, or all that the link can pass."""
    parts = {one.name: min(one.total_bps.tx or 0, (one.pool_bps.tx or 0) // len(sharing)) for one in sharing}
    named = settings.uplinks or tuple(ConfiguredUplink(name=one.name) for one in uplinks)
    return uplinks_text(
        [
            replace(
                one,
                bandwidth=_with(one.bandwidth, Direction.TX, parts[one.name]),
                follows=_with(one.follows, Direction.TX, value=True),
            )
            if one.name in parts
            else one
            for one in named
        ]
    )


def _joined(names: Sequence[str]) -> str:
    return " and ".join(names)


def uplinks_text(uplinks: Collection[ConfiguredUplink]) -> str:
    """`node.uplinks: [{name: up0, bandwidth: {tx: auto 2G}}, up1]`."""

    def text(one: ConfiguredUplink) -> str:
        said = _both(one.bandwidth, one.follows)
        return one.name if said == "{}" else f"{{name: {one.name}, bandwidth: {said}}}"

    return f"node.uplinks: [{', '.join(map(text, uplinks))}]"


def unknown_totals(settings: Settings, node: NodeFacts, totals: Totals) -> Iterator[Finding]:
    """The directions whose total nothing says, each with what to write."""
    unknown = [way for way in Direction if totals.bps[way] is None]
    bandwidth = settings.bandwidth
    for way in unknown:
        bandwidth = _with(bandwidth, way, SOME_BPS)
    example = f"node.bandwidth: {_both(bandwidth, settings.follows)} with this node's amounts"
    cluster = f"{NODESLO_TOTAL} of the NodeSLO, or " if _follows_kubernetes(settings) else ""
    for way in unknown:
        is_auto = settings.follows[way] or any(one.follows[way] for one in settings.uplinks or ())
        auto = ": auto alone names no amount, and starts from what else is known" if is_auto else ""
        yield error(
            "total-unknown",
            f"node {node.name}",
            f"the {way.value} total is unknown, so {way.value} is not shaped by level{auto}",
            hint=f"set {cluster}{example}, or use an uplink whose speed can be read",
        )


def _both(bps: PerDirection[int | None], auto: PerDirection[bool]) -> str:
    """`{tx: auto 200M, rx: 150M}`; a direction of which nothing is said is left out."""
    words = {way: _word(bps[way], auto=auto[way]) for way in Direction}
    return f"{{{', '.join(f'{way.value}: {word}' for way, word in words.items() if word)}}}"


def _word(bps: int | None, *, auto: bool) -> str:
    return " ".join(filter(None, ("auto" if auto else "", "" if bps is None else format_bandwidth(bps))))


def _with(values: PerDirection[T], way: Direction, value: T) -> PerDirection[T]:
    return replace(values, **{way.value: value})


def _follows_kubernetes(settings: Settings) -> bool:
    return settings.kubernetes.enable is Toggle.ON
