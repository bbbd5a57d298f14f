"""Let a refused request wait for room that is free in the view, but not yet in the ledger.

Only the leader lowers a ledger, at most once a second. Say that one of three pods of 100M ends in a quota of 300M, and
its successor comes 0.3 s later. The ledger still says 300M, but this replica counts 200M. So the request waits until
the watch delivers a ledger with room, and is then judged anew. With a count of 300M, the refusal would be final.

The count decides only whether to wait. Waiting sends no request, and only a reservation admits.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from netqos.cluster.ledgers.ledger import Amounts, check, parse_amounts
from netqos.cluster.ledgers.writer import Growth, LedgerRef
from netqos.cluster.model.documents import Json, mapping

_POLL_S = 0.05

_COUNT_VALID_S = 0.25
_COUNT_PAUSE_FACTOR = 50
"""The pause after a count, in multiples of its duration. Refusals then spend at most 2% of the time on a ledger."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Shortage:
    """A refusal for lack of room."""

    message: str
    growths: Sequence[Growth]
    statuses: Sequence[Json]
    """The `watched_statuses` from before the refusal. Any room in them is out of date."""

    def is_over(self) -> bool:
        """Return whether the watch has since delivered ledgers with room for all growths."""
        statuses = watched_statuses(self.growths)
        totals = (parse_amounts(mapping(status, "total")) for status in statuses)
        return all(map(_fits, self.growths, totals)) and statuses != self.statuses


class _Count(NamedTuple):
    used: Amounts
    valid_until_s: float
    pause_until_s: float


class FreedRoom:
    """Waits for the leader's recounts. All requests to one replica share its counts."""

    def __init__(self, cluster: str) -> None:
        self._cluster = cluster
        self._counts: dict[LedgerRef, _Count] = {}

    async def wait(self, shortage: Shortage, end_s: float) -> bool:
        """Return True once a shortage is over, or False if no recount can end it before the monotonic `end_s`."""
        while time.monotonic() < end_s:
            if shortage.is_over():
                return True
            if not all(map(self._may_fit, shortage.growths)):
                break
            await asyncio.sleep(_POLL_S)
        return False

    def _may_fit(self, growth: Growth) -> bool:
        """Return whether a recount may leave room. Without a recent count, assume so."""
        now_s = time.monotonic()
        count = self._counts.get(growth.ledger)
        if count is None or count.pause_until_s <= now_s:
            self._counts = {ref: other for ref, other in self._counts.items() if other.pause_until_s > now_s}
            count = self._counts[growth.ledger] = self._count(growth)
        return count.valid_until_s < now_s or _fits(growth, count.used)

    def _count(self, growth: Growth) -> _Count:
        start_s = time.monotonic()
        # This cluster's reservations are left out, because the recount may drop any of them.
        used = growth.count() + growth.ledger.watched().elsewhere(self._cluster)
        end_s = time.monotonic()
        pause_s = max(_COUNT_VALID_S, _COUNT_PAUSE_FACTOR * (end_s - start_s))
        return _Count(used, valid_until_s=end_s + _COUNT_VALID_S, pause_until_s=end_s + pause_s)


def watched_statuses(growths: Sequence[Growth]) -> list[Json]:
    """Return each growth's ledger as the watch last delivered it, without the cost of parsing its reservations."""
    records = (growth.ledger.store.get(growth.ledger.name) for growth in growths)
    return [record.status if record else {} for record in records]


def _fits(growth: Growth, used: Amounts) -> bool:
    return check(growth.limits, asked=growth.delta, used=used) is None
