"""Adjust the ceilings in `global_bps_config` to the traffic, from a thread that writes at most once a second.

The control loop only hands over its latest ceilings and takes the latest counters, so it never blocks. The thread
reads the counters, lowers the ceilings until terway-qos accepts them, and writes the file if they changed. When the
backend itself changes the file it closes the writer, and `sample` and `adjust` then raise `Retryable`.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection
from dataclasses import dataclass

from netqos.errors import NetqosError, Retryable
from netqos.model.ids import IfName
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.model.quantities import bits_per_s, bytes_per_s
from netqos.model.traffic import Unit, UnitSample, Written
from netqos_terway import trial
from netqos_terway.encode import global_text
from netqos_terway.meter import Counts
from netqos_terway.rates import BOTH_IDLE, IDLE, Row, Rows, nearest_rows, with_ceilings
from netqos_terway.saved_policy import SavedPolicy

READ_EVERY_S = 1.0
WRITE_GAP_S = 1.0

SPLIT = "terway-qos needs the total split between L1 and L2, which follows their traffic"
TRIAL = "L0's guarantee is reserved for a few seconds, to find out whether L0 needs it"
PENDING = "global_bps_config has not been updated yet"


@dataclass(frozen=True, slots=True, kw_only=True)
class WriterIo:
    """The writer's I/O. `write` returns False if another writer changed the file; `count` is None without nftables."""

    write: Callable[[CeilingWriter, bytes], bool]
    count: Callable[[], Counts] | None
    lost: Callable[[], None]
    log: Callable[..., None]
    monotonic: Callable[[], float]


class CeilingWriter:
    """The backend's fast path and its thread."""

    def __init__(self, policy: SavedPolicy, applied: Rows, io: WriterIo) -> None:
        """Set up with the rates that the file currently has (`applied`). The thread runs after `start`."""
        self._policy = policy
        self._io = io
        self._applied = applied
        self._ceilings: dict[tuple[Direction, str], PerLevel[int]] = {}
        self._counts: tuple[float, Counts] | None = None
        self._rates: PerDirection[PerLevel[int]] = BOTH_IDLE
        self._trials = dict.fromkeys(Direction, trial.Trial())
        self._samples: tuple[UnitSample, ...] = ()
        self._read_at_s = self._write_at_s = io.monotonic()
        self._problem = ""
        self._is_closed = False
        self._wake = threading.Event()
        self._thread = threading.Thread(target=self._run, name="netqos-terway", daemon=True)

    @property
    def units(self) -> tuple[Unit, ...]:
        """Both directions of every uplink."""
        return tuple(
            Unit(direction, IfName(name)) for name in self._policy.uplinks for direction in Direction
        )

    @property
    def lends(self) -> bool:
        """False: the token buckets of terway-qos are not work-conserving."""
        return False

    def pace_s(self, unit: Unit) -> float:
        """Return one second, the period of terway-qos's own control loop."""
        del unit
        return WRITE_GAP_S

    def sample(self, units: Collection[Unit] | None = None) -> tuple[UnitSample, ...]:
        """Return the latest counters; there are none without nftables or with several uplinks."""
        self._raise_if_closed()
        return tuple(sample for sample in self._samples if units is None or sample.unit in units)

    def current_ceilings(self, unit: Unit) -> PerLevel[int] | None:
        """Return the ceilings in the file, in bits per second."""
        row = self._applied[unit.direction]
        return None if row.is_unlimited else row.levels.map(lambda bounds: bits_per_s(bounds.high))

    def written(self, unit: Unit) -> PerLevel[Written] | None:
        """Return the ceilings in the file, each with the reason why it may differ from the loop's decision."""
        row = self._applied[unit.direction]
        due = (self._rows() or self._applied)[unit.direction]
        pending = f"{PENDING} ({self._problem})" if self._problem else PENDING
        split = SPLIT if self._trials[unit.direction].began_s is None else TRIAL

        def for_level(level: Level) -> Written:
            is_split = level is not Level.L0 and row.levels[level] == due.levels[level]
            return Written(
                ceiling_bps=bits_per_s(row.levels[level].high), reason=split if is_split else pending
            )

        return None if row.is_unlimited else PerLevel(*map(for_level, Level))

    def current_room(self, unit: Unit) -> int | None:
        """Return None: this backend does not adjust the total."""
        del unit
        return None

    def adjust(
        self,
        unit: Unit,
        ceilings_bps: PerLevel[int],
        *,
        room_bps: int | None = None,
        guarantees_bps: PerLevel[int] | None = None,
    ) -> int:
        """Queue the ceilings for the thread's next write; return 0 if they are unchanged.

        Decisions made for another backend on the same uplinks work too. Ceilings of several devices are summed.
        """
        del room_bps, guarantees_bps
        self._raise_if_closed()
        key = (unit.direction, unit.device)
        ceilings = ceilings_bps.map(bytes_per_s)
        if unit.device not in self._policy.uplinks or self._ceilings.get(key) == ceilings:
            return 0
        self._ceilings = {**self._ceilings, key: ceilings}
        self._wake.set()
        return 1

    def close(self) -> None:
        """Ask the thread to stop. The file keeps its values."""
        self._is_closed = True
        self._wake.set()

    def _raise_if_closed(self) -> None:
        if self._is_closed:
            raise Retryable("the file was rewritten or its writer has stopped", subject="global_bps_config")

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def join(self, timeout_s: float) -> None:
        """Wait for the thread to exit after `close`."""
        if self._thread.ident is not None:
            self._thread.join(timeout_s)

    def turn(self) -> float:
        """Do the reads and writes that are due, and return the seconds until the next one."""
        now_s = self._io.monotonic()
        if now_s >= self._read_at_s:
            self._read(now_s)
            self._read_at_s = now_s + READ_EVERY_S
        rows = self._rows()
        if rows is not None and rows != self._applied and now_s >= self._write_at_s:
            self._write(rows)
            self._write_at_s = now_s + WRITE_GAP_S
        is_pending = rows is not None and rows != self._applied
        return (min(self._read_at_s, self._write_at_s) if is_pending else self._read_at_s) - now_s

    def _run(self) -> None:
        try:
            while not self._is_closed:
                self._wake.wait(self.turn())
                self._wake.clear()
        finally:
            self._is_closed = True

    def _rows(self) -> Rows | None:
        """Return the rates that the file should have now."""
        asked = self._policy.asked
        return nearest_rows(
            PerDirection(
                tx=self._with_loop_ceilings(asked.tx, Direction.TX),
                rx=self._with_loop_ceilings(asked.rx, Direction.RX),
            ),
            self._rates,
            PerDirection(
                tx=self._trials[Direction.TX].reserved(asked.tx),
                rx=self._trials[Direction.RX].reserved(asked.rx),
            ),
        )

    def _with_loop_ceilings(self, row: Row, direction: Direction) -> Row:
        latest = [ceilings for key, ceilings in self._ceilings.items() if key[0] is direction]
        if not latest:
            return row
        l0, l1, l2 = (sum(values) for values in zip(*latest, strict=True))
        return with_ceilings(row, PerLevel(l0, l1, l2))

    def _write(self, rows: Rows) -> None:
        try:
            if self._io.write(self, global_text(rows)):
                self._applied = rows
            self._report("")
        except NetqosError as problem:
            self._report(str(problem))

    def _read(self, now_s: float) -> None:
        if self._io.count is None:
            return
        try:
            counts = self._io.count()
        except NetqosError as problem:
            self._counts = None
            self._trials = dict.fromkeys(Direction, trial.Trial())
            self._io.lost()
            self._report(str(problem))
            return
        if self._counts is not None:
            before_s, before = self._counts
            self._rates = PerDirection(
                tx=_rates(before.tx, counts.tx, now_s - before_s),
                rx=_rates(before.rx, counts.rx, now_s - before_s),
            )
            self._trials = {
                direction: trial.step(state, self._policy.asked[direction], self._rates[direction], now_s)
                for direction, state in self._trials.items()
            }
        self._counts = (now_s, counts)
        self._samples = self._make_samples(counts, now_s)

    def _make_samples(self, counts: Counts, now_s: float) -> tuple[UnitSample, ...]:
        if len(self._policy.uplinks) != 1:
            return ()
        device = IfName(self._policy.uplinks[0])
        return tuple(
            UnitSample(unit=Unit(direction, device), taken_at_s=now_s, level_bytes=counts[direction])
            for direction in Direction
            if not self._policy.asked[direction].is_unlimited
        )

    def _report(self, problem: str) -> None:
        """Log a problem once when it starts and once when it ends."""
        if problem != self._problem:
            self._problem = problem
            self._io.log("terway_steering_failed" if problem else "terway_steering_works", problem=problem)


def _rates(before: PerLevel[int], after: PerLevel[int], elapsed_s: float) -> PerLevel[int]:
    """Return bytes per second between two readings; a counter that was reset counts as idle."""
    if elapsed_s <= 0:
        return IDLE
    l0, l1, l2 = (max(0, int((new - old) / elapsed_s)) for old, new in zip(before, after, strict=True))
    return PerLevel(l0, l1, l2)
