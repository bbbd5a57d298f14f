"""The shapers that benchmarks compare: netqosd, static HTB and a single FIFO."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field

from netqos.model.desired import Band
from netqos.model.levels import Direction, Level, PerLevel
from netqos.rig.daemon import Daemon, Document, running, workload
from netqos.rig.node import Rig
from testbed.namespaces import static_shapers


@dataclass(frozen=True, slots=True, kw_only=True)
class Case:
    """The measured direction with its total, and the pods with their levels.

    The other direction gets a higher total and default levels, to expose swapped directions.
    """

    total_bps: int
    pods: Mapping[str, Level]
    direction: Direction = Direction.TX
    ceilings_bps: Mapping[Level, int] = field(default_factory=dict)
    limits_bps: Mapping[str, int] = field(default_factory=dict)

    @property
    def bands(self) -> PerLevel[Band]:
        """Guarantees of 1/2, 1/3 and 1/6 of the total, with the configured ceilings."""
        l1 = self.total_bps // 3
        l2 = self.total_bps // 6
        guarantees = PerLevel(self.total_bps - l1 - l2, l1, l2)

        def band(level: Level) -> Band:
            ceiling = self.ceilings_bps.get(level, self.total_bps)
            return Band(guarantee_bps=min(guarantees[level], ceiling), ceiling_bps=ceiling)

        return PerLevel(band(Level.L0), band(Level.L1), band(Level.L2))

    def config(self, rig: Rig, *, backends: Sequence[str] = ("tc",)) -> Document:
        """Build the daemon's configuration."""
        bands = self.bands
        direction = self.direction.value
        levels = {
            level.name.lower(): {
                f"{direction}Min": str(bands[level].guarantee_bps),
                f"{direction}Max": str(bands[level].ceiling_bps),
            }
            for level in (Level.L1, Level.L2)
        }
        totals = {
            direction.value: self.total_bps if direction is self.direction else self.total_bps * 5 // 4
            for direction in Direction
        }
        return {
            "node": {"bandwidth": {name: str(total) for name, total in totals.items()}},
            "policy": {"enable": True, "levels": levels},
            "workloads": [self._workload(rig, name, level) for name, level in self.pods.items()],
            "backends": list(backends),
        }

    def _workload(self, rig: Rig, name: str, level: Level) -> Document:
        limit = self.limits_bps.get(name)
        more = {} if limit is None else {"limits": {self.direction.pod_word: str(limit)}}
        return workload(rig, name, level, **more)


Shaper = Callable[[Rig, Case], AbstractContextManager[None]]


@contextmanager
def netqosd(rig: Rig, case: Case) -> Iterator[None]:
    """Shape with netqosd and its tc backend."""
    with running_daemon(rig, case):
        yield


@contextmanager
def running_daemon(rig: Rig, case: Case, *, backends: Sequence[str] = ("tc",)) -> Iterator[Daemon]:
    """Shape with netqosd, and yield the daemon so that the caller can query or stop it."""
    with running(rig, case.config(rig, backends=backends)) as daemon:
        yield daemon


@contextmanager
def static_tree(rig: Rig, case: Case) -> Iterator[None]:
    """Shape with static HTB and nft rules, without an agent."""
    static_shapers.install_static(
        rig, case.pods, total_bps=case.total_bps, bands=case.bands, direction=case.direction
    )
    yield


@contextmanager
def plain_queue(rig: Rig, case: Case) -> Iterator[None]:
    """Shape with the same total and a single FIFO."""
    static_shapers.install_plain(rig, total_bps=case.total_bps, direction=case.direction)
    yield


SHAPERS: Mapping[str, Shaper] = {"netqosd": netqosd, "static HTB": static_tree, "plain queue": plain_queue}
