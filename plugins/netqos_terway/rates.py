"""Compute the rates for `global_bps_config`: the values nearest to the policy that terway-qos accepts.

terway-qos rejects the whole file, and keeps its old limits, unless in each direction min <= max <= total for L1 and
L2, and their two maxima add up to at most the total. The default ceilings of 100 percent never pass, so ceilings
are lowered here. terway-qos also treats a rate under 1 MB/s as unlimited, so smaller values are raised to that. All
rates are in bytes per second.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from netqos.model.desired import Band, DesiredDirection, DesiredState
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.model.quantities import bytes_per_s

STEPS = 20
"""Traffic is measured in steps of 1/20 of the total, and levels that differ by less count as equal.

Otherwise noise would rewrite the file every second and make two equally busy levels swap places.
"""

HEADROOM = 10
"""A level keeps its current rate plus one tenth, so that it can grow."""

SMALLEST_RATE = 1_000_000
"""terway-qos does not limit a smaller rate (`accept` in its bpf/qos_tc.c), and lowers a level as far as its minimum."""

IDLE: PerLevel[int] = PerLevel(0, 0, 0)
BOTH_IDLE = PerDirection(tx=IDLE, rx=IDLE)
NO_RESERVE = PerDirection(tx=0, rx=0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Bounds:
    """A level's guarantee and ceiling in bytes per second."""

    low: int = 0
    high: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Row:
    """One direction of the file, in bytes per second."""

    total: int = 0
    levels: PerLevel[Bounds] = field(default=PerLevel(Bounds(), Bounds(), Bounds()))

    @property
    def is_unlimited(self) -> bool:
        """Whether the row lifts all limits."""
        return self == UNLIMITED


Rows = PerDirection[Row]

UNLIMITED = Row(total=100_000 * SMALLEST_RATE)
"""A total of 800 Gbit/s, and ceilings of 0, which terway-qos does not enforce.

It takes a total of 0 for an overload, and counts L0's rate down to where the host has 8 Mbit/s. Under an overload it
lowers a rate only by the excess, once a second. So high ceilings would stay for hours after a real total has returned,
whereas a rate of 0 goes to the guarantee at once (adjust_rate in its bpf/qos_tc.c).
"""
NO_LIMITS: Rows = PerDirection(tx=UNLIMITED, rx=UNLIMITED)


def desired_rows(desired: DesiredState) -> Rows | None:
    """Return the policy's values raised to `SMALLEST_RATE`, or None if levels are off."""
    rows = policy_rows(desired)
    return None if not desired.enabled or rows == NO_LIMITS else rows.map(raised)


def policy_rows(desired: DesiredState) -> Rows:
    """Return the policy's values without any adjustment."""
    return desired.directions.map(_policy_row)


def raised(row: Row) -> Row:
    """Raise each guarantee and ceiling to `SMALLEST_RATE`.

    Any resulting excess over the total is taken from the other guarantees: first from L0's, which is only the
    remainder, then from L2's and L1's.
    """
    if row.is_unlimited:
        return row
    lows = {level: max(row.levels[level].low, SMALLEST_RATE) for level in Level}
    excess = sum(lows.values()) - max(row.total, sum(bounds.low for bounds in row.levels))
    for level in (Level.L0, Level.L2, Level.L1):
        taken = max(0, min(excess, lows[level] - SMALLEST_RATE))
        lows[level] -= taken
        excess -= taken
    levels = (Bounds(low=lows[level], high=max(row.levels[level].high, SMALLEST_RATE)) for level in Level)
    return replace(row, levels=PerLevel(*levels))


def _policy_row(direction: DesiredDirection) -> Row:
    if direction.levels is None or direction.total_bps is None:
        return UNLIMITED
    return Row(total=bytes_per_s(direction.total_bps), levels=direction.levels.map(_bounds))


def _bounds(band: Band) -> Bounds:
    return Bounds(low=bytes_per_s(band.guarantee_bps), high=bytes_per_s(band.ceiling_bps))


def is_valid(row: Row) -> bool:
    """Check a direction as terway-qos 0.3 does (GlobalConfig.Validate)."""
    l1 = row.levels.l1
    l2 = row.levels.l2
    return (
        l1.low <= l1.high <= row.total and l2.low <= l2.high <= row.total and l1.high + l2.high <= row.total
    )


def nearest(row: Row, rates: PerLevel[int] = IDLE, *, reserved: int = 0) -> Row | None:
    """Return the nearest valid row, or None if the guarantees alone exceed the total.

    The excess of the L1 and L2 ceilings over the total is taken from the level with less traffic (`rates`), or from
    L2 on a tie. Unused bandwidth goes first, then used bandwidth down to the guarantees. `reserved` is left to L0.
    """
    l1, l2 = (replace(bounds, high=min(bounds.high, row.total)) for bounds in (row.levels.l1, row.levels.l2))
    used = rates.map(lambda rate: _with_headroom(rate, row.total))
    unused_guarantees = max(0, l1.low - used.l1) + max(0, l2.low - used.l2)
    excess = max(0, l1.high + l2.high - row.total + max(0, reserved - unused_guarantees))
    for floor_1, floor_2 in ((max(l1.low, used.l1), max(l2.low, used.l2)), (l1.low, l2.low)):
        if is_lighter(rates.l1, than=rates.l2, total=row.total):
            l1, excess = _lower(l1, excess, floor_1)
            l2, excess = _lower(l2, excess, floor_2)
        else:
            l2, excess = _lower(l2, excess, floor_2)
            l1, excess = _lower(l1, excess, floor_1)
    lowered = Row(total=row.total, levels=PerLevel(row.levels.l0, l1, l2))
    return lowered if is_valid(lowered) else None


def is_lighter(rate: int, *, than: int, total: int) -> bool:
    """Check whether `rate` is lower than `than` by more than one step."""
    return rate < than - total // STEPS


def _with_headroom(rate: int, total: int) -> int:
    """Add the demand margin to a rate and round it up to a whole step."""
    step = max(1, total // STEPS)
    return -(-(rate + rate // HEADROOM) // step) * step


def _lower(bounds: Bounds, excess: int, floor: int) -> tuple[Bounds, int]:
    """Lower a ceiling by up to `excess` but not below `floor`; return the new bounds and the remaining excess."""
    taken = max(0, min(excess, bounds.high - floor))
    return replace(bounds, high=bounds.high - taken), excess - taken


def with_ceilings(row: Row, ceilings: PerLevel[int] | None) -> Row:
    """Apply the control loop's ceilings, each clamped between the level's guarantee and its configured ceiling."""
    if ceilings is None or row.is_unlimited:
        return row
    l0, l1, l2 = (
        replace(bounds, high=max(bounds.low, min(ceiling, bounds.high)))
        for bounds, ceiling in zip(row.levels, ceilings, strict=True)
    )
    return replace(row, levels=PerLevel(l0, l1, l2))


def could_be_adjusted(written: Row, desired: Row) -> bool:
    """Check whether the ceiling writer could have produced `written` from `desired`.

    The row must be valid, with the same total and guarantees and no higher ceiling.
    """
    if written.is_unlimited or desired.is_unlimited:
        return written == desired
    return (
        written.total == desired.total
        and is_valid(written)
        and all(
            actual.low == expected.low and actual.low <= actual.high <= expected.high
            for actual, expected in zip(written.levels, desired.levels, strict=True)
        )
    )


def lowered_levels(desired: Row, written: Row) -> Sequence[Level]:
    """Return the levels whose written ceiling is below the desired one."""
    return [level for level in Level if written.levels[level].high < desired.levels[level].high]


def nearest_rows(
    rows: Rows, rates: PerDirection[PerLevel[int]] = BOTH_IDLE, reserved: PerDirection[int] = NO_RESERVE
) -> Rows | None:
    """Apply `nearest` to both directions; return None if either fails, which invalidates the whole file."""
    tx = nearest(rows.tx, rates.tx, reserved=reserved.tx)
    rx = nearest(rows.rx, rates.rx, reserved=reserved.rx)
    return PerDirection(tx=tx, rx=rx) if tx is not None and rx is not None else None


def impossible(rows: Rows) -> tuple[Direction, ...]:
    """Return the directions for which no valid row exists."""
    return tuple(direction for direction in Direction if nearest(rows[direction]) is None)
