"""Read the counters of the pods' limits for NICs that are no uplinks (`netqos_tc.plan.other_nics`)."""

from __future__ import annotations

import socket
from collections.abc import Callable
from typing import Final

from netqos_tc.kernel.query import Query
from netqos_tc.kernel.tc import htb
from netqos_tc.model.handles import IFB_INDEX, OTHER_NICS

_LEAVES_PER_QUERY: Final = 32
"""The replies to one query must fit into a receive buffer of the default size."""


class OtherNicQueues:
    """`backlog_bytes` is what waited in the leaves at the last `read_backlog`."""

    def __init__(self, sock: socket.socket, leaves: Callable[[], tuple[int, ...]]) -> None:
        """`leaves` returns the leaves' minors, which change while the loop runs."""
        self.backlog_bytes = 0
        self._socket = sock
        self._leaves = leaves
        self._root = Query(sock, [htb.get_root(IFB_INDEX)])
        self._parent = self._query((OTHER_NICS,))
        self._encoded_leaves: tuple[int, ...] = ()
        self._leaf_queries: list[Query] = []
        self._last_sent_bytes = 0

    def sent_bytes(self) -> int:
        """Read the bytes that all leaves have sent."""
        return sum(map(htb.read_sent_bytes, self._parent.run()))

    def read_backlog(self) -> None:
        """Update `backlog_bytes`. An inner class reports no backlog, so this reads each leaf while any is active."""
        leaves = self._leaves()
        if not leaves or not htb.read_counters(*self._root.run()).backlog_bytes:
            self.backlog_bytes = 0
            return
        sent_bytes = self.sent_bytes()
        if self.backlog_bytes or sent_bytes != self._last_sent_bytes:
            replies = (reply for query in self._queries_for(leaves) for reply in query.run())
            self.backlog_bytes = sum(htb.read_counters(reply).backlog_bytes for reply in replies)
        self._last_sent_bytes = sent_bytes

    def _queries_for(self, leaves: tuple[int, ...]) -> list[Query]:
        if leaves != self._encoded_leaves:
            starts = range(0, len(leaves), _LEAVES_PER_QUERY)
            self._leaf_queries = [self._query(leaves[start : start + _LEAVES_PER_QUERY]) for start in starts]
            self._encoded_leaves = leaves
        return self._leaf_queries

    def _query(self, minors: tuple[int, ...]) -> Query:
        return Query(self._socket, [htb.get_class(IFB_INDEX, minor) for minor in minors], optional=True)
