"""Build the nft rules that hold egress limits for the sum of several devices.

Each uplink has an HTB tree of its own, and so has a tun device. HTB cannot limit the sum of two trees, so a pod with a
limit of 10M could send 10M through each. On such a node, the pod's chain therefore also polices its packets before
they reach any tree, and sends the excess to the leaf `handles.DROP`, as a packet rate does.

A policer has the rate of its limit, and a bucket of over a second. It counts IP bytes, which for bulk traffic are up
to 5% fewer than HTB's. A packet passes the policer of its rule's maximum, then that of its pod's limit, and then that
of its shared limit. In this order, a flood that the narrower limit drops cannot use up the wider one.

A tree shares a limit fairly, but a policer gives nearly all of it to a flood. So the policers drop packets only while
their *sender* uses several devices. The sender is a pod, or all pods below one shared limit. For example:

1. The sender uploads through eth0. It has no *main device* yet, so eth0 becomes that for a second, again and again.
2. It also sends DNS queries through eth1. Such a *trickle* changes nothing.
3. It begins an upload through eth1. Each packet that leaves by another than the main device, and is no trickle, marks
   the sender as *spread* for 3 s. The policers now drop the excess.

Several nft rules and chains need the same state, so it is kept in the elements of sets. An element's key is a number
that is derived from its purpose, and an element with a timeout serves as a flag.
"""

from __future__ import annotations

import zlib
from typing import Final, NamedTuple

from netqos.model.levels import Direction
from netqos.model.quantities import bytes_per_s
from netqos_tc.classifier import packet_rates
from netqos_tc.classifier.matches import Line

_POLICERS: Final = "sums"
_EXITS: Final = "exits"
SETS: Final = {
    _POLICERS: "typeof meta length; flags dynamic, timeout; timeout 10s; size 65536;",
    _EXITS: "typeof meta oif; flags dynamic, timeout; timeout 10s; size 65536;",
}
"""The declarations of the policers' set, and of the set that tracks by which devices each sender's packets leave."""

_GSO_PACKETS_BYTES: Final = 128 * 1024
"""Added to each bucket, which under a low limit would be too small for a whole GSO packet."""

_MAX_BURST_BYTES: Final = 2**32 - 1
_MAX_RATE_BPS: Final = 100 * 10**9
"""nftables' limit overflows at 147 Gbit/s, less its burst. A higher limit is left to the trees."""

_TRICKLE_PERCENT: Final = 2
"""A device's traffic is a trickle while it stays below this part of the lowest limit."""

_EXIT_KEYS: Final = 0x20000000
"""The keys of `_EXITS` lie between this number and its double. No device has such an ifindex, so nft lists no name."""


class Limit(NamedTuple):
    """A limit in bits per second with its burst allowance. `minor` is that of the class that has the limit."""

    minor: int
    rate_bps: int
    burst_bytes: int = 0


class Policers(NamedTuple):
    """What the policers of one workload depend on.

    - `limits`: its own and its shared limit, in that order.
    - `leaving`: the match for its packets that leave the node.
    - `sender`: the minor of its shared limit's class, or else of its leaf.
    - `lowest_bps`: the lowest of `limits` and of its rules' maximums.
    """

    limits: tuple[Limit, ...]
    leaving: Line
    sender: int
    lowest_bps: int

    def watching_lines(self) -> list[Line]:
        """Return the nft rules that mark the sender as spread. They stand once in a chain, before all `lines`."""
        trickle_bps = min(self.lowest_bps, _MAX_RATE_BPS) * _TRICKLE_PERCENT // 100
        meter = f"limit rate over {max(bytes_per_s(trickle_bps), 1)} bytes/second burst 1 bytes"
        is_no_trickle = f"update @{_EXITS} {{ {self._device_key(meter)} {meter} }}"
        main_device = self._device_key("main device")
        has_main_device = self._flag("has a main device")
        # The main device outlasts the flag, so that it is chosen again before it could pass for another device.
        choose_main_device = (
            f"{has_main_device} != @{_EXITS} {is_no_trickle} "
            f"update @{_EXITS} {{ {main_device} timeout 1100ms }} "
            f"update @{_EXITS} {{ {has_main_device} timeout 1s }}"
        )
        mark_as_spread = (
            f"{main_device} != @{_EXITS} {has_main_device} == @{_EXITS} {is_no_trickle} "
            f"update @{_EXITS} {{ {self._flag('spread')} timeout 3s }}"
        )
        return [self.leaving.with_statements(rule) for rule in (choose_main_device, mark_as_spread)]

    def lines(self, match: Line, rule_maximum: Limit | None = None) -> list[Line]:
        """Return the nft rules that police the packets of `match`."""
        selection = Line(f"{self.leaving.text} {match.text}".rstrip(), (*self.leaving.sets, *match.sets))
        limits = self.limits if rule_maximum is None else (rule_maximum, *self.limits)
        drop_if_spread = f"{self._flag('spread')} == @{_EXITS} {packet_rates.to_drop_leaf(Direction.TX)}"
        return [
            selection.with_statements(f"{_is_excess(limit)} {drop_if_spread}")
            for limit in limits
            if limit.rate_bps <= _MAX_RATE_BPS
        ]

    def _flag(self, purpose: str) -> str:
        """Return a key that is the same for all of the sender's packets."""
        return f"meta oif & 0 | {self._number(purpose)}"  # nft refuses a plain number as the key

    def _device_key(self, purpose: str) -> str:
        """Return a key that is the same for the sender's packets that leave by one device."""
        return f"meta oif ^ {self._number(purpose)}"

    def _number(self, purpose: str) -> int:
        return _EXIT_KEYS + zlib.crc32(f"{self.sender} {purpose}".encode()) % _EXIT_KEYS


def _is_excess(limit: Limit) -> str:
    """An element keeps the rate with which it was created, so its key depends on the rate too."""
    burst_bytes = min(limit.burst_bytes + _GSO_PACKETS_BYTES, _MAX_BURST_BYTES)
    policer = f"limit rate over {bytes_per_s(limit.rate_bps)} bytes/second burst {burst_bytes} bytes"
    key = limit.minor << 16 | zlib.crc32(policer.encode()) & 0xFFFF
    return f"update @{_POLICERS} {{ meta length & 0 | {key} {policer} }}"
