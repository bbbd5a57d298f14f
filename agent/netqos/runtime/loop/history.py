"""Tick statistics and recent decisions of the control loop, in buffers of fixed size."""

from __future__ import annotations

from array import array
from collections import deque
from collections.abc import Iterable
from typing import TypeVar

from netqos.engine.control.reasons import DecisionContext, ExplainedDecision, derive_reasons
from netqos.model.traffic import Decision, Unit
from netqos.status.view import TickStats

T = TypeVar("T")

MAX_TICKS = 4096
MAX_DECISIONS = 2000
"""Per unit, at 1.4 KiB each: 40 s if every tick changes a ceiling, half an hour if none does."""

MAX_UNITS = 16
"""Bounds memory when devices come and go. The unit with the oldest latest decision is evicted."""

UNCHANGED_INTERVAL_S = 1.0


class TickStatistics:
    """Lateness and duration of the last `MAX_TICKS` ticks."""

    def __init__(self) -> None:
        """Start empty."""
        self._late = array("d", bytes(8 * MAX_TICKS))
        self._took = array("d", bytes(8 * MAX_TICKS))
        self.ticks = 0
        """The number of ticks since the start."""

    def add(self, *, late_s: float, took_s: float) -> None:
        """Record one tick, overwriting the oldest."""
        index = self.ticks % MAX_TICKS
        self._late[index] = late_s
        self._took[index] = took_s
        self.ticks += 1

    def figures(self) -> TickStats:
        """Compute the percentiles over the recorded ticks."""
        filled = min(self.ticks, MAX_TICKS)
        late = sorted(self._late[:filled])
        took = sorted(self._took[:filled])
        return TickStats(
            late_p99_s=_percentile(late, 0.99),
            late_max_s=late[-1] if late else 0.0,
            took_p99_s=_percentile(took, 0.99),
        )


def _percentile(ordered: list[float], share: float) -> float:
    """Return the nearest-rank percentile of sorted values, or 0 if there are none."""
    return ordered[min(len(ordered) - 1, int(share * len(ordered)))] if ordered else 0.0


class DecisionHistory:
    """The decisions that changed a ceiling or the contention state, and one per second in between.

    Reasons are derived when a decision is stored, so that the history does not hold on to the unit's state.
    """

    def __init__(self) -> None:
        """Start empty."""
        self._entries: dict[Unit, deque[ExplainedDecision]] = {}
        self._contention_s: dict[Unit, float] = {}

    def add(self, decided: tuple[DecisionContext, ...]) -> None:
        """Record a tick's decisions. Entries of units that are no longer controlled are kept."""
        for context in decided:
            decision = context.decision
            if decision.contention:
                spent_s = self._contention_s.get(decision.unit, 0.0)
                self._contention_s[decision.unit] = spent_s + decision.elapsed_s
            stored = self._entries.get(decision.unit)
            if stored is None or _is_worth_storing(decision, stored[-1].decision):
                self._store(context)

    def decisions(self) -> tuple[ExplainedDecision, ...]:
        """Return the stored decisions, oldest first."""
        stored = [entry for entries in _snapshot(self._entries.values()) for entry in _snapshot(entries)]
        return tuple(sorted(stored, key=lambda entry: entry.decision.at_s))

    def contention_s(self) -> dict[Unit, float]:
        """Return the cumulative seconds in contention of each unit."""
        return self._contention_s.copy()

    def _store(self, context: DecisionContext) -> None:
        unit = context.decision.unit
        if unit not in self._entries:
            while len(self._entries) >= MAX_UNITS:
                del self._entries[min(self._entries, key=lambda key: self._entries[key][-1].decision.at_s)]
            self._entries[unit] = deque(maxlen=MAX_DECISIONS)
        self._entries[unit].append(ExplainedDecision(context.decision, derive_reasons(context)))


def _snapshot(changing: Iterable[T]) -> tuple[T, ...]:
    """Copy a collection that the loop's thread may be changing."""
    while True:
        try:
            return tuple(changing)
        except RuntimeError:  # The collection changed during the copy.
            continue


def _is_worth_storing(decision: Decision, last: Decision) -> bool:
    return (
        decision.changed
        or decision.contention is not last.contention
        or decision.at_s - last.at_s >= UNCHANGED_INTERVAL_S
    )
