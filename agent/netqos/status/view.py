"""Immutable snapshots of the daemon's state, and the interface through which the servers reach the daemon.

The runtime builds the `AgentView`. The status API, the metrics and the log only read it. Read it on the event loop:
some of its fields, such as `peaks_bps`, refer to state that the event loop changes.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Generic, Protocol, TypeVar

from netqos.backend import Capabilities
from netqos.engine.capacity.state import LimitChange, Shortfall
from netqos.engine.control.reasons import DecisionContext, ExplainedDecision, explain_as_applied
from netqos.engine.control.rounds import Taken
from netqos.engine.sustained import Sustained
from netqos.engine.usage.accounts import Balance
from netqos.engine.usage.history import History
from netqos.engine.usage.host_ports import HostPorts
from netqos.engine.usage.link_record import LinkRecord
from netqos.engine.usage.observation import Observation
from netqos.engine.usage.short_intervals import Estimate
from netqos.host.clock import Clock
from netqos.model.composed import Composition
from netqos.model.evidence import Evidence, TrafficVerdict
from netqos.model.health import Finding
from netqos.model.ids import PodUid
from netqos.model.inputs import Freshness, Override, SourceState
from netqos.model.levels import Direction, PerDirection, PerLevel
from netqos.model.link_delay import LinkDelay
from netqos.model.mode import Mode
from netqos.model.plan import ApplyResult, Plan
from netqos.model.quantities import round_down_bps
from netqos.model.traffic import Decision, Unit, Written
from netqos.model.windows import WindowReport
from netqos.status.override_changes import Author, OverrideChange
from netqos.status.rates.means import RateLog
from netqos.status.rates.reading import Reading

T_co = TypeVar("T_co", covariant=True)

PENDING_REASONS = ("deferred", "backoff", "failed")
"""Why a change is not applied: it waits for a source, its repair is in backoff, or a write failed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Moment:
    """One reading of the monotonic, wall and boot clocks, so that all times in a response are consistent."""

    monotonic_s: float
    wall_s: float
    boot_s: float

    @classmethod
    def now(cls, clock: Clock) -> Moment:
        """Read the three clocks."""
        return cls(monotonic_s=clock.monotonic(), wall_s=clock.wall(), boot_s=clock.boot())

    def age_s(self, at_s: float | None) -> float | None:
        """Return the seconds since a monotonic time, at least 0. Return None for None."""
        return None if at_s is None else round(max(0.0, self.monotonic_s - at_s), 3)

    def unix_s(self, at_s: float) -> float:
        """Convert a monotonic time to Unix time."""
        return self.wall_s - (self.monotonic_s - at_s)


@dataclass(frozen=True, slots=True, kw_only=True)
class PathView:
    """The capacity estimate for the network path beyond one shaping point.

    `total_bps` is the configured capacity, and `follows` is true if it is set to `auto`. `limit_bps` is the lower
    capacity applied after a successful probe; it never goes below `floor_bps`. `shortfall` is evidence of a
    bottleneck outside the node. `steps` are the recent adjustments, oldest first.
    """

    total_bps: int
    floor_bps: int
    follows: bool
    limit_bps: int | None
    shortfall: Shortfall | None
    steps: tuple[LimitChange, ...]

    @property
    def proposed_bps(self) -> int | None:
        """The capacity that fits the path, or None if there is no evidence against the configured one."""
        if self.limit_bps is not None:
            return self.limit_bps
        return None if self.shortfall is None else round_down_bps(self.shortfall.proposed_bps)


@dataclass(frozen=True, slots=True, kw_only=True)
class BackendView:
    """The state of one backend.

    `state` is ok, degraded, failing, unavailable, backing-off or off. Degraded means that some changes failed or are
    waiting, as the findings describe, and the rest is applied.

    `operations` counts writes since startup by (verb, `ok` or `error`), and `repairs` the reconciles that repaired
    drift. `pending` counts the differences between desired and observed state by `PENDING_REASONS`. `raised_s` is
    the monotonic time at which each finding of the plan appeared, by code and subject. A backend that `has_weights`
    can share a level by namespace.
    """

    name: str
    state: str
    capabilities: Capabilities | None = None
    last_result: ApplyResult | None = None
    last_applied_s: float | None = None
    findings: tuple[Finding, ...] = ()
    operations: Mapping[tuple[str, str], int] = field(default_factory=dict)
    repairs: int = 0
    pending: Mapping[str, int] = field(default_factory=dict)
    modes: Mapping[Direction, str] = field(default_factory=dict)
    raised_s: Mapping[tuple[str, str], float] = field(default_factory=dict)
    has_weights: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class TickStats:
    """Lateness and duration of recent ticks, in seconds."""

    late_p99_s: float = 0.0
    late_max_s: float = 0.0
    took_p99_s: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class LoopView:
    """The control loop's latest decision per shaping point, and its counters since startup.

    `figures` is a callable because it sorts thousands of ticks, which health probes do not need. `last_tick_s` is the
    monotonic time of the latest tick, or None while there are no shaping points. `written` holds the applied ceilings
    where a backend writes other values than the loop decided.
    """

    newest: Mapping[Unit, DecisionContext] = field(default_factory=dict)
    written: Mapping[Unit, PerLevel[Written] | None] = field(default_factory=dict)
    ticks: int = 0
    figures: Callable[[], TickStats] = TickStats
    contention_s: Mapping[Unit, float] = field(default_factory=dict)
    writes: int = 0
    last_tick_s: float | None = None

    @property
    def decisions(self) -> Mapping[Unit, Decision]:
        """The latest decision per shaping point."""
        return {unit: context.decision for unit, context in self.newest.items()}

    def reasoned(self) -> tuple[ExplainedDecision, ...]:
        """Compute the reasons for each latest decision, using the ceilings that the backend applied."""
        return tuple(
            explain_as_applied(context, self.written.get(unit)) for unit, context in self.newest.items()
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentView:
    """A snapshot of everything that the status API shows.

    `now_s` is the snapshot's monotonic time. `composition` is None until the desired state is first computed.
    `waited_for` maps each source that blocks readiness to its problem. `passes` counts reconciles.
    `are_overrides_persisted` is false while overrides cannot be persisted. `rates` is live, not a snapshot.
    `escapes` has the warning for each pod and direction in which traffic exceeds the limit; the pod lists it too.
    `observation` is None unless the agent observes, and `short_intervals` counts only beside it.
    `pulls` is what the host's traffic has shown about the shaping of its downloads.
    """

    version: str
    node: str
    started_s: float
    now_s: float
    ready: bool
    composition: Composition | None
    sources: Mapping[str, SourceState]
    backends: Mapping[str, BackendView]
    loop: LoopView
    overrides: tuple[Override, ...]
    are_overrides_persisted: bool = True
    findings: tuple[Finding, ...]
    waited_for: Mapping[str, str] = field(default_factory=dict)
    passes: int = 0
    paths: Mapping[Unit, PathView] = field(default_factory=dict)
    rates: RateLog = field(default_factory=RateLog, compare=False)
    override_changes: tuple[OverrideChange, ...] = ()
    escapes: Mapping[tuple[PodUid, Direction], Finding] = field(default_factory=dict)
    evidence: Mapping[tuple[PodUid, Direction], Evidence] = field(default_factory=dict)
    usage: History = field(default_factory=History)
    sustained: PerDirection[Sustained] = field(default=PerDirection(tx=Sustained(), rx=Sustained()))
    peaks_bps: Callable[[], Mapping[tuple[PodUid, Direction], int]] = dict
    allowance_packets: Mapping[tuple[str, str], int] = field(default_factory=dict)
    mode: Mode = Mode.ENFORCE
    backend_reason: str = ""
    mode_source: str = "file"
    observation: Observation | None = None
    short_intervals: Mapping[Direction, Estimate] = field(
        default_factory=lambda: dict.fromkeys(Direction, Estimate())
    )
    link_bytes: Callable[[], Iterable[Balance]] = tuple
    host_rates_bps: Mapping[Direction, PerLevel[int]] = field(default_factory=dict)
    delays: Mapping[Direction, LinkDelay] = field(
        default_factory=lambda: dict.fromkeys(Direction, LinkDelay())
    )
    links: Mapping[Direction, LinkRecord] = field(
        default_factory=lambda: dict.fromkeys(Direction, LinkRecord())
    )
    host_ports: Mapping[Direction, HostPorts] = field(
        default_factory=lambda: dict.fromkeys(Direction, HostPorts())
    )
    pulls: TrafficVerdict = TrafficVerdict.NO_TRAFFIC
    counting_programs: tuple[int, ...] = ()
    windows: WindowReport = field(default_factory=WindowReport)


def room_bps(view: AgentView, direction: Direction) -> int | None:
    """Return the capacity currently available to pods, or the link capacity if the loop does not adjust it."""
    decisions = [decision for unit, decision in view.loop.decisions.items() if unit.direction is direction]
    if decisions and all(decision.room_bps is not None for decision in decisions):
        return sum(decision.room_bps or 0 for decision in decisions)
    return view.composition.desired.directions[direction].total_bps if view.composition is not None else None


def source_age_s(state: SourceState, moment: Moment) -> float | None:
    """Return the seconds since a source was last fresh: 0 while it is, None if it never was."""
    return 0.0 if state.freshness is Freshness.FRESH else moment.age_s(state.since_s)


@dataclass(frozen=True, slots=True)
class StreamItem(Generic[T_co]):
    """A stream item with its sequence number. A gap in the numbers means that the reader was too slow."""

    number: int
    item: T_co


@dataclass(frozen=True, slots=True)
class Round:
    """One recorded round of a backend's control loop."""

    backend: str
    taken: Taken


@dataclass(frozen=True, slots=True, kw_only=True)
class OverrideRequest:
    """An override as the client requested it. Limits use the annotation syntax; 0 < `ttl_s` <= 24 h."""

    egress: str | None = None
    ingress: str | None = None
    level: str | None = None
    ttl_s: float
    reason: str = ""
    author_uid: int = 0
    user: str = ""


class Agent(Protocol):
    """The operations that the HTTP servers need from the running daemon."""

    def view(self) -> AgentView:
        """Return the latest snapshot."""
        ...

    def history(self) -> tuple[ExplainedDecision, ...]:
        """Return recent decisions, oldest first: all that changed something, and otherwise one per second."""
        ...

    def stream(self) -> AsyncGenerator[tuple[StreamItem[DecisionContext], ...], None]:
        """Yield batches of decisions from now on. A slow reader misses some."""
        ...

    def rounds(self) -> AsyncGenerator[tuple[StreamItem[Round], ...], None]:
        """Yield batches of replayable rounds of all control loops from now on. A slow reader misses some."""
        ...

    async def plan(self) -> tuple[Plan, ...]:
        """Compute each backend's changes for the next reconcile without applying them."""
        ...

    async def counters(self, max_age_s: float, *, wait: bool = True) -> Reading | None:
        """Read the pods' counters, unless a caller did so within `max_age_s`. Return None if the read fails.

        Without `wait`, return the last reading while a backend is writing.
        """
        ...

    async def set_override(self, uid: PodUid, request: OverrideRequest) -> Override:
        """Validate, persist and apply an override. If it is invalid, raise `Rejected` and change nothing."""
        ...

    async def delete_override(self, uid: PodUid, author: Author) -> bool:
        """Remove an override and reconcile. Return False if there was none."""
        ...

    async def reconcile(self) -> Mapping[str, ApplyResult]:
        """Reconcile now and return each backend's result."""
        ...
