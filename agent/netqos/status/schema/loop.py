"""Schema of the control loop's decisions, their reasons, and path capacity estimates."""

from __future__ import annotations

from dataclasses import dataclass

from netqos.status.schema.base import LevelName, NodeDirection, PodDirection


@dataclass(frozen=True, slots=True, kw_only=True)
class PathStepWire:
    """One step of path capacity estimation. `before_bps` and `after_bps` are the applied capacity and may be equal.

    `at_s` is the node's monotonic time and `unix_s` the same instant as Unix time. `reason` is a stable code, and
    `reason_text` describes it.
    """

    device: str
    direction: NodeDirection
    at_s: float
    unix_s: float
    reason: str
    reason_text: str
    before_bps: int
    after_bps: int


@dataclass(frozen=True, slots=True, kw_only=True)
class UplinkPathWire:
    """The capacity estimate for the network path beyond a device, in one direction.

    `limit_bps` is the lower capacity that is applied because a probe found a bottleneck, or null if `configured_bps`
    applies. It never goes below `floor_bps`. `measured_bps` is the throughput observed while packets were lost
    outside the node, and `proposed_bps` the suggested capacity; both are null without such evidence. `follows` is
    true if the capacity is set to `auto`. `steps` are the recent adjustments, oldest first.
    """

    device: str
    direction: NodeDirection
    configured_bps: int
    follows: bool
    floor_bps: int
    limit_bps: int | None
    measured_bps: int | None
    proposed_bps: int | None
    steps: list[PathStepWire]


@dataclass(frozen=True, slots=True, kw_only=True)
class ContentionWire:
    """Whether the levels compete for bandwidth, and the evidence.

    `cause` is `below` (no contention), `sum` (usage is above the threshold), `waiting` (there is a backlog and usage
    is above the lower threshold), `between` (usage is still above the exit threshold) or `calm` (usage has been below
    it for `calm_s` of the hold-down time `hold_s`). `threshold` is the one that applies, as a fraction of
    `total_bps`, which leaves out the ingress headroom. Contention started `since_s` ago at a usage of `onset_bps`, with
    a backlog if `onset_waiting` is true.
    """

    cause: str
    used_bps: int
    total_bps: int
    threshold: float
    waiting: list[LevelName]
    hold_s: float
    calm_s: float | None
    since_s: float | None
    onset_bps: int | None
    onset_waiting: bool | None
    text: str


@dataclass(frozen=True, slots=True, kw_only=True)
class RoomWire:
    """The part of `total_bps` that is available to a device.

    `of` names the other user of the capacity: `node` (host traffic) or `uplinks` (the other uplinks). `beside_bps` is
    reserved for traffic that the host receives.
    """

    of: str
    bps: int
    total_bps: int
    beside_bps: int
    text: str


@dataclass(frozen=True, slots=True, kw_only=True)
class CeilingWire:
    """The term of the allocation algorithm that determined a level's ceiling.

    `term` is `own-ceiling` (the configured ceiling), `room` (the available capacity, which is lower), `part` (this
    uplink's share of the configured ceiling), `left` (the capacity that the other levels leave), or `guarantee` or
    `floor` (they leave less than the level's guarantee, or than L0's minimum). `kept_bps` is reserved for each other
    level. `wanted_bps` is the algorithm's result; `ceiling_bps` can differ because reductions are damped.
    """

    term: str
    ceiling_bps: int
    wanted_bps: int
    kept_bps: dict[LevelName, int]
    text: str


@dataclass(frozen=True, slots=True, kw_only=True)
class WhyWire:
    """The reasons for a decision. `room` is null if the device's available capacity is never adjusted."""

    contention: ContentionWire
    room: RoomWire | None
    levels: dict[LevelName, CeilingWire]


@dataclass(frozen=True, slots=True, kw_only=True)
class MeanWire:
    """The levels' mean rates over `window_s` seconds, about one, that include a decision.

    `backlogged` is true for a level that had a backlog most of that time. `text` describes the load.
    """

    window_s: float
    rates_bps: dict[LevelName, int]
    backlogged: dict[LevelName, bool]
    text: str


@dataclass(frozen=True, slots=True, kw_only=True)
class DecisionWire:
    """The decision of one tick for one device and direction.

    `at_s` is the node's monotonic time and `unix_s` the same instant as Unix time. `room_bps` is the capacity
    available to the device, or null if it is never adjusted. `reason` names the term that determined L0's ceiling,
    `reason_text` describes the decision, and `why` holds the figures. In the stream, `missed` counts the lines that a
    slow reader missed just before this one; elsewhere it is 0. All of these describe the one tick; `summary` describes
    the decision for people, with the rates in `mean`. `headroom_bps` is the part of `room_bps` that is not lent.
    """

    device: str
    direction: NodeDirection
    at_s: float
    unix_s: float
    elapsed_s: float
    contention: bool
    room_bps: int | None
    rates_bps: dict[LevelName, int]
    ceilings_bps: dict[LevelName, int]
    backlogged: dict[LevelName, bool]
    reason: str
    reason_text: str
    why: WhyWire
    changed: bool
    missed: int = 0
    mean: MeanWire
    summary: str
    headroom_bps: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class LoopWire:
    """Control loop statistics since startup. `units` holds the latest decision for each device and direction."""

    ticks: int
    writes: int
    late_p99_s: float
    late_max_s: float
    duration_p99_s: float
    last_tick_age_s: float | None
    units: list[DecisionWire]


@dataclass(frozen=True, slots=True, kw_only=True)
class LevelNowWire:
    """The current rate, guarantee and ceiling of the pod's level on one device, with the reason for the ceiling.

    `rate_bps`, `backlogged` and `reason_text` describe the last tick; `mean_rate_bps`, `mean_backlogged` and
    `summary` the last second.
    """

    device: str
    direction: PodDirection
    rate_bps: int
    guarantee_bps: int
    ceiling_bps: int
    contention: bool
    backlogged: bool
    reason: str
    reason_text: str
    mean_rate_bps: int
    mean_backlogged: bool
    summary: str


@dataclass(frozen=True, slots=True, kw_only=True)
class RatePointWire:
    """Means of one device and direction over the `window_s` seconds, about one, that end at `unix_s`.

    `backlog`, `contention` and `unenforced` (no backend enforced the levels) are fractions of that time. `room_bps`
    is the capacity available to the levels.
    """

    device: str
    direction: NodeDirection
    unix_s: float
    window_s: float
    rates_bps: dict[LevelName, int]
    ceilings_bps: dict[LevelName, int]
    guarantees_bps: dict[LevelName, int]
    backlog: dict[LevelName, float]
    room_bps: int
    contention: float
    unenforced: float


@dataclass(frozen=True, slots=True, kw_only=True)
class RatesWire:
    """The means of the last half hour, by device and direction and then oldest first."""

    points: list[RatePointWire]
