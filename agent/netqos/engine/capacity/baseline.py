"""Move the total between a burstable machine's two rates: the configured total and its baseline.

Both rates are known, so nothing is searched for, and each move is one step. A provider limits the whole machine, so a
window here covers one direction of all uplinks. Rates are bits per second.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace

from netqos.engine.capacity.estimator import COUNT_LOSSES_EVERY_S, COUNT_LOSSES_S, SETTLE_S
from netqos.engine.capacity.signals import (
    COMPETING_VARIANCE_RATIO,
    LOSS_CLEAR,
    REPORTS_PER_LOSS,
    PathPolicy,
    Window,
    summarize,
)
from netqos.engine.capacity.state import LOSSY_MARGIN_PERCENT, MAX_WINDOWS, MIN_WINDOWS, PROBE_WINDOWS, Reason
from netqos.model.levels import Level

NEAR = 0.15
"""A rate within this fraction of the baseline is near it. The sent rate includes what the provider drops."""

FLAT = 0.03
"""A rate is steady if three quarters of its windows are within this fraction of their median."""

LOSSLESS_VARIANCE_RATIO = 0.5
"""The highest `median_variance_ratio` that shows competition by itself. Independent senders have about 1."""

LOSSLESS_INGRESS_PERCENT = 90
"""The total for ingress that queues upstream without loss. Its senders, such as BBR, need a wider margin."""

FIRST_PROBE_S, PROBE_EVERY_S = 20.0, 60.0
"""The time at the baseline until the full total is tried again. The first is short, to undo a mistake soon."""

CREDIT_FACTOR = 1.5
"""A probe succeeds once the link has carried this multiple of the credits that the lowered total can have saved."""

SHARED_LOSS_RATIO = 0.2
"""Losses are shared if the other namespaces have this fraction of the loss rate of the one with the most reports.

A single namespace may have a slow path of its own, and a busy node always has a few stray reports.
"""

MIN_SENDER_SHARE = 0.01
"""A namespace is active in a level if it has this share of all packets there."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BaselineState:
    """The state of one direction. `policy.floor_bps` is the baseline.

    `limit_bps` is the lowered total, which is suspended while `is_probing`. `since_s` is the time of the last move,
    or, at the full total, the time since which the rate has been near the baseline. `plateau_bps` is the rate that
    caused the limit, and `excess_bits` is the traffic above that rate in the current probe.
    """

    policy: PathPolicy
    limit_bps: int | None = None
    plateau_bps: int = 0
    is_probing: bool = False
    excess_bits: float = 0.0
    since_s: float = 0.0
    probe_delay_s: float = FIRST_PROBE_S
    windows: tuple[Window, ...] = ()

    @property
    def applied_bps(self) -> int:
        """The total to apply."""
        return self.policy.total_bps if self.limit_bps is None or self.is_probing else self.limit_bps


Outcome = tuple[BaselineState, Reason | None]


def step(state: BaselineState, window: Window) -> Outcome:
    """Process one window, and give the reason if the total moves."""
    if state.limit_bps is None:
        return _detect(state, window)
    if state.is_probing:
        return _evaluate_probe(state, window)
    if window.at_s - state.since_s >= state.probe_delay_s:
        return replace(state, is_probing=True, excess_bits=0, since_s=window.at_s), Reason.TRY_BURST
    return state, None


def wants_losses(state: BaselineState) -> bool:
    """Return whether to count losses in the next window: near the baseline, and after a while only periodically."""
    if not state.windows:
        return False
    if state.is_probing:
        return _is_in_range(state.windows[-1].sum_bps, state.policy)
    near_s = state.windows[-1].at_s - state.since_s
    return near_s < COUNT_LOSSES_EVERY_S or near_s % COUNT_LOSSES_EVERY_S < COUNT_LOSSES_S


def is_near(rate_bps: float, baseline_bps: int | None) -> bool:
    """Return whether there is a baseline, and a rate is near it."""
    return baseline_bps is not None and abs(rate_bps - baseline_bps) <= NEAR * baseline_bps


def _detect(state: BaselineState, window: Window) -> Outcome:
    policy, windows = state.policy, (*state.windows, window)[-MAX_WINDOWS:]
    if not any(_is_in_range(recent.sum_bps, policy) for recent in windows[-2:]):
        return BaselineState(policy=policy), None
    if len(windows) < MIN_WINDOWS or not _is_shared_plateau(windows, policy):
        return replace(state, windows=windows, since_s=state.since_s if state.windows else window.at_s), None
    signals = summarize(windows)
    percent = (
        LOSSLESS_INGRESS_PERCENT if policy.is_ingress and not signals.is_losing else LOSSY_MARGIN_PERCENT
    )
    is_slower = signals.sum_bps < (1 - FLAT) * policy.floor_bps
    limit_bps = (signals.sum_bps if is_slower else policy.floor_bps) * percent // 100
    lowered = BaselineState(
        policy=policy, limit_bps=limit_bps, plateau_bps=signals.sum_bps, since_s=window.at_s
    )
    return lowered, Reason.AT_BASELINE


def _evaluate_probe(state: BaselineState, window: Window) -> Outcome:
    """Return to the baseline when the plateau recurs. A lasting higher rate or a lower demand ends the limit.

    The margin below the baseline saves credits, so a higher rate proves nothing until those are spent.
    """
    if window.at_s - window.span_s < state.since_s + SETTLE_S:
        return state, None
    policy, windows = state.policy, (*state.windows, window)[-MAX_WINDOWS:]
    is_faster = window.sum_bps > (1 + FLAT) * max(state.plateau_bps, policy.floor_bps)
    is_as_before = not is_faster and _is_in_range(window.sum_bps, policy)
    if is_as_before or (len(windows) >= MIN_WINDOWS and _is_shared_plateau(windows, policy)):
        lowered = replace(
            state, is_probing=False, probe_delay_s=PROBE_EVERY_S, since_s=window.at_s, windows=()
        )
        return lowered, Reason.NOT_RAISED
    excess_bits = state.excess_bits + (window.sum_bps - state.plateau_bps) * window.span_s
    saved_bits = (state.plateau_bps - (state.limit_bps or 0)) * state.probe_delay_s
    if len(windows) < PROBE_WINDOWS or (is_faster and excess_bits < CREDIT_FACTOR * saved_bits):
        return replace(state, excess_bits=excess_bits, windows=windows), None
    reason = Reason.WHOLE if window.sum_bps > policy.floor_bps else Reason.BELOW_BASELINE
    return BaselineState(policy=policy), reason


def _is_in_range(rate_bps: int, policy: PathPolicy) -> bool:
    """Return whether a rate is near the baseline, and nearer to it than to the total."""
    return is_near(rate_bps, policy.floor_bps) and 2 * rate_bps <= policy.floor_bps + policy.total_bps


def _is_shared_plateau(windows: Sequence[Window], policy: PathPolicy) -> bool:
    """Return whether several namespaces share a bottleneck near the baseline."""
    signals = summarize(windows)
    if not _is_in_range(signals.sum_bps, policy):
        return False
    is_steady = is_flat(windows, signals.sum_bps, spread=FLAT)
    if _are_losses_shared(windows):
        return is_steady or signals.median_variance_ratio <= COMPETING_VARIANCE_RATIO
    # Without losses, the only evidence is that the levels' rates vary at each other's expense.
    is_competing = len(windows) == MAX_WINDOWS and signals.median_variance_ratio <= LOSSLESS_VARIANCE_RATIO
    return is_steady and is_competing and _are_levels_of_different_namespaces(windows)


def is_flat(windows: Sequence[Window], median_bps: int, *, spread: float) -> bool:
    """Return whether three quarters of a full set of windows are within the fraction `spread` of their median."""
    flat = sum(abs(window.sum_bps - median_bps) <= spread * median_bps for window in windows)
    return 4 * flat >= 3 * MAX_WINDOWS


def _are_losses_shared(windows: Sequence[Window]) -> bool:
    reports: Counter[str] = Counter()
    for losses in filter(None, (window.losses for window in windows)):
        reports.update(losses.reports_by_namespace)
    packets, worst = _packets(windows), max(reports, key=reports.__getitem__, default="")
    worst_packets = sum(packets[worst, level] for level in Level)
    shared_rate = min(LOSS_CLEAR, SHARED_LOSS_RATIO * reports[worst] / max(1, worst_packets))
    expected = shared_rate * (packets.total() - worst_packets)
    return reports.total() - reports[worst] >= max(REPORTS_PER_LOSS, expected)


def _are_levels_of_different_namespaces(windows: Sequence[Window]) -> bool:
    """Return whether no namespace is active in two levels, so that competing levels are competing namespaces."""
    packets = _packets(windows)
    least = MIN_SENDER_SHARE * packets.total()
    active = [namespace for (namespace, _level), count in packets.items() if count > least]
    return len(active) == len(set(active)) > 1


def _packets(windows: Sequence[Window]) -> Counter[tuple[str, Level]]:
    packets: Counter[tuple[str, Level]] = Counter()
    for losses in filter(None, (window.losses for window in windows)):
        packets.update(losses.packets_by_namespace)
    return packets
