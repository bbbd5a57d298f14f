"""Hold the state of one capacity estimate, and decide when a bottleneck is reported to the operator.

The path beyond the node may carry less than the configured link capacity, the *total*. The guarantees of the
priority levels then fail, because packets queue where the levels are unknown. For each *unit* (one direction
of one device), `netqos.engine.capacity.estimator` advances a `PathState` by one *window*, half a second of
traffic, at a time. The state has three main parts:

- The *probe* is another total that is being tried for a few seconds.
- The *limit* is a lower total that a probe has confirmed.
- The *shortfall* is the report of a bottleneck. It changes no rate, so it also covers a path that is slower
  than the lowest allowed limit. `update_shortfall` maintains it.

The evidence for a shortfall is usually a *plateau*, a flat rate that the unit's own queue does not cause, and
a *starved* level. A level has a *deficit* if it is below its guarantee while another level exceeds its own, and
is starved if it also loses packets beyond the node.

For example, the total is 200 Mbit/s and no limit below 186 is allowed. For six windows the rate stays at 150,
the levels gain only at each other's expense, L0 is starved, and two workloads lose packets. No probe can go
that low, but a shortfall of 150 is reported, which proposes a total of 144 (96%). As no limit is set, a window
above 157.5 (105%) clears it, and so do ten minutes without new evidence.

Rates are bits per second.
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

Ingress always uses it: the upstream queue then drains within a second, and CUBIC flows reach their guarantees
after 6 s, against 11 s at 98%.
"""

INITIAL_BACKOFF_S = 60.0
"""The initial delay between an inconclusive downward probe and the next one."""

INITIAL_RAISE_DELAY_S = 30.0
"""The initial delay before an upward probe."""

INITIAL_RAISE_PERCENT = 6
"""The initial step of an upward probe, in percent of the limit."""

MIN_LOSING_WORKLOADS = 2
"""Losses show a shortfall only if at least this many workloads have them, as one may have a slow path of its own.

A plateau without losses is reported on other evidence: a deficit, and levels that clearly gain at each other's expense.
"""

REPORT_BELOW = 0.95
"""A plateau is reported only below this fraction of the total.

A smaller difference needs no operator, because even a fixed total may be lowered far enough to follow such a path
(`netqos.engine.capacity.limits.TRIM_PERCENT`).
"""

CLEAR_ABOVE = 1.05
"""While no limit is set, a rate above this multiple of the plateau clears the shortfall."""

SHORTFALL_EXPIRY_S = 600.0
"""While no limit is set, a shortfall expires if it is not observed again for this long."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PathState:
    """The state that one estimator step passes to the next.

    The applied total:

    - `limit_bps`: the confirmed limit; None while the configured total applies.
    - `probe`: the running probe, whose total overrides the limit.
    - `reserved`: the levels whose guarantees cannot be borrowed, during an upward probe and until the queue
      that it built beyond the node has drained.

    The evidence:

    - `windows`: the latest windows since the last change, oldest first.
    - `policy`: the policy under which `windows` were collected; None before the first step.
    - `settled_from_s`: windows that began earlier saw a different limit.
    - `shortfall`: the reported bottleneck, if any.

    The next downward probe, which tries a lower total:

    - `backoff_until_s`: its earliest time.
    - `backoff_s`: the delay that follows if it is inconclusive.
    - `inconclusive`: the last downward probe, if it was inconclusive.
    - `recovery_bps`: the total of the last downward probe, if the traffic recovered under it: the losses stopped,
      or a level with a deficit gained. A recovery in the next one then confirms a limit.

    The next upward probe, which tries a total above the limit:

    - `raise_at_s`: its earliest time, which was set with the delay `raise_delay_s`.
    - `raise_percent`: its step above the limit.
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
        """Whether there is a limit, a probe, a first recovery or a shortfall. If so, idle windows are kept too."""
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


@dataclass(frozen=True, slots=True, kw_only=True)
class Probe:
    """A running probe, which applies the total `applied_bps`.

    A downward probe may go on in several steps, each lower than the last. `before` holds the signals before
    the first step, and `loss_share` the loss rate just before this one. It `has_shared_losses` if several
    namespaces or levels lost packets before any of its steps.
    """

    applied_bps: int
    before: PathSignals
    loss_share: float
    is_up: bool = False
    has_shared_losses: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class InconclusiveProbe:
    """The result of a downward probe that did not help: which levels used their guarantees, and which starved.

    The result does not apply to different traffic, for which another probe may start at `retry_from_s`.
    """

    served_levels: frozenset[Level]
    starved_levels: frozenset[Level]
    retry_from_s: float


@dataclass(frozen=True, slots=True)
class AppliedTotal:
    """The total applied in place of the configured one, and the levels whose guarantees must not be borrowed.

    `is_estimate` is false if the total follows from the uplinks' configured capacities. Such a total may be lower
    than the lowest limit allowed for an estimate. With `has_l1_overload`, the downloads of L1 need longer queues
    to slow them down; see `netqos.engine.capacity.l1_overload`.
    """

    total_bps: int
    reserved: frozenset[Level] = frozenset()
    is_estimate: bool = True
    has_l1_overload: bool = False


class Reason(enum.Enum):
    """The reason why a limit was set, changed or removed. The values are shown to users."""

    TRY_LOWER = "throughput appears to be limited beyond the node: probing a lower total"
    EASED = "losses beyond the node stopped at the lower total: bottleneck confirmed"
    EASED_ONCE = "losses beyond the node stopped at the lower total: checking whether they return"
    # Despite their wording, the next two apply to any level that had a deficit, whether or not it lost packets.
    GAINED = "a starved level recovered at the lower total: repeating the probe"
    GAINED_AGAIN = "a starved level recovered in the second probe of a lower total: bottleneck confirmed"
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
class LimitChange:
    """A change of the applied total."""

    at_s: float
    reason: Reason
    before_bps: int
    after_bps: int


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


def update_shortfall(state: PathState, window: Window, policy: PathPolicy) -> Shortfall | None:
    """Return the shortfall to report: newly observed, carried over, or None once it is disproved or has expired.

    `state.windows` already ends with `window`.
    """
    previous = state.shortfall
    if state.probe is None and len(state.windows) >= MIN_WINDOWS:
        applied_bps = state.applied_bps(policy.total_bps)
        observed = _detect_shortfall(summarize(state.windows), applied_bps, policy)
        if observed is not None:
            since_s = window.at_s if previous is None else previous.since_s
            return replace(observed, since_s=since_s, seen_s=window.at_s)

    if previous is None:
        return None
    # A limit keeps the rate below the bottleneck, which hides it. So the report is neither cleared nor left to expire.
    if state.limit_bps is not None:
        return previous
    is_disproved = window.sum_bps > CLEAR_ABOVE * previous.plateau_bps
    has_expired = window.at_s - previous.seen_s > SHORTFALL_EXPIRY_S
    return None if is_disproved or has_expired else previous


def _detect_shortfall(signals: PathSignals, applied_bps: int, policy: PathPolicy) -> Shortfall | None:
    """Detect a plateau clearly below the total, or losses so heavy that the sent rate is meaningless."""
    # Far below the applied total, a level may take most of the path without exceeding its guarantee. So the
    # guarantees are then scaled to the observed rate instead.
    is_far_below = signals.sum_bps < MIN_PLATEAU * applied_bps
    guarantees = policy.guarantees_at(signals.sum_bps if is_far_below else applied_bps)
    is_below_total = signals.sum_bps < REPORT_BELOW * policy.total_bps
    is_low_plateau = is_below_total and signals.is_on_plateau(applied_bps, policy)

    # A bottleneck may slow its senders without dropping packets.
    if is_low_plateau and signals.is_limited_without_loss(guarantees):
        return Shortfall(plateau_bps=signals.sum_bps, loss_share=0.0, workloads=0)

    # All other evidence rests on losses.
    if signals.losing_workloads < MIN_LOSING_WORKLOADS:
        return None
    is_lossy_plateau = is_low_plateau and signals.is_limited_remotely(guarantees)
    has_extreme_loss = (
        signals.loss_share >= LOSS_EXTREME
        and bool(signals.starved_levels(guarantees))
        and not signals.is_limited_locally(applied_bps)
    )
    if not is_lossy_plateau and not has_extreme_loss:
        return None
    return Shortfall(
        plateau_bps=signals.sum_bps, loss_share=signals.loss_share, workloads=signals.losing_workloads
    )
