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

NEAR_HIGHEST = 0.9
"""A plateau below this fraction of an earlier rate is not the link's limit, unless it is near the baseline."""

HIGHEST_EXPIRY_S = 86_400.0
"""An earlier rate counts for this long, because a link can become slower."""

MIN_PLATEAU_S = 15.0

MIN_LOSING_SHARE = 0.2
"""A window is lossy if the workloads with losses carried this share of it. A busy node always has a few losses."""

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

    `since_s` is the start of the present plateau, and `lossy_at_s` has its latest lossy windows. `highest_bps` is the
    highest rate that three quarters of the windows have reached, last at `highest_at_s`.
    """

    total_bps: int = 0
    windows: tuple[Window, ...] = ()
    highest_bps: int = 0
    highest_at_s: float = 0.0
    since_s: float | None = None
    lossy_at_s: tuple[float, ...] = ()
    found: Plateau | None = None


def is_idle(rate_bps: int) -> bool:
    """Return whether a rate is too far below the smallest total to belong to a plateau."""
    return 2 * rate_bps < MIN_TOTAL_BPS


def step(state: PlateauState, window: Window, *, total_bps: int, baseline_bps: int | None) -> PlateauState:
    """Process one window under the configured total. A new total ends the report, because it may be the response."""
    if total_bps != state.total_bps:
        state = replace(without_plateau(state), total_bps=total_bps)
    if state.found is not None and window.at_s - state.found.seen_s > SHORTFALL_EXPIRY_S:
        state = replace(state, found=None)
    windows = (*state.windows, window)[-MAX_WINDOWS:]
    if all(is_idle(recent.sum_bps) for recent in windows[-MIN_WINDOWS:]):
        windows = ()
    if len(windows) < MIN_WINDOWS:
        return replace(state, windows=windows, since_s=None, lossy_at_s=())
    rate_bps = sorted(recent.sum_bps for recent in windows)[len(windows) // 2]
    state = _note_highest(replace(state, windows=windows))
    if state.found is not None and rate_bps > CLEAR_ABOVE * state.found.rate_bps:
        state = replace(state, found=None)
    is_at_baseline = is_near(rate_bps, baseline_bps)
    is_steady = is_flat(windows, rate_bps, spread=FLAT)
    can_be_limit = is_at_baseline or rate_bps >= NEAR_HIGHEST * state.highest_bps
    if not (is_steady and can_be_limit and MIN_TOTAL_BPS <= rate_bps < REPORT_BELOW * total_bps):
        return replace(state, since_s=None, lossy_at_s=())
    return _extend(state, Plateau(rate_bps=rate_bps, is_at_baseline=is_at_baseline, seen_s=window.at_s))


def without_plateau(state: PlateauState) -> PlateauState:
    """Forget everything but the total and the highest rate."""
    return replace(state, windows=(), since_s=None, lossy_at_s=(), found=None)


def is_lasting(state: PlateauState) -> bool:
    """Return whether the present plateau is old enough to be reported."""
    return state.since_s is not None and state.windows[-1].at_s - state.since_s >= MIN_PLATEAU_S


def wants_losses(state: PlateauState) -> bool:
    """Return whether to count losses in the next window: on a plateau, and after a while only periodically."""
    if state.since_s is None:
        return False
    age_s = state.windows[-1].at_s - state.since_s
    return age_s < 2 * COUNT_LOSSES_EVERY_S or age_s % COUNT_LOSSES_EVERY_S < COUNT_LOSSES_S


def _note_highest(state: PlateauState) -> PlateauState:
    """Count only a rate that lasts, because a short burst can be sent into a queue or a token bucket."""
    if len(state.windows) < MAX_WINDOWS:
        return state
    rate_bps, now_s = (
        sorted(window.sum_bps for window in state.windows)[MAX_WINDOWS // 4],
        state.windows[-1].at_s,
    )
    if rate_bps >= state.highest_bps or now_s - state.highest_at_s > HIGHEST_EXPIRY_S:
        return replace(state, highest_bps=rate_bps, highest_at_s=now_s)
    return state


def _extend(state: PlateauState, plateau: Plateau) -> PlateauState:
    """Add the last window to the plateau, and report that once it has lasted with recurring losses."""
    window = state.windows[-1]
    since_s = window.at_s if state.since_s is None else state.since_s
    lossy_at_s = tuple(at_s for at_s in state.lossy_at_s if window.at_s - at_s <= LOSSY_WITHIN_S)
    if _is_lossy(window):
        lossy_at_s = (*lossy_at_s, window.at_s)[-LOSSY_WINDOWS:]
    state = replace(state, since_s=since_s, lossy_at_s=lossy_at_s)
    return replace(state, found=plateau) if is_lasting(state) and len(lossy_at_s) == LOSSY_WINDOWS else state


def _is_lossy(window: Window) -> bool:
    """If more traffic waits on this node than has losses, the node's own limits explain the steady rate."""
    losses = window.losses
    if losses is None or losses.losing_bytes <= losses.queued_bytes:
        return False
    return 8 * losses.losing_bytes >= MIN_LOSING_SHARE * window.sum_bps * window.span_s
