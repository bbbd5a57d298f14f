"""live-changes: change totals, guarantees, ceilings and thresholds while all levels flood both directions.

Floods always exceed the capacity, so the allocation alone determines each level's rate; TCP would vary by 25% in a 50
ms window without any change. Time counts from the replacement of the configuration file, so it includes watching,
composing and planning. Rates come from class counters, which a busy receiver cannot delay.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from bench.harness.figures import Figure, at_least, at_most
from bench.harness.options import Options, say
from netqos.linux.netlink import open_socket
from netqos.model.levels import Direction, Level
from netqos.rig.analysis import Series, settled_after_s
from netqos.rig.daemon import Daemon
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic
from netqos_tc.kernel.query import Query
from netqos_tc.kernel.tc import htb
from netqos_tc.model import handles
from testbed.setups.live_changes import CHANGES, PODS, START, Setting, shaped
from testbed.waiting import eventually, wait_until

WINDOW_S = 0.05
_STEP_S = 0.01
_AFTER_S = 0.8
_BEFORE_S = 0.6
_READ_S = 0.005
_MAX_READING_S = 0.001


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """The outcome of one change in one direction.

    `settled_s` is the time until all levels stay within 10% of their expected rates, and `reached_s` the time until
    they first are; None means never. `gap` is a level's lowest window divided by the lower of its old and new rates.
    `over` is the highest window of a level or the total divided by the higher of its old and new ceilings. `calm`
    holds `gap` and `over` before the change, as a baseline.
    """

    name: str
    direction: Direction
    settled_s: float | None
    reached_s: float | None
    gap: float
    over: float
    calm: tuple[float, float]


def measure(rig: Rig, daemon: Daemon, name: str, *, width_s: float = WINDOW_S) -> list[Change]:
    """Make a change and revert it, measuring class rates in windows of `width_s`."""
    levels, setting = CHANGES[name]
    pods = [pod for pod, level in PODS.items() if level in levels]
    with Traffic(rig) as traffic:
        for direction in Direction:
            for pod in pods:
                flood = Datagrams(rate_bps=START.promise(direction).total_bps, segments=1)
                traffic.udp(pod, flood, towards_pod=direction is Direction.RX).start()
        time.sleep(_BEFORE_S)
        counting = rig.node.fork(count, rig.uplink, _BEFORE_S + 2 * (_AFTER_S + _BEFORE_S))
        time.sleep(_BEFORE_S)
        times_s = []
        for after in (setting, START):
            times_s.append(time.monotonic())
            daemon.configure(after.document(rig))
            time.sleep(_AFTER_S + _BEFORE_S)
        series = counting.result()
    steps = ((name, START, setting), (f"{name}, back", setting, START))
    return [
        _judge(ChangeReadings(series, at_s, direction, levels, width_s), label, before, after)
        for at_s, (label, before, after) in zip(times_s, steps, strict=True)
        for direction in Direction
    ]


def count(uplink: str, seconds: float) -> Series:
    """Sample the level classes' byte counters in both directions. Runs in a child on the node."""
    sock = open_socket()
    devices = {Direction.TX: socket.if_nametoindex(uplink), Direction.RX: handles.IFB_INDEX}
    requests = {
        f"{direction.value} {level.name}": htb.get_class(device, handles.LEVELS[level])
        for direction, device in devices.items()
        for level in Level
    }
    at_s: list[float] = []
    counts: dict[str, list[float]] = {name: [] for name in requests}
    end_s = time.monotonic() + seconds
    query = Query(sock, list(requests.values()))
    while time.monotonic() < end_s:
        began_s = time.monotonic()
        bytes_by_name = {
            name: htb.read_counters(reply).sent_bytes
            for name, reply in zip(requests, query.run(), strict=True)
        }
        took_s = time.monotonic() - began_s
        if took_s < _MAX_READING_S:  # a slower reading has no precise timestamp
            at_s.append(began_s + took_s / 2)
            for name, sent_bytes in bytes_by_name.items():
                counts[name].append(sent_bytes)
        time.sleep(_READ_S)
    return Series(at_s=tuple(at_s), counts={name: tuple(column) for name, column in counts.items()})


@dataclass(frozen=True, slots=True)
class ChangeReadings:
    """The readings of one direction around one change."""

    series: Series
    changed_s: float
    direction: Direction
    levels: frozenset[Level]
    width_s: float

    def name(self, level: Level) -> str:
        """Return a level's source name."""
        return f"{self.direction.value} {level.name}"

    def extremes(
        self, start_s: float, end_s: float, least: Mapping[Level, float], most: Mapping[Level | None, float]
    ) -> tuple[float, float]:
        """Return the lowest window relative to `least` and the highest relative to `most` (key None: the sum)."""
        near = self.series.between(start_s, end_s)
        summed = near.summed("all", [*map(self.name, self.levels)]).windows("all", width_s=self.width_s)
        rates = {level: near.windows(self.name(level), width_s=self.width_s) for level in self.levels}
        low = min(min(rates[level]) / least[level] for level in self.levels)
        return low, max(max(summed if level is None else rates[level]) / bps for level, bps in most.items())

    def settled_s(self, expected_bps: Mapping[Level, float]) -> float | None:
        """Return the seconds from the change until all levels stay within 10%."""
        return settled_after_s(
            self.series,
            {self.name(level): bps for level, bps in expected_bps.items()},
            start_s=self.changed_s,
            end_s=self.changed_s + _AFTER_S,
            step_s=_STEP_S,
        )

    def reached_s(self, expected_bps: Mapping[Level, float]) -> float | None:
        """Return the seconds from the change to the first 100 ms bin with all levels within 10%."""
        end_s = self.changed_s + _AFTER_S
        bins = {
            level: self.series.bins(self.name(level), self.changed_s, end_s, width_s=0.1, step_s=_STEP_S)
            for level in expected_bps
        }
        for place, rates in enumerate(zip(*bins.values(), strict=True)):
            pairs = zip(rates, expected_bps.values(), strict=True)
            if all(abs(rate - bps) <= bps / 10 for rate, bps in pairs):
                return place * _STEP_S
        return None


def _judge(watched: ChangeReadings, name: str, before: Setting, after: Setting) -> Change:
    old = before.promise(watched.direction)
    new = after.promise(watched.direction)
    old_bps = old.expected_bps(watched.levels)
    new_bps = new.expected_bps(watched.levels)
    least = {level: min(old_bps[level], new_bps[level]) for level in watched.levels}
    old_max = old.most_bps()
    new_max = new.most_bps()
    changed_s = watched.changed_s
    gap, over = watched.extremes(
        changed_s - _BEFORE_S / 2,
        changed_s + _AFTER_S,
        least,
        {level: max(old_max[level], new_max[level]) for level in old_max},
    )
    return Change(
        name=name,
        direction=watched.direction,
        settled_s=watched.settled_s(new_bps),
        reached_s=watched.reached_s(new_bps),
        gap=gap,
        over=over,
        calm=watched.extremes(changed_s - _BEFORE_S, changed_s, old_bps, old_max),
    )


def live_changes(options: Options) -> list[Figure]:
    """Measure every change and its reversal in both directions, in 50 ms windows."""
    runs: list[list[Change]] = []
    applied_ms = []
    for run in range(options.runs):
        with Rig(pods=tuple(PODS)) as rig, shaped(rig) as daemon:
            time.sleep(1)
            changes = []
            for name in CHANGES:
                say(f"live-changes: {name}, run {run + 1}")
                changes += measure(rig, daemon, name)
            applied_ms.append(_ms(_threshold_applied_s(rig, daemon)))
        runs.append(changes)
    applied = Figure(
        bench="live-changes",
        what="a threshold lowered under the load: contention begins",
        unit="ms",
        runs=tuple(applied_ms),
        target=at_most(250),
    )
    return [*(figure for same in zip(*runs, strict=True) for figure in _figures(same)), applied]


def _threshold_applied_s(rig: Rig, daemon: Daemon) -> float | None:
    """Time a threshold change until status shows it (None: never). Under floods it affects no rate."""

    def is_contended() -> bool:
        return bool(daemon.client.get("/v1/status")["directions"]["tx"]["contention"])

    low = replace(START, loop={"enter": "20%", "enterBacklogged": "15%", "leave": "10%"})
    with Traffic(rig) as traffic:
        traffic.udp("web", Datagrams(rate_bps=START.tx.total_bps // 3, segments=1)).start()
        wait_until(lambda: not is_contended())
        changed_s = time.monotonic()
        daemon.configure(low.document(rig))
        return time.monotonic() - changed_s if eventually(is_contended, 10) else None


def _figures(same: tuple[Change, ...]) -> Iterator[Figure]:
    what = f"{same[0].name}, {same[0].direction.pod_word}"
    yield Figure(
        bench="live-changes",
        what=f"{what}: settled",
        unit="ms",
        runs=tuple(_ms(change.settled_s) for change in same),
        target=at_most(250),
        baseline=tuple(_ms(change.reached_s) for change in same),
        baseline_name="first in range",
    )
    yield Figure(
        bench="live-changes",
        what=f"{what}: highest 50 ms against its ceiling",
        unit="%",
        runs=tuple(100 * change.over for change in same),
        target=at_most(102),
        baseline=tuple(100 * change.calm[1] for change in same),
        baseline_name="before the change",
    )
    yield Figure(
        bench="live-changes",
        what=f"{what}: lowest 50 ms against the lower of before and after",
        unit="%",
        runs=tuple(100 * change.gap for change in same),
        target=at_least(80),
        baseline=tuple(100 * change.calm[0] for change in same),
        baseline_name="before the change",
    )


def _ms(seconds: float | None) -> float:
    return float("inf") if seconds is None else 1000 * seconds
