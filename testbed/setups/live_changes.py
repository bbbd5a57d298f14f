"""A node whose three levels are busy, and the changes of its policy."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field

from netqos.model.levels import Direction, Level
from netqos.rig.daemon import Daemon, Document, workload
from netqos.rig.node import Rig
from netqos.testing.states import M

PODS = {"web": Level.L0, "api": Level.L1, "batch": Level.L2}


@dataclass(frozen=True, slots=True, kw_only=True)
class DirectionPolicy:
    """The policy of one direction: total, and guarantees and ceilings of L1 and L2 in percent of it."""

    total_bps: int
    guarantees: tuple[int, int] = (30, 20)
    ceilings: tuple[int, int] = (100, 100)

    def expected_bps(self, levels: frozenset[Level]) -> Mapping[Level, float]:
        """Return flooding levels' rates: their guarantees if L0 sends, otherwise L1 first up to its ceiling."""
        m1, m2 = map(self.percent, self.guarantees)
        most_1, most_2 = map(self.percent, self.ceilings)
        if Level.L0 in levels:
            return {Level.L0: self.total_bps - m1 - m2, Level.L1: m1, Level.L2: m2}
        l1 = min(most_1, self.total_bps - m2)
        return {Level.L1: l1, Level.L2: min(most_2, self.total_bps - l1)}

    def most_bps(self) -> Mapping[Level | None, float]:
        """Return the ceilings of L1 and L2, and the total under the key None."""
        return {
            Level.L1: self.percent(self.ceilings[0]),
            Level.L2: self.percent(self.ceilings[1]),
            None: self.total_bps,
        }

    def percent(self, share: int) -> float:
        """Convert a percentage of the total to bits per second."""
        return self.total_bps * share / 100

    def levels(self, prefix: str) -> Mapping[str, Document]:
        """Return one direction's keys under `policy.levels`."""
        pairs = zip(("l1", "l2"), self.guarantees, self.ceilings, strict=True)
        return {name: {f"{prefix}Min": f"{low}%", f"{prefix}Max": f"{high}%"} for name, low, high in pairs}


@dataclass(frozen=True, slots=True, kw_only=True)
class Setting:
    """The policies of both directions and the loop's settings."""

    tx: DirectionPolicy
    rx: DirectionPolicy
    loop: Mapping[str, object] = field(default_factory=dict)

    def promise(self, direction: Direction) -> DirectionPolicy:
        """Return one direction's policy."""
        return self.tx if direction is Direction.TX else self.rx

    def document(self, rig: Rig) -> Document:
        """Build the daemon's configuration."""
        tx = self.tx.levels("tx")
        rx = self.rx.levels("rx")
        return {
            "node": {"bandwidth": {"tx": str(self.tx.total_bps), "rx": str(self.rx.total_bps)}},
            "policy": {"enable": True, "levels": {name: {**tx[name], **rx[name]} for name in tx}},
            "workloads": [workload(rig, name, level) for name, level in PODS.items()],
            "loop": dict(self.loop),
        }


START = Setting(tx=DirectionPolicy(total_bps=120 * M), rx=DirectionPolicy(total_bps=90 * M))
ALL = frozenset(Level)
BELOW_L0 = frozenset({Level.L1, Level.L2})
CHANGES: Mapping[str, tuple[frozenset[Level], Setting]] = {
    "total": (ALL, Setting(tx=DirectionPolicy(total_bps=80 * M), rx=DirectionPolicy(total_bps=60 * M))),
    "guarantees": (
        ALL,
        Setting(
            tx=DirectionPolicy(total_bps=120 * M, guarantees=(20, 45)),
            rx=DirectionPolicy(total_bps=90 * M, guarantees=(15, 50)),
        ),
    ),
    "thresholds": (
        ALL,
        Setting(
            tx=START.tx,
            rx=START.rx,
            loop={"enter": "80%", "enterBacklogged": "75%", "leave": "60%", "interval": "100ms"},
        ),
    ),
    "ceiling of L1": (
        BELOW_L0,
        Setting(
            tx=DirectionPolicy(total_bps=120 * M, ceilings=(35, 100)),
            rx=DirectionPolicy(total_bps=90 * M, ceilings=(40, 100)),
        ),
    ),
}
"""Each change by name: the levels that send, and the new setting."""


@contextmanager
def shaped(rig: Rig) -> Iterator[Daemon]:
    """Run the daemon with the initial setting."""
    daemon = Daemon(rig, START.document(rig))
    daemon.start()
    try:
        yield daemon
    finally:
        daemon.kill()
