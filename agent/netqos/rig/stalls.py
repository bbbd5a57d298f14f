"""Detect when the machine stalls, so that a measurement can tell a stall from a fault of the shaper.

A stall is a time in which a CPU did not run a process that was ready: the hypervisor paused it, or other work kept it
busy. Senders and the kernel's timers are late then too, and a shaper does not make up for the lost time.
"""

from __future__ import annotations

import contextlib
import gc
import os
import select
import time
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Self

from netqos.host.scheduling import PRIORITY
from netqos.rig.processes import Call

STALL_S = 0.01
"""The shortest delay that counts. One busy process delays a wake-up by up to two scheduler ticks of 4 ms."""
_SLEEP_S = 0.002


@dataclass(frozen=True, slots=True, kw_only=True)
class Stall:
    """The start and end of one late wake-up, by `time.monotonic`."""

    start_s: float
    end_s: float

    @property
    def seconds(self) -> float:
        """The duration."""
        return self.end_s - self.start_s


def is_disturbed(stalls: Sequence[Stall], start_s: float, end_s: float, *, after_s: float) -> bool:
    """Return whether the machine stalled in a window, or in the `after_s` before it that senders need to recover."""
    return any(stall.end_s + after_s > start_s and stall.start_s < end_s for stall in stalls)


def stalled_s(stalls: Sequence[Stall], start_s: float, end_s: float) -> float:
    """Return how much of a window the stalls cover. Several witnesses may have seen the same stall."""
    covered_s = 0.0
    reached_s = start_s
    for stall in sorted(stalls, key=lambda stall: stall.start_s):
        covered_s += max(0.0, min(stall.end_s, end_s) - max(stall.start_s, reached_s))
        reached_s = max(reached_s, stall.end_s)
    return covered_s


class StallWitness:
    """A context manager whose processes sleep briefly and note when they wake up late. `stalls` is filled on exit.

    One process is bound to each CPU, at a real-time priority above netqosd's, so that netqosd cannot cause the stall
    that excuses it. Where that priority is denied, netqosd has none either. Two more are scheduled like the senders,
    and see when all CPUs are busy.
    """

    def __init__(self) -> None:
        """Start nothing yet."""
        self.stalls: tuple[Stall, ...] = ()
        self._calls: list[Call[list[Stall]]] = []
        self._stop = -1

    def __enter__(self) -> Self:
        reader, self._stop = os.pipe()
        cpus = (*os.sched_getaffinity(0), None, None)
        self._calls = [Call(partial(self._watch, cpu, reader)) for cpu in cpus]
        os.close(reader)
        return self

    def __exit__(self, *_problem: object) -> None:
        # Closing the pipe is not enough: children forked since then also hold its write end.
        os.write(self._stop, b"!")
        os.close(self._stop)
        self.stalls = tuple(stall for call in self._calls for stall in call.result(timeout_s=30))

    def _watch(self, cpu: int | None, stop: int) -> list[Stall]:
        os.close(self._stop)
        gc.disable()  # a collection of the parent's heap would look like a stall
        if cpu is not None:
            with contextlib.suppress(PermissionError):
                os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(PRIORITY + 1))
            os.sched_setaffinity(0, {cpu})
        poller = select.poll()
        poller.register(stop, select.POLLIN)
        stalls = []
        is_stopped = False
        woke_s = time.monotonic()
        while not is_stopped:
            due_s = woke_s + _SLEEP_S
            is_stopped = bool(poller.poll(_SLEEP_S * 1000))
            woke_s = time.monotonic()
            if woke_s - due_s >= STALL_S:
                stalls.append(Stall(start_s=due_s, end_s=woke_s))
        return stalls
