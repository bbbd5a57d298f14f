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

from netqos.engine.capacity.signals import PAUSED_FRACTION, SURPLUS_FRACTION, Window, summarize
from netqos.engine.control.state import scale_bands
from netqos.model.desired import DesiredDirection
from netqos.model.levels import Level

WINDOWS: Final = 3
"""Half of what a probe needs, so the queues are long when the total falls."""

PROBING_S: Final = 10.0
"""The time for the probes that find a lower total. Afterwards that total is tried without long queues in L1."""

HOLD_S: Final = 60.0
"""An overload ends this long after its cause."""


@dataclass(frozen=True, slots=True, kw_only=True)
class L1Overload:
    """The recent windows, and the time until which L1 has long queues if the total is lowered.

    `victims` are the levels that L1 has starved in spite of that total. With `wants_losses`, only the losses of the
    next windows can tell whether there is one.
    """

    windows: tuple[Window, ...] = ()
    until_s: float | None = None
    victims: frozenset[Level] = frozenset()
    wants_losses: bool = False


def step(
    state: L1Overload,
    window: Window,
    configured: DesiredDirection,
    *,
    lowered_bps: int | None,
    can_count_losses: bool,
) -> L1Overload:
    """Add a window of all uplinks' ingress. `lowered_bps` is the lowered total, or None at the configured one."""
    now_s = window.at_s
    windows = (*state.windows, window)[-WINDOWS:]
    signals = summarize(windows)
    # Until the total is lowered, the rate is the only measure of what the path carries.
    bands = scale_bands(configured, lowered_bps or signals.sum_bps)
    if bands is None:
        return L1Overload()
    guarantees = bands.map(lambda band: band.guarantee_bps)
    is_borrowing = signals.rates_bps.l1 > SURPLUS_FRACTION * guarantees.l1
    short_levels = frozenset(signals.deficits(guarantees) if is_borrowing else ())
    starved_levels = short_levels & signals.starved_levels(guarantees) if can_count_losses else short_levels
    is_lasting = state.until_s is not None and now_s < state.until_s
    state = replace(state, windows=windows, wants_losses=False) if is_lasting else L1Overload(windows=windows)

    if lowered_bps is None:
        # A probe fails if L1 ignores it. On a path with a deep queue, a level can be short without any loss.
        may_be_probed = starved_levels or (short_levels and signals.has_deficit_without_backlog(guarantees))
        return replace(state, until_s=max(state.until_s or 0, now_s + PROBING_S)) if may_be_probed else state

    is_probing = is_lasting and not state.victims
    if is_probing:
        return state
    if starved_levels:
        return replace(state, until_s=now_s + HOLD_S, victims=state.victims | starved_levels)

    # A long queue hides whether it is still needed, so it stays while L1 and a victim share the path.
    busy_levels = {level for level in Level if signals.rates_bps[level] > PAUSED_FRACTION * guarantees[level]}
    if Level.L1 in busy_levels and state.victims & busy_levels:
        return replace(state, until_s=now_s + HOLD_S)
    return replace(state, wants_losses=bool(short_levels) and not is_lasting)
