"""What is known of the path behind a unit: the limit, the trial, what is to be told, and each change with its reason.

`netqos.engine.capacity.estimator` makes it. Bits per second, seconds.

What is told of a path that does not carry its total: where the signs leave no other way to see it. Pure.

Either the sum of all levels stands still far under the total, or so much is lost beyond the node that no sum says any
more what arrives.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, replace

from netqos.engine.capacity.signals import FLOODED, LEAST_SHARE, PathPolicy, Signs, Window, signs_of
from netqos.model.levels import Level

KEPT = 6
"""Windows without a change that a suspicion, and what is told, need."""

MOST_KEPT = 12
"""Windows without a change that are kept: what is told is looked at for longer than a suspicion needs."""

JUDGED = 3
"""Windows after which a trial is judged, unless it does harm before."""

MARGIN_PERCENT = 98
"""A limit is this share of a plateau: the unit's queue must be the slower one."""

LOSING_PERCENT = 96
"""A limit is this share of a plateau of which a part is lost: what arrives is less than the sum of what leaves.

And of what arrives itself: then the queue before the node is empty within a second, and cubic in band after 6 (98: 11).
"""

FIRST_PATIENCE_S, FIRST_RAISE_S, FIRST_RAISE_PERCENT = 60.0, 30.0, 6
"""The rests before the next trial down and up, and the step of a trial up in percent of the limit, to begin with."""


class Reason(enum.Enum):
    """Why a limit came, moved or went."""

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
    OUT_OF_RANGE = "the configuration no longer allows this limit"
    OTHER_POLICY = "the total or the guarantees changed: probe cancelled"


@dataclass(frozen=True, slots=True, kw_only=True)
class Shortfall:
    """What the path was seen to carry instead of the total, and the packets that were lost: of how many workloads.

    `since_s` and `seen_s`: when it was seen first and last.
    """

    plateau_bps: int
    loss_share: float
    workloads: int
    since_s: float = 0.0
    seen_s: float = 0.0

    @property
    def proposed_bps(self) -> int:
        """The total with which the unit's own queue would decide."""
        return self.plateau_bps * LOSING_PERCENT // 100


@dataclass(frozen=True, slots=True, kw_only=True)
class Step:
    """A change of what is applied."""

    at_s: float
    reason: Reason
    before_bps: int
    after_bps: int


@dataclass(frozen=True, slots=True)
class Applied:
    """What is in force in the place of a total, and the levels whose guarantees are lent to nobody meanwhile."""

    total_bps: int
    reserved: frozenset[Level] = frozenset()


@dataclass(frozen=True, slots=True, kw_only=True)
class Trial:
    """What is applied for a while, what was seen before the first trial in a row, and the losses before this one."""

    applied_bps: int
    before: Signs
    loss_share: float
    is_up: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class InVain:
    """Of a trial down that proved nothing: the levels that had their guarantees in it, and those robbed all the same.

    It says nothing of other traffic, for which the next may begin at `news_from_s`.
    """

    served: frozenset[Level]
    robbed: frozenset[Level]
    news_from_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class PathState:
    """What the next step must know. `limit_bps` is what is proven, None while the total is not in doubt.

    `policy` is what the windows were judged by, None before the first. `helped_bps` is a limit under which a level
    gained once. No trial down begins before `rest_until_s`, none up before `raise_at_s`. Windows that began before
    `settled_from_s` saw another limit. `reserved` as of `Applied`: in a trial up, and until what it queued beyond the
    node is gone. `in_vain` is the last trial down, if that proved nothing.
    `raised_s` is when a trial up last succeeded.
    """

    policy: PathPolicy | None = None
    limit_bps: int | None = None
    trial: Trial | None = None
    reserved: frozenset[Level] = frozenset()
    in_vain: InVain | None = None
    helped_bps: int | None = None
    windows: tuple[Window, ...] = ()
    settled_from_s: float = 0.0
    shortfall: Shortfall | None = None
    rest_until_s: float = 0.0
    patience_s: float = FIRST_PATIENCE_S
    raise_at_s: float = 0.0
    raised_s: float | None = None
    raise_s: float = FIRST_RAISE_S
    raise_percent: int = FIRST_RAISE_PERCENT

    @property
    def is_in_doubt(self) -> bool:
        """Whether anything is applied, tried or told in the place of the total."""
        return any(one is not None for one in (self.limit_bps, self.trial, self.helped_bps, self.shortfall))

    def applied_bps(self, total_bps: int) -> int:
        """What is to be in force in the place of the total."""
        if self.trial is not None:
            return self.trial.applied_bps
        return total_bps if self.limit_bps is None else self.limit_bps

    def applied(self, total_bps: int) -> Applied:
        """That, with what is reserved."""
        return Applied(self.applied_bps(total_bps), self.reserved)


TOLD_WORKLOADS = 2
"""Workloads that must lose packets for a shortfall to be told: one alone may have a narrow path of its own."""

TOLD_UNDER = 0.95
"""The share of the total under which a shortfall is told; what is above, or is taken for less by a percent that any
reading is off, is within what any total is moved by."""

OVER = 1.05
"""A sum of so many times the plateau shows that the path carries more."""

FORGET_S = 600.0
"""A shortfall that was not seen again for so long is no longer told."""


def shortfall_of(state: PathState, window: Window, policy: PathPolicy) -> Shortfall | None:
    """What is to be told: seen now, remembered, or over since the path was seen to carry more."""
    known, applied = state.shortfall, state.applied_bps(policy.total_bps)
    if state.trial is None and len(state.windows) >= KEPT:
        seen = _seen(signs_of(state.windows), applied, policy)
        if seen is not None:
            since_s = window.at_s if known is None else known.since_s
            return replace(seen, since_s=since_s, seen_s=window.at_s)
    if known is None or state.limit_bps is not None:
        return known
    is_over = window.sum_bps > OVER * known.plateau_bps or window.at_s - known.seen_s > FORGET_S
    return None if is_over else known


def _seen(signs: Signs, applied: int, policy: PathPolicy) -> Shortfall | None:
    """A shortfall, where the signs leave no other way to see it. Far under the total, shares of the sum are due."""
    promised = policy.promised(applied if signs.sum_bps >= LEAST_SHARE * applied else signs.sum_bps)
    is_much_less = signs.sum_bps < TOLD_UNDER * policy.total_bps
    is_held = signs.stands_still(applied, policy) and signs.is_held_beyond(promised)
    is_flooded = signs.loss_share >= FLOODED and signs.robbed(promised) and not signs.binds(applied)
    if signs.losing_workloads < TOLD_WORKLOADS or not ((is_much_less and is_held) or is_flooded):
        return None
    return Shortfall(plateau_bps=signs.sum_bps, loss_share=signs.loss_share, workloads=signs.losing_workloads)
