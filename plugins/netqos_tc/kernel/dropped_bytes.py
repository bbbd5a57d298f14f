"""Count the bytes that the IFB's tree drops, of which a qdisc counts only the packets. No I/O."""

from __future__ import annotations

from typing import Final

from netqos.linux.traffic_control import tc
from netqos_tc.htb.params import ETHERNET_BYTES
from netqos_tc.htb.queue_lengths import gso_bytes

_IP_TCP_BYTES: Final = 52  # IPv4, and TCP with timestamps


def with_segment_headers(size: int, packets: int, *, mtu: int) -> int:
    """Estimate HTB's count for an nft counter, which has no Ethernet headers, and a GRO packet's others only once."""
    payload = size - _IP_TCP_BYTES * packets
    segments = max(packets, payload // (mtu - _IP_TCP_BYTES))
    return payload + segments * (ETHERNET_BYTES + _IP_TCP_BYTES)


class DroppedBytes:
    """`total` grows by the bytes that were redirected to the IFB, and that its root qdisc neither sent nor holds."""

    def __init__(self, mtu: int, *, splits: bool = False) -> None:
        """`splits` means that a level splits GSO packets. If a leaf accepts part of one, the root counts no drop."""
        self.total = 0
        self._packet_bytes = gso_bytes(mtu)
        self._splits = splits
        self._root: tc.Counters | None = None
        self._missing_bytes = self._other_nic_bytes = self._added_bytes = 0

    def is_outdated(self, root: tc.Counters) -> bool:
        """Check whether packets may have been dropped since the last reading."""
        last = self._root
        may_hide_drops = self._splits and last is not None and (root.backlog_bytes or last.backlog_bytes)
        return last is None or root.drops != last.drops or bool(may_hide_drops)

    def add(self, root: tc.Counters, redirected_bytes: int, *, other_nic_bytes: int) -> None:
        """Add a reading. A packet that arrived between its two parts counts as dropped until the next one."""
        last = self._root
        missing_bytes = redirected_bytes - root.sent_bytes - root.backlog_bytes
        # The drops of a limit on another NIC have crossed no uplink, but the root qdisc counts them too.
        if last is not None and other_nic_bytes == self._other_nic_bytes:
            # These bounds keep a counter that has restarted from looking like traffic.
            packets = max(0, root.drops - last.drops) + 1
            min_bytes = -self._packet_bytes
            if self._splits:
                packets += max(0, root.sent_packets - last.sent_packets) + root.backlog_packets
                min_bytes = min(min_bytes, -self._added_bytes)
            self._added_bytes = min(
                max(missing_bytes - self._missing_bytes, min_bytes), packets * self._packet_bytes
            )
            self.total += self._added_bytes
        self._root = root
        self._missing_bytes = missing_bytes
        self._other_nic_bytes = other_nic_bytes
