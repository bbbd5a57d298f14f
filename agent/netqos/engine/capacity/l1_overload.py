"""Tell when the downloads of L1 overload a slow path, so that they need long queues under a lowered total.

A lower ingress total does not slow senders that ignore drops, such as BBR. They keep the path's own queue full, and
another level stays below its guarantee. A long queue slows them by delay, so L2 always gets one. But L1 has services,
whose requests would wait behind their own downloads. It gets long queues only while another level needs that.

For example, 16 BBR downloads in L1 leave one download in L0 a quarter of its guarantee. L0 becomes L1's victim, and
then recovers. The overload lasts as long as both go on. Four downloads in L1 that harm no other level cause none.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final

from netqos.engine.capacity.signals import PAUSED_FRACTION, SURPLUS_FRACTION, PathSignals, Window, summarize
from netqos.engine.control.state import scale_bands
from netqos.model.desired import DesiredDirection
from netqos.model.levels import Level, PerLevel

WINDOWS: Final = 3
"""Half of what a probe needs, so the queues are long when the total falls."""

HOLD_S: Final = 10.0
"""The time for a victim to recover. A level that stays far below its guarantee for longer just has little traffic."""


@dataclass(frozen=True, slots=True, kw_only=True)
class L1Overload:
    """The recent windows, and the levels that L1 has pushed below their guarantees, which count until `until_s`.

    With `wants_losses`, only the losses of the next windows can tell whether there is a victim.
    """

    windows: tuple[Window, ...] = ()
    victims: frozenset[Level] = frozenset()
    until_s: float = 0.0
    wants_losses: bool = False


def step(
    state: L1Overload, window: Window, configured: DesiredDirection, *, lowered_bps: int | None
) -> L1Overload:
    """Add a window of all uplinks' ingress. `lowered_bps` is the lowered total, or None at the configured one."""
    windows = (*state.windows, window)[-WINDOWS:]
    signals = summarize(windows)
    # Until the total is lowered, the rate is the only measure of what the path carries.
    bands = scale_bands(configured, lowered_bps or signals.sum_bps)
    if bands is None:
        return L1Overload()
    guarantees = bands.map(lambda band: band.guarantee_bps)
    state = replace(state, windows=windows, wants_losses=False)

    is_borrowing = signals.rates_bps.l1 > SURPLUS_FRACTION * guarantees.l1
    if is_borrowing and (victims := _victims(signals, guarantees, is_lowered=lowered_bps is not None)):
        return replace(state, victims=state.victims | victims, until_s=window.at_s + HOLD_S)

    # A long queue hides whether it is still needed, so it stays while L1 and a victim share the path.
    busy_levels = {level for level in Level if signals.rates_bps[level] > PAUSED_FRACTION * guarantees[level]}
    if lowered_bps is not None and Level.L1 in busy_levels and state.victims & busy_levels:
        return replace(state, until_s=window.at_s + HOLD_S)
    if window.at_s < state.until_s:
        return state

    wants_losses = lowered_bps is not None and is_borrowing and bool(signals.deficits(guarantees))
    return L1Overload(windows=windows, wants_losses=wants_losses)


def _victims(signals: PathSignals, guarantees: PerLevel[int], *, is_lowered: bool) -> frozenset[Level]:
    """Return the levels that a bottleneck beyond the node may keep below their guarantees."""
    # A path with a deep queue loses nothing. A level that is just light then counts too, but only for `HOLD_S`.
    if not is_lowered and signals.has_deficit_without_backlog(guarantees):
        return frozenset(signals.deficits(guarantees))
    return signals.starved_levels(guarantees)
