"""The demo's workloads and phases, and the rates expected in each.

Expected rates are computed from the policy by the allocation algorithm that the daemon's control loop uses.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from netqos.engine.control.allocate import shares_bps
from netqos.model.desired import Band
from netqos.model.levels import Direction, Level, PerLevel

POLICE = "police"
PHASES = 5
SHORTEST_PHASE_S = 2.5
SHORTEST_S = PHASES * SHORTEST_PHASE_S


@dataclass(frozen=True, slots=True, kw_only=True)
class Workload:
    """A workload of the demo. Those in `GREEDY` fill the link; `LOOKUP` sends a small request every 10 ms."""

    name: str
    level: Level


WEB = Workload(name="web", level=Level.L0)
API = Workload(name="api", level=Level.L1)
BATCH = Workload(name="batch", level=Level.L2)
LOOKUP = Workload(name="lookup", level=Level.L0)
GREEDY = PerLevel(WEB, API, BATCH)
"""The one greedy workload of each level."""


def pod_name(workload: str, direction: Direction) -> str:
    """Name the pod that carries a greedy workload's traffic in one direction.

    In a single pod, the ACKs of an upload would wait behind the download. When a level joins, that delay grows, and
    TCP takes over a second to fill the guarantee again.
    """
    return f"{workload}-{direction.value}"


PODS = {
    LOOKUP.name: LOOKUP.level,
    **{pod_name(workload.name, direction): workload.level for workload in GREEDY for direction in Direction},
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Side:
    """One direction's total and its levels' guarantees and ceilings."""

    total_bps: int
    bands: PerLevel[Band]


@dataclass(frozen=True, slots=True, kw_only=True)
class Phase:
    """A period in which a fixed set of levels saturates every direction.

    `limits_bps` holds overrides by workload name and direction.
    """

    title: str
    seconds: float
    greedy: frozenset[Level]
    limits_bps: Mapping[str, Mapping[Direction, int]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class Expectation:
    """A level's expected rates in one phase. `share_bps` is its guarantee plus the bandwidth that it can borrow."""

    guarantee_bps: int
    share_bps: int
    ceiling_bps: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Scenario:
    """The directions that carry traffic, the phases in order, and the backend's modes if it has any."""

    sides: Mapping[Direction, Side]
    phases: tuple[Phase, ...]
    modes: Mapping[Direction, str] = field(default_factory=dict)

    @property
    def policed(self) -> tuple[Direction, ...]:
        """The directions in which the backend only drops packets, and so promises no guarantees."""
        return tuple(direction for direction in self.sides if self.modes.get(direction) == POLICE)

    @property
    def seconds(self) -> float:
        """The total duration."""
        return sum(phase.seconds for phase in self.phases)

    def expectations(self, phase: Phase, direction: Direction) -> Mapping[Level, Expectation]:
        """Compute the expected rates of each level that sends in a phase."""
        side = self.sides[direction]

        def ceiling(level: Level) -> int:
            band = side.bands[level].ceiling_bps
            return min(band, phase.limits_bps.get(GREEDY[level].name, {}).get(direction, band))

        def need(level: Level) -> int:
            return ceiling(level) if level in phase.greedy else 0

        needs = PerLevel(need(Level.L0), need(Level.L1), need(Level.L2))
        shares = shares_bps(total_bps=side.total_bps, bands=side.bands, needs=needs)
        return {
            level: Expectation(
                guarantee_bps=min(side.bands[level].guarantee_bps, ceiling(level)),
                share_bps=shares[level],
                ceiling_bps=ceiling(level),
            )
            for level in Level
            if level in phase.greedy
        }


def series_name(direction: Direction, level: Level) -> str:
    """Name the recorded series of a level's greedy workload in one direction."""
    return f"{GREEDY[level].name} {direction.value}"


def build_scenario(*, seconds: float, sides: Mapping[Direction, Side]) -> Scenario:
    """Build the five phases, of equal length. `seconds` must be at least `SHORTEST_S`."""
    each_s = seconds / PHASES
    low = frozenset({Level.L2})
    high = frozenset({Level.L1, Level.L2})
    limits = {direction: limited_bps(side.total_bps, side.bands.l2) for direction, side in sides.items()}
    phases = (
        Phase(title="L2 alone fills the link", seconds=each_s, greedy=low),
        Phase(title="L1 joins", seconds=each_s, greedy=high),
        Phase(title="L0 joins", seconds=each_s, greedy=frozenset(Level)),
        Phase(title="L0 stops", seconds=each_s, greedy=high),
        Phase(
            title=f"{BATCH.name} limited to {' / '.join(map(short_bps, limits.values()))}",
            seconds=each_s,
            greedy=high,
            limits_bps={BATCH.name: limits},
        ),
    )
    return Scenario(sides=sides, phases=phases)


def limited_bps(total_bps: int, band: Band) -> int:
    """Compute batch's limit in the last phase: half its guarantee, at least 5% of the total, in 100 kbit/s steps."""
    return max(band.guarantee_bps // 2, total_bps // 20) // 100_000 * 100_000


def short_bps(bps: float) -> str:
    """Format a bandwidth as on the command line: `60M`, `1.5G`, `800k`."""
    for factor, unit in ((10**9, "G"), (10**6, "M"), (10**3, "k")):
        if bps >= factor:
            return f"{bps / factor:.3g}{unit}" if bps < 1000 * factor else f"{bps / factor:.0f}{unit}"
    return f"{bps:.0f}"
