"""What the daemon shows of itself: one frozen view a moment, and the requests that the socket may make.

The runtime builds an `AgentView` whenever something changed; the status socket, the metrics and the log only read it.

What is known of the path behind a unit, and the findings that tell it.

One moment on all clocks, taken once for an answer, so that its times agree with each other.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Generic, Protocol, TypeVar

from netqos.backend import Capabilities, LeafCounters
from netqos.engine.capacity.signals import FLOODED, HEAVY
from netqos.engine.capacity.state import Shortfall, Step
from netqos.engine.control.reasons import Ground, Reasoned, as_written
from netqos.engine.control.rounds import Taken
from netqos.engine.node.hints import TotalPlace
from netqos.host.clock import Clock
from netqos.model.composed import Composition, PodView
from netqos.model.health import Finding, info, warning
from netqos.model.ids import PodUid
from netqos.model.inputs import Freshness, Override, SourceState
from netqos.model.levels import Direction, PerLevel
from netqos.model.plan import ApplyResult, Plan
from netqos.model.quantities import format_bandwidth, rounded
from netqos.model.traffic import Decision, Unit, Written


@dataclass(frozen=True, slots=True, kw_only=True)
class Moment:
    """Seconds: monotonic, Unix time, and since boot."""

    monotonic_s: float
    wall_s: float
    boot_s: float

    @classmethod
    def now(cls, clock: Clock) -> Moment:
        """The present moment."""
        return cls(monotonic_s=clock.monotonic(), wall_s=clock.wall(), boot_s=clock.boot())

    def age_s(self, at_s: float | None) -> float | None:
        """Seconds since a monotonic time, never negative; None of None."""
        return None if at_s is None else round(max(0.0, self.monotonic_s - at_s), 3)

    def unix_s(self, at_s: float) -> float:
        """A monotonic time as Unix time."""
        return self.wall_s - (self.monotonic_s - at_s)


_SMALLEST_STEP_BPS = 100_000


@dataclass(frozen=True, slots=True, kw_only=True)
class PathView:
    """One unit's path: the total that it should carry, the limit that was proven, the shortfall that was seen.

    `follows`: the total is `auto`. `floor_bps` is how far down a limit may go; `steps` are the last ones, oldest first.
    """

    total_bps: int
    floor_bps: int
    follows: bool
    limit_bps: int | None
    shortfall: Shortfall | None
    steps: tuple[Step, ...]

    @property
    def proposed_bps(self) -> int | None:
        """The total that fits the path, as far as is known."""
        if self.limit_bps is not None:
            return self.limit_bps
        return None if self.shortfall is None else _to_write(self.shortfall.proposed_bps)


def path_findings(unit: Unit, view: PathView, place: TotalPlace) -> Iterator[Finding]:
    """A total that is not reached, and one that was lowered; `place` is that of the total."""
    whole, way = format_bandwidth(view.total_bps), unit.direction.value
    if view.limit_bps is not None:
        percent = 100 * view.limit_bps // view.total_bps
        yield info(
            "total-lowered",
            unit.device,
            f"{way} total {format_bandwidth(rounded(view.limit_bps))} instead of {whole} ({percent}%): a margin "
            "under what the path was shown to carry; every level's guarantee is lower in the same proportion",
            hint="see `netqosctl status`; it is raised again once the path carries more",
        )
    elif view.shortfall is not None:
        yield _not_reached(unit, view, view.shortfall, place)


def _not_reached(unit: Unit, view: PathView, seen: Shortfall, place: TotalPlace) -> Finding:
    way = unit.direction.value
    percent = 100 * seen.plateau_bps / view.total_bps
    side = "behind" if unit.direction is Direction.TX else "before"
    lost = (
        f"the receivers of {seen.workloads} workloads report gaps ({seen.loss_share:.2%} of the packets) that no queue "
        f"of this node made"
    )
    is_flooded = seen.loss_share >= FLOODED
    how = "is not where packets wait" if is_flooded else "is not reached"
    sums = "come to" if is_flooded else "stand still at"
    return warning(
        "total-not-reached",
        unit.device,
        f"the {way} total of {format_bandwidth(view.total_bps)} {how}: all levels together {sums} "
        f"{format_bandwidth(rounded(seen.plateau_bps))} ({percent:.0f}%), nothing waits in the node, and {lost}: "
        f"{side} this node the path is narrower, and guarantees do not hold",
        hint=_remedy(view, seen, place),
    )


def _remedy(view: PathView, seen: Shortfall, place: TotalPlace) -> str:
    """Another total, and `auto` where that goes so far down."""
    hint = place.set_to(_to_write(seen.proposed_bps), or_less=seen.loss_share >= HEAVY)
    if seen.proposed_bps < place.auto_floor_bps:
        return f"{hint}; auto goes no further down than {format_bandwidth(rounded(place.auto_floor_bps))}"
    return hint if view.follows else f"{hint}; or set {place.follow()}, which follows what the path carries"


def _to_write(bps: int) -> int:
    """Down to three digits: a total to be written into a file."""
    step_bps = _SMALLEST_STEP_BPS
    while step_bps * 1000 <= bps:
        step_bps *= 10
    return bps // step_bps * step_bps


T_co = TypeVar("T_co", covariant=True)

PENDING_REASONS = ("deferred", "backoff", "failed")
"""Why a change is not applied: it waits for a source, its repair is in backoff, or a write failed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BackendView:
    """One backend as it stands: `state` is ok, degraded, failing, unavailable, backing-off or off.

    Degraded: some of it fails or waits, and findings tell for whom; the rest is in force.

    Since the start: `operations` counts by (verb, `ok` or `error`), `repairs` the passes that put back what somebody
    else had changed. `pending` counts the differences between desired and observed state by `PENDING_REASONS`.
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


@dataclass(frozen=True, slots=True, kw_only=True)
class TickFigures:
    """Lateness and duration of the last ticks, in seconds."""

    late_p99_s: float = 0.0
    late_max_s: float = 0.0
    took_p99_s: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class LoopView:
    """The fast loop: the newest decision of each unit, and what it did since the start.

    `figures` are worked out when they are asked for: they sort thousands of ticks, and probes do not want them.
    `last_tick_s` is the monotonic time of the newest tick, None while there is nothing to steer. `written` is what
    is in force on units whose backend does not take decisions as they are.
    """

    newest: Mapping[Unit, Ground] = field(default_factory=dict)
    written: Mapping[Unit, PerLevel[Written] | None] = field(default_factory=dict)
    ticks: int = 0
    figures: Callable[[], TickFigures] = TickFigures
    contention_s: Mapping[Unit, float] = field(default_factory=dict)
    writes: int = 0
    last_tick_s: float | None = None

    @property
    def decisions(self) -> Mapping[Unit, Decision]:
        """The newest decision of each unit."""
        return {unit: ground.decision for unit, ground in self.newest.items()}

    def reasoned(self) -> tuple[Reasoned, ...]:
        """The newest decision of each unit as it is in force, with its reasons, which are worked out now."""
        return tuple(as_written(one, self.written.get(unit)) for unit, one in self.newest.items())


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentView:
    """Everything that status shows.

    `now_s` is the monotonic time of the view; `composition` None: nothing composed yet. `waited_for`: the sources
    without which it is not ready, and what is the matter with each; `passes` is how often it reconciled. `paths`: what
    lies behind each unit. `are_overrides_kept`: a restart finds them again.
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
    are_overrides_kept: bool = True
    findings: tuple[Finding, ...]
    waited_for: Mapping[str, str] = field(default_factory=dict)
    passes: int = 0
    paths: Mapping[Unit, PathView] = field(default_factory=dict)


def room_bps(view: AgentView, direction: Direction) -> int | None:
    """What the pods may use of a direction's total at this moment; the total where it is never moved."""
    made = [one for unit, one in view.loop.decisions.items() if unit.direction is direction]
    if made and all(one.room_bps is not None for one in made):
        return sum(one.room_bps or 0 for one in made)
    return view.composition.desired.directions[direction].total_bps if view.composition is not None else None


def source_age_s(state: SourceState, moment: Moment) -> float | None:
    """Seconds since a source was last known to be good: none while it is, None where it never was."""
    return 0.0 if state.freshness is Freshness.FRESH else moment.age_s(state.since_s)


@dataclass(frozen=True, slots=True)
class Numbered(Generic[T_co]):
    """An item of a stream; numbers go up by one, and where one is left out the reader was too slow for it."""

    number: int
    item: T_co


@dataclass(frozen=True, slots=True)
class Round:
    """One round of the loop of a backend, as it was taken."""

    backend: str
    taken: Taken


@dataclass(frozen=True, slots=True, kw_only=True)
class OverrideRequest:
    """What a client asks for; limits are texts as an annotation would hold them, `ttl_s` seconds (0 < ttl <= 24 h)."""

    egress: str | None = None
    ingress: str | None = None
    level: str | None = None
    ttl_s: float
    reason: str = ""
    author_uid: int = 0


class Agent(Protocol):
    """What the status socket may ask of the running daemon."""

    def view(self) -> AgentView:
        """The newest view."""
        ...

    def history(self) -> tuple[Reasoned, ...]:
        """The decisions of the last minutes that changed something, and one a second otherwise; oldest first."""
        ...

    def stream(self) -> AsyncGenerator[tuple[Numbered[Ground], ...], None]:
        """Each tick's decisions from now on; a reader that is too slow misses some."""
        ...

    def rounds(self) -> AsyncGenerator[tuple[Numbered[Round], ...], None]:
        """Each round of every loop from now on, with all that it takes to run it again; as above."""
        ...

    async def plan(self) -> tuple[Plan, ...]:
        """What the next reconcile would change, backend by backend; nothing is changed."""
        ...

    async def counters(self, pod: PodView) -> tuple[LeafCounters, ...]:
        """The kernel's counters of one pod, read now."""
        ...

    async def all_counters(self) -> Mapping[PodUid, tuple[LeafCounters, ...]]:
        """The kernel's counters of every pod that a backend knows, read now, all backends together."""
        ...

    async def set_override(self, uid: PodUid, request: OverrideRequest) -> Override:
        """Accept, keep and apply an override; raises Rejected (with every problem) and changes nothing when wrong."""
        ...

    async def delete_override(self, uid: PodUid) -> bool:
        """Remove an override and apply; False when there was none."""
        ...

    async def reconcile(self) -> Mapping[str, ApplyResult]:
        """Reconcile now and wait for the result by backend."""
        ...
