"""Track which addresses have passed the uplinks' edge, the only evidence that a pod is on ipvlan or macvlan."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

from netqos.model.levels import Direction
from netqos_tc.kernel.nftables.edge_reader import EdgeReader
from netqos_tc.plan.edge import Edge

POLL_S: Final = 1.0


class EdgeMatches:
    """Remembers the elements that have matched, because an element's counter restarts when its pod changes class."""

    def __init__(self, reader: EdgeReader, monotonic: Callable[[], float]) -> None:
        """Start without a reading."""
        self._reader = reader
        self._monotonic = monotonic
        self._known = frozenset[tuple[Direction, str]]()
        self._read_at_s = -math.inf

    async def update(self, planned: Edge, *, has_table: bool) -> frozenset[tuple[Direction, str]]:
        """Return the matched elements, and forget the addresses that the last plan no longer has."""
        self._known = frozenset(
            edge_match for edge_match in self._known if edge_match[1] in planned.addresses
        )
        # Without a plan, any element may be awaited.
        if has_table and (planned.awaited or planned.spec is None):
            self._known |= await self._reader.matches()
        return self._known

    async def has_changed(self, planned: Edge) -> bool:
        """Poll the counters if that is due, and return whether an awaited element has matched."""
        if not planned.awaited or self._monotonic() - self._read_at_s < POLL_S:
            return False
        self._read_at_s = self._monotonic()
        return not planned.awaited.isdisjoint(await self._reader.matches())
