"""Notice a link that stays at one rate far below its total, while packets are lost beyond the node.

The estimator and the baseline lower a total only if several tenants suffer, so that one cannot slow a node. This is
weaker evidence: a single pod with a slow path of its own looks the same. So it is only reported. A window covers one
direction of all uplinks, and rates are bits per second.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from netqos.engine.capacity.baseline import is_flat, is_near
from netqos.engine.capacity.estimator import COUNT_LOSSES_EVERY_S, COUNT_LOSSES_S
from netqos.engine.capacity.signals import Window
from netqos.engine.capacity.state import (
    CLEAR_ABOVE,
    MAX_WINDOWS,
    MIN_WINDOWS,
    REPORT_BELOW,
    SHORTFALL_EXPIRY_S,
)
from netqos.engine.node.totals import MIN_TOTAL_BPS

FLAT = 0.05
"""The rate is on a plateau if three quarters of the windows are within this fraction of their median."""

MIN_PLATEAU_S = 15.0

MIN_LOSING_SHARE = 0.2
"""A window is lossy if the workloads with losses carried this share of the plateau. A busy node always has a few."""

LOSSY_WINDOWS, LOSSY_WITHIN_S = 2, 60.0
"""Losses must recur. One CUBIC flow in a deep queue loses a packet only every ten seconds or so."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Plateau:
    """A plateau that is reported. It was last seen at `seen_s`."""

    rate_bps: int
    is_at_baseline: bool
    seen_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class PlateauState:
    """The state of one direction under `total_bps`.

    `since_s` is the start of the present plateau, and `lossy_at_s` has its latest lossy windows.
    """

    total_bps: int = 0
    windows: tuple[Window, ...] = ()
    since_s: float | None = None
    lossy_at_s: tuple[float, ...] = ()
    found: Plateau | None = None


def is_idle(rate_bps: int) -> bool:
    """Return whether a rate is too far below the smallest total to belong to a plateau."""
    return 2 * rate_bps < MIN_TOTAL_BPS


def step(
    state: PlateauState, window: Window, *, total_bps: int, baseline_bps: int | None, was_faster: bool
) -> PlateauState:
    """Process one window under the configured total. A new total ends the report, because it may be the response.

    If the link `was_faster` within the last day, only a plateau near the baseline can be its limit.
    """
    if total_bps != state.total_bps:
        state = PlateauState(total_bps=total_bps)
    if state.found is not None and window.at_s - state.found.seen_s > SHORTFALL_EXPIRY_S:
        state = replace(state, found=None)
    windows = (*state.windows, window)[-MAX_WINDOWS:]
    if all(is_idle(recent.sum_bps) for recent in windows[-MIN_WINDOWS:]):
        windows = ()
    if len(windows) < MIN_WINDOWS:
        return replace(state, windows=windows, since_s=None, lossy_at_s=())
    rate_bps = sorted(recent.sum_bps for recent in windows)[len(windows) // 2]
    state = replace(state, windows=windows)
    if state.found is not None and rate_bps > CLEAR_ABOVE * state.found.rate_bps:
        state = replace(state, found=None)
    is_at_baseline = is_near(rate_bps, baseline_bps)
    is_steady = is_flat(windows, rate_bps, spread=FLAT)
    can_be_limit = is_at_baseline or not was_faster
    if not (is_steady and can_be_limit and MIN_TOTAL_BPS <= rate_bps < REPORT_BELOW * total_bps):
        return replace(state, since_s=None, lossy_at_s=())
    return _extend(state, Plateau(rate_bps=rate_bps, is_at_baseline=is_at_baseline, seen_s=window.at_s))


def is_lasting(state: PlateauState) -> bool:
    """Return whether the present plateau is old enough to be reported."""
    return state.since_s is not None and state.windows[-1].at_s - state.since_s >= MIN_PLATEAU_S


def wants_losses(state: PlateauState) -> bool:
    """Return whether to count losses in the next window: on a plateau, and after a while only periodically."""
    if state.since_s is None:
        return False
    age_s = state.windows[-1].at_s - state.since_s
    return age_s < 2 * COUNT_LOSSES_EVERY_S or age_s % COUNT_LOSSES_EVERY_S < COUNT_LOSSES_S


def _extend(state: PlateauState, plateau: Plateau) -> PlateauState:
    """Add the last window to the plateau, and report that once it has lasted with recurring losses."""
    window = state.windows[-1]
    since_s = window.at_s if state.since_s is None else state.since_s
    lossy_at_s = tuple(at_s for at_s in state.lossy_at_s if window.at_s - at_s <= LOSSY_WITHIN_S)
    if _is_lossy(window, plateau.rate_bps):
        lossy_at_s = (*lossy_at_s, window.at_s)[-LOSSY_WINDOWS:]
    state = replace(state, since_s=since_s, lossy_at_s=lossy_at_s)
    return replace(state, found=plateau) if is_lasting(state) and len(lossy_at_s) == LOSSY_WINDOWS else state


def _is_lossy(window: Window, plateau_bps: int) -> bool:
    """If more traffic waits on this node than has losses, the node's own limits explain the steady rate."""
    losses = window.losses
    if losses is None or losses.losing_bytes <= losses.queued_bytes:
        return False
    # A plateau outlasts its traffic by a few windows, of which any remaining trickle is a large share.
    return 8 * losses.losing_bytes >= MIN_LOSING_SHARE * plateau_bps * window.span_s
