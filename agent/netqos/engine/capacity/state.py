"""The state of a unit's capacity estimate: the confirmed limit, the running probe and the reported shortfall.

`netqos.engine.capacity.estimator` advances this state. Rates are bits per second.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, replace

from netqos.engine.capacity.signals import (
    LOSS_EXTREME,
    MIN_PLATEAU,
    PathPolicy,
    PathSignals,
    Window,
    summarize,
)
from netqos.model.levels import Level

MIN_WINDOWS = 6
"""The number of windows at an unchanged limit needed to start a probe or to report a shortfall."""

MAX_WINDOWS = 12
"""The number of windows kept. Some evidence for a shortfall needs more windows than a probe does."""

PROBE_WINDOWS = 3
"""The number of windows after which a probe is evaluated, unless it is aborted earlier."""

MARGIN_PERCENT = 98
"""A limit is this percentage of the plateau, so that the unit's own queue becomes the bottleneck."""

LOSSY_MARGIN_PERCENT = 96
"""The percentage used instead when packets are lost, because less is delivered than sent.

Ingress always uses it: the upstream queue then drains within a second, and CUBIC flows reach their guarantees after
6 s, against 11 s at 98%.
"""

INITIAL_BACKOFF_S, INITIAL_RAISE_DELAY_S, INITIAL_RAISE_PERCENT = 60.0, 30.0, 6
"""The initial delays before another downward and upward probe, and the initial upward step in percent."""

MIN_LOSING_WORKLOADS = 2
"""A shortfall needs losses in this many workloads, because a single one may have a slow path of its own."""

REPORT_BELOW = 0.95
"""A shortfall is reported below this fraction of the total. Any total may be trimmed by a smaller difference."""

CLEAR_ABOVE = 1.05
"""A rate of this multiple of the plateau clears the shortfall."""

SHORTFALL_EXPIRY_S = 600.0
"""A shortfall expires if it is not observed again for this long."""


class Reason(enum.Enum):
    """The reason why a limit was set, changed or removed. The values are shown to users."""

    TRY_LOWER = "throughput appears to be limited beyond the node: probing a lower total"
    EASED = "losses beyond the node stopped at the lower total: bottleneck confirmed"
    GAINED = "a starved level recovered at the lower total: repeating the probe"
    GAINED_AGAIN = "a starved level recovered twice at the lower total: bottleneck confirmed"
    NOT_PROVEN = "a lower total did not help: the endpoints limit the traffic, or the losses occur elsewhere"
    TRY_HIGHER = "traffic queues at the limit: probing a higher total, with active guarantees reserved"
    RAISED = "the path carried the higher total"
    NOT_RAISED = "the path did not carry the higher total"
    PAUSED = "a level paused during the upward probe: result discarded"
    WHOLE = "the path carries the configured total again"
    AT_BASELINE = "the link is stuck near the baseline: the burst has ended"
    TRY_BURST = "probing whether the link can burst again"
    BELOW_BASELINE = "the traffic has fallen below the baseline"
    OUT_OF_RANGE = "the configuration no longer allows this limit"
    OTHER_POLICY = "the total or the guarantees changed: probe cancelled"


@dataclass(frozen=True, slots=True, kw_only=True)
class Shortfall:
    """An observed bottleneck below the total: its plateau, the loss rate and the number of workloads with losses.

    `since_s` and `seen_s` are the times of the first and the latest observation.
    """

    plateau_bps: int
    loss_share: float
    workloads: int
    since_s: float = 0.0
    seen_s: float = 0.0

    @property
    def proposed_bps(self) -> int:
        """The total at which the unit's own queue would be the bottleneck."""
        return self.plateau_bps * LOSSY_MARGIN_PERCENT // 100


@dataclass(frozen=True, slots=True, kw_only=True)
class LimitChange:
    """A change of the applied total."""

    at_s: float
    reason: Reason
    before_bps: int
    after_bps: int


@dataclass(frozen=True, slots=True)
class AppliedTotal:
    """The total applied in place of the configured one, and the levels whose guarantees must not be borrowed.

    `is_estimate` is false if the total follows from the uplinks' configured capacities, and so needs no floor.
    For `has_l1_overload`, see `netqos.engine.capacity.l1_overload`.
    """

    total_bps: int
    reserved: frozenset[Level] = frozenset()
    is_estimate: bool = True
    has_l1_overload: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Probe:
    """A running probe.

    `before` holds the signals before the first of a series of probes, `loss_share` the loss rate just before this
    one.
    """

    applied_bps: int
    before: PathSignals
    loss_share: float
    is_up: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class InconclusiveProbe:
    """The result of an inconclusive downward probe: the levels that were served, and those that stayed starved.

    The result does not apply to different traffic, for which another probe may start at `retry_from_s`.
    """

    served_levels: frozenset[Level]
    starved_levels: frozenset[Level]
    retry_from_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class PathState:
    """The state that one estimator step passes to the next.

    - `policy`: the policy under which `windows` were collected; None before the first step.
    - `limit_bps`: the confirmed limit; None while the configured total applies.
    - `reserved`: the levels whose guarantees cannot be borrowed, during an upward probe and until the queue that it
      built beyond the node has drained.
    - `inconclusive`: the last downward probe, if it was inconclusive.
    - `recovery_bps`: a limit under which a level has recovered once.
    - `settled_from_s`: windows that began earlier saw a different limit.
    - `backoff_until_s`, `raise_at_s`: the earliest times of the next downward and upward probe. `backoff_s` and
      `raise_delay_s` are the current delays.
    - `raised_at_s`: the time of the last successful upward probe.
    """

    policy: PathPolicy | None = None
    limit_bps: int | None = None
    probe: Probe | None = None
    reserved: frozenset[Level] = frozenset()
    inconclusive: InconclusiveProbe | None = None
    recovery_bps: int | None = None
    windows: tuple[Window, ...] = ()
    settled_from_s: float = 0.0
    shortfall: Shortfall | None = None
    backoff_until_s: float = 0.0
    backoff_s: float = INITIAL_BACKOFF_S
    raise_at_s: float = 0.0
    raised_at_s: float | None = None
    raise_delay_s: float = INITIAL_RAISE_DELAY_S
    raise_percent: int = INITIAL_RAISE_PERCENT

    @property
    def is_active(self) -> bool:
        """Whether a limit, a probe or a shortfall is active."""
        return any(
            value is not None for value in (self.limit_bps, self.probe, self.recovery_bps, self.shortfall)
        )

    def applied_bps(self, total_bps: int) -> int:
        """Return the total to apply: the probe's, else the confirmed limit, else `total_bps`."""
        if self.probe is not None:
            return self.probe.applied_bps
        return total_bps if self.limit_bps is None else self.limit_bps

    def applied(self, total_bps: int) -> AppliedTotal:
        """Return the total to apply together with the reserved levels."""
        return AppliedTotal(self.applied_bps(total_bps), self.reserved)


def update_shortfall(state: PathState, window: Window, policy: PathPolicy) -> Shortfall | None:
    """Return the shortfall to report: newly observed, carried over, or None once it is disproved or has expired."""
    previous, applied = state.shortfall, state.applied_bps(policy.total_bps)
    if state.probe is None and len(state.windows) >= MIN_WINDOWS:
        observed = _detect_shortfall(summarize(state.windows), applied, policy)
        if observed is not None:
            since_s = window.at_s if previous is None else previous.since_s
            return replace(observed, since_s=since_s, seen_s=window.at_s)
    if previous is None or state.limit_bps is not None:
        return previous
    is_over = (
        window.sum_bps > CLEAR_ABOVE * previous.plateau_bps
        or window.at_s - previous.seen_s > SHORTFALL_EXPIRY_S
    )
    return None if is_over else previous


def _detect_shortfall(signals: PathSignals, applied: int, policy: PathPolicy) -> Shortfall | None:
    """Detect a plateau far below the total, or losses so heavy that the sent rate is meaningless.

    Far below the total, guarantees are scaled to the observed rate instead of the applied total.
    """
    guarantees = policy.guarantees_at(
        applied if signals.sum_bps >= MIN_PLATEAU * applied else signals.sum_bps
    )
    is_low_plateau = signals.sum_bps < REPORT_BELOW * policy.total_bps and signals.is_on_plateau(
        applied, policy
    )
    if is_low_plateau and signals.is_limited_without_loss(guarantees):
        return Shortfall(plateau_bps=signals.sum_bps, loss_share=0.0, workloads=0)
    is_limited = is_low_plateau and signals.is_limited_remotely(guarantees)
    has_extreme_loss = (
        signals.loss_share >= LOSS_EXTREME
        and signals.starved_levels(guarantees)
        and not signals.is_limited_locally(applied)
    )
    if signals.losing_workloads < MIN_LOSING_WORKLOADS or not (is_limited or has_extreme_loss):
        return None
    return Shortfall(
        plateau_bps=signals.sum_bps, loss_share=signals.loss_share, workloads=signals.losing_workloads
    )
