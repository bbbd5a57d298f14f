"""Build the nft rules that hold egress limits for the sum of several devices.

Each uplink has an HTB tree of its own, and so has a tun device. HTB cannot limit the sum of two trees, so a pod with a
limit of 10M could send 10M through each. On such a node, the pod's chain therefore also polices its packets before
they reach any tree, and sends the excess to the leaf `handles.DROP`, as a packet rate does.

A policer has the rate of its limit, and a bucket of over a second. So it never drops the packets of a TCP sender
that one tree already slows down. It counts IP bytes, which for bulk traffic are up to 5% fewer than HTB's.

A packet passes the policer of its rule's maximum, then that of its pod's limit, and then that of its shared limit. In
this order, a flood that the narrower limit drops cannot use up the wider one. Several nft rules and chains need the
same policer, so each policer is an element of the set `SET`.
"""

from __future__ import annotations

import zlib
from typing import Final, NamedTuple

from netqos.model.levels import Direction
from netqos.model.quantities import bytes_per_s
from netqos_tc.classifier import packet_rates
from netqos_tc.classifier.matches import Line

SET: Final = "sums"
SET_DECLARATION: Final = "typeof meta length; flags dynamic, timeout; timeout 10s; size 65536;"

_GSO_PACKETS_BYTES: Final = 128 * 1024
"""Added to each bucket, which under a low limit would be too small for a whole GSO packet."""

_MAX_BURST_BYTES: Final = 2**32 - 1
_MAX_RATE_BPS: Final = 100 * 10**9
"""nftables' limit overflows at 147 Gbit/s, less its burst. A higher limit is left to the trees."""


class Limit(NamedTuple):
    """A limit in bits per second with its burst allowance. `minor` is that of the class that has the limit."""

    minor: int
    rate_bps: int
    burst_bytes: int = 0


class Policers(NamedTuple):
    """A workload's own and shared limit in that order, and the match for its packets that leave the node."""

    limits: tuple[Limit, ...]
    leaving: Line

    def lines(self, match: Line, rule_maximum: Limit | None = None) -> list[Line]:
        """Return the nft rules that police the packets of `match`."""
        selection = Line(f"{self.leaving.text} {match.text}".rstrip(), (*self.leaving.sets, *match.sets))
        limits = self.limits if rule_maximum is None else (rule_maximum, *self.limits)
        return [
            selection.with_statements(_statements(limit))
            for limit in limits
            if limit.rate_bps <= _MAX_RATE_BPS
        ]


def _statements(limit: Limit) -> str:
    """An element keeps the rate with which it was created, so its key depends on the rate too."""
    burst_bytes = min(limit.burst_bytes + _GSO_PACKETS_BYTES, _MAX_BURST_BYTES)
    policer = f"limit rate over {bytes_per_s(limit.rate_bps)} bytes/second burst {burst_bytes} bytes"
    key = limit.minor << 16 | zlib.crc32(policer.encode()) & 0xFFFF
    constant = f"meta length & 0 | {key}"  # nft refuses a plain number as the key
    return f"update @{SET} {{ {constant} {policer} }} {packet_rates.to_drop_leaf(Direction.TX)}"
