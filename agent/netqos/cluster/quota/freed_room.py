"""Let a refused request wait for room that is free in the view, but not yet in the ledger.

Only the leader lowers a ledger, at most once a second. Say that one of three pods of 100M ends in a quota of 300M, and
its successor comes 0.3 s later. The ledger still says 300M, but this replica counts 200M. So the request waits until
the watch delivers a ledger with room, and is then judged again. With a count of 300M, the refusal would be final,
once the watch has had a moment to deliver the end of a pod. The same holds for a domain.

The count decides only whether to wait. Waiting sends no request, and only a reservation admits.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

import structlog

from netqos.cluster.ledgers.ledger import RESERVATION_S, Amounts, add_up, check, parse_amounts
from netqos.cluster.ledgers.writer import Growth, LedgerRef
from netqos.cluster.model.documents import Json, mapping
from netqos.cluster.state.view import View

_POLL_S = 0.05

_COUNT_VALID_S = 0.25
_COUNT_PAUSE_FACTOR = 50
"""The pause after a count, in multiples of its duration. The counts of all ledgers then take 2% of the time."""

_ONE_RECOUNT_S = 1.25
"""The leader's pause between recounts, plus the time for its write to arrive."""

_UNSEEN_S = 3
"""A reservation of this age has outlasted a recount, so its object has not appeared and its room stays taken."""

_log = structlog.get_logger()


@dataclass(frozen=True, slots=True, kw_only=True)
class Shortage:
    """A refusal for lack of room."""

    message: str
    refused_s: float
    lag_s: float
    """How long after the refusal the view may still lack a change that the writer has seen."""
    growths: Sequence[Growth]
    statuses: Sequence[Json]
    """The `watched_statuses` from before the refusal. Any room in them is out of date."""

    def is_over(self) -> bool:
        """Return whether the watch has since delivered ledgers with room for all growths."""
        return not self.lacking_room() and self.has_ledger_changed()

    def lacking_room(self) -> list[Growth]:
        """Return the growths that do not fit into their ledgers as the watch last delivered them."""
        statuses = watched_statuses(self.growths)
        return [
            growth
            for growth, status in zip(self.growths, statuses, strict=True)
            if not _fits(growth, parse_amounts(mapping(status, "total")))
        ]

    def has_ledger_changed(self) -> bool:
        """Return whether the watch has since delivered any change to the growths' ledgers."""
        return watched_statuses(self.growths) != list(self.statuses)


class _Count(NamedTuple):
    used: Amounts | None
    """None if the count failed."""
    counted_s: float
    changes: int
    """The number of changes in the view until then."""


class FreedRoom:
    """Waits for the leader's recounts. All requests to one replica share its counts."""

    def __init__(self, view: View, cluster: str) -> None:
        self._cluster = cluster
        self._counts: dict[LedgerRef, _Count] = {}
        self._pause_until_s = 0.0
        self._changes = 0
        view.pods.subscribe(self._note_change)
        view.autoscalers.subscribe(self._note_change)
        for store in view.workloads.values():
            store.subscribe(self._note_change)

    async def wait(self, shortage: Shortage, end_s: float) -> bool:
        """Return True once a shortage is over, or False if no recount can end it before the monotonic `end_s`."""
        if not all(_fits(growth, Counter()) for growth in shortage.growths):
            return False
        is_room_expected = False
        caught_up_s = shortage.refused_s + shortage.lag_s
        while time.monotonic() < end_s:
            if shortage.is_over():
                return True
            # If all watched ledgers have room, the watch still lacks the one that refused.
            doubtful = shortage.lacking_room() or shortage.growths
            forecasts = [self._will_fit(growth, caught_up_s) for growth in doubtful]
            is_room_expected |= all(forecasts)
            is_idle = (
                time.monotonic() > shortage.refused_s + _ONE_RECOUNT_S and not shortage.has_ledger_changed()
            )
            if False in forecasts or (is_idle and not is_room_expected):
                break
            await asyncio.sleep(_POLL_S)
        return False

    def _note_change(self, _old: object, _new: object) -> None:
        self._changes += 1

    def _will_fit(self, growth: Growth, caught_up_s: float) -> bool | None:
        """Return whether a recount will leave room, or None without a count of the view as of `caught_up_s`."""
        start_s = time.monotonic()
        if start_s < caught_up_s:
            return None
        self._counts = {
            ref: other for ref, other in self._counts.items() if start_s < other.counted_s + _COUNT_VALID_S
        }
        count = self._counts.get(growth.ledger)
        # An earlier request's count may be from before the end of this request's predecessor.
        if count is None or (count.counted_s < caught_up_s and count.changes != self._changes):
            if start_s < self._pause_until_s:
                return None
            used = self._count(growth)
            end_s = time.monotonic()
            count = self._counts[growth.ledger] = _Count(used, counted_s=end_s, changes=self._changes)
            self._pause_until_s = end_s + _COUNT_PAUSE_FACTOR * (end_s - start_s)
        return count.used is not None and _fits(growth, count.used)

    def _count(self, growth: Growth) -> Amounts | None:
        try:
            used = growth.count()
        except Exception:  # noqa: BLE001 an HTTP 500 would admit the refused request under failurePolicy Ignore
            _log.exception("count-failed", ledger=str(growth.ledger))
            return None
        ledger = growth.ledger.watched()
        unseen = add_up(
            reservation.delta
            for reservation in ledger.reserved.values()
            if reservation.cluster == self._cluster
            and reservation.until_s - RESERVATION_S + _UNSEEN_S <= time.time()
        )
        return used + unseen + ledger.elsewhere(self._cluster)


def watched_statuses(growths: Sequence[Growth]) -> list[Json]:
    """Return each growth's ledger as the watch last delivered it, without the cost of parsing its reservations."""
    records = (growth.ledger.store.get(growth.ledger.name) for growth in growths)
    return [record.status if record else {} for record in records]


def _fits(growth: Growth, used: Amounts) -> bool:
    return check(growth.limits, asked=growth.delta, used=used) is None
