"""Record each state that the HTB trees pass through."""

from __future__ import annotations

import socket
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from netqos.linux.netlink import open_socket
from netqos.model.levels import Level
from netqos.model.quantities import bits_per_s
from netqos_tc.kernel.query import Query
from netqos_tc.kernel.tc import htb
from netqos_tc.model import handles
from testbed.setups.live_changes import ALL, DirectionPolicy


@dataclass(frozen=True, slots=True)
class Tree:
    """Rates and ceilings of one tree at one moment, bits per second."""

    total_bps: int
    rates_bps: Mapping[Level, int]
    ceilings_bps: Mapping[Level, int]

    def problems(
        self, before: DirectionPolicy, after: DirectionPolicy, levels: frozenset[Level]
    ) -> list[str]:
        """List the values that lie outside the range between the policies before and after a change."""
        violations = []
        if sum(self.rates_bps.values()) > self.total_bps:
            violations.append("guarantees add up to more than the total")
        if self.total_bps > max(before.total_bps, after.total_bps):
            violations.append("the total is above both")
        for level in levels:
            least = min(policy.expected_bps(ALL)[level] for policy in (before, after))
            most = max(policy.most_bps().get(level, policy.total_bps) for policy in (before, after))
            if self.rates_bps[level] < 0.99 * least:
                violations.append(f"{level.name} is guaranteed less than before and after")
            if self.ceilings_bps[level] > most:
                violations.append(f"{level.name} may use more than before and after")
        return violations


def watch(seconds: float, devices: Sequence[int]) -> list[list[Tree]]:
    """Record each tree's successive states. Runs in a child inside the node."""
    sock = open_socket()
    seen: list[list[Tree]] = [[] for _ in devices]
    end_s = time.monotonic() + seconds
    while time.monotonic() < end_s:
        for place, device in enumerate(devices):
            tree = read(sock, device)
            # Read twice, because a read that overlaps a write can mix two states.
            if tree == read(sock, device) and seen[place][-1:] != [tree]:
                seen[place].append(tree)
        time.sleep(0.001)
    return seen


def read(sock: socket.socket, device: int) -> Tree:
    """Read the total and the levels. The reads are not atomic."""
    minors = (handles.TOTAL, *handles.LEVELS.values())
    total, *levels = (
        htb.read_class(message).spec
        for message in Query(sock, [htb.get_class(device, minor) for minor in minors]).run()
    )
    named = dict(zip(Level, levels, strict=True))
    return Tree(
        bits_per_s(total.ceil),
        {level: bits_per_s(spec.rate) for level, spec in named.items()},
        {level: bits_per_s(spec.ceil) for level, spec in named.items()},
    )
