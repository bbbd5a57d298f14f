"""Detect when the downloads of L1 overload a slow path, so that they need long queues under a lowered total.

Behind a slow path, the node lowers the ingress capacity (the *total*) that it divides among the priority levels
L0, L1 and L2. That does not slow senders that ignore drops, such as BBR. They keep the path's own queue full,
and another level stays below its guarantee. A long queue on the node slows them by delay, so L2 always gets
one. But L1 has services, whose requests would wait behind their own downloads. It gets long queues only while
another level needs that.

A level is *short* if it is below its guarantee while L1 exceeds its own, and *starved* if it also loses
packets. A level that L1 is found to harm is a *victim*, and L1 has long queues while there is one.

For example, the total is lowered to 186 Mbit/s, of which L0 is guaranteed 93. 16 BBR downloads in L1 take 162,
and leave one download in L0 24, with losses. L0 becomes L1's victim, and then recovers. The overload lasts as
long as both go on, and for another minute. Four downloads in L1 that harm no other level cause none.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final

from netqos.engine.capacity.signals import PAUSED_FRACTION, SURPLUS_FRACTION, Window, summarize
from netqos.engine.control.state import scale_bands
from netqos.model.desired import DesiredDirection
from netqos.model.levels import Level

WINDOWS: Final = 3
"""The half-second windows evaluated: half of what a probe needs, so the queues are long when the total falls."""

PROBING_S: Final = 10.0
"""The time for the probes that find a lower total. A level that then stays below its guarantee is just light."""

HOLD_S: Final = 60.0
"""An overload ends this long after its cause."""


@dataclass(frozen=True, slots=True, kw_only=True)
class L1Overload:
    """The recent windows, and the levels that L1 has pushed below their guarantees, which count until `until_s`.

    With `wants_losses`, only the losses of the next windows can tell whether there is such a victim.
    """

    windows: tuple[Window, ...] = ()
    until_s: float = 0.0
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

    is_l1_borrowing = signals.rates_bps.l1 > SURPLUS_FRACTION * guarantees.l1
    short_levels = frozenset(signals.deficits(guarantees) if is_l1_borrowing else ())
    # Where losses cannot be counted, every short level is taken for starved.
    starved_levels = short_levels
    if can_count_losses:
        starved_levels = short_levels & signals.starved_levels(guarantees)

    # The victims of an overload that has ended are forgotten.
    is_lasting = now_s < state.until_s
    state = replace(state, windows=windows, wants_losses=False) if is_lasting else L1Overload(windows=windows)

    if lowered_bps is None:
        # A probe of a lower total fails if L1 ignores it, so victims are noted ahead of the probe. On a path
        # with a deep queue, a level can be short without any loss.
        victims = short_levels if signals.has_deficit_without_backlog(guarantees) else starved_levels
        return _with_victims(state, victims, until_s=now_s + PROBING_S) if victims else state

    if starved_levels:
        # The losses from before a probe last into it, so they do not prolong the overload.
        until_s = state.until_s if is_lasting else now_s + HOLD_S
        state = _with_victims(state, starved_levels, until_s=until_s)

    # A long queue hides whether it is still needed, so it stays while L1 and a victim share the path. A try
    # without it cost L0 nine tenths of its guarantee for seconds.
    busy_levels = {level for level in Level if signals.rates_bps[level] > PAUSED_FRACTION * guarantees[level]}
    has_only_probed = state.until_s <= now_s + PROBING_S
    if has_only_probed:  # a level that the long queues have not helped just sends little
        busy_levels -= short_levels
    if Level.L1 in busy_levels and state.victims & busy_levels:
        return replace(state, until_s=now_s + HOLD_S)
    return replace(state, wants_losses=bool(short_levels) and not state.victims)


def _with_victims(state: L1Overload, victims: frozenset[Level], *, until_s: float) -> L1Overload:
    return replace(state, victims=state.victims | victims, until_s=max(state.until_s, until_s))
