"""Detect when the machine stalls, so that a measurement can tell a stall from a fault of the shaper.

A stall is a time in which a CPU did not run a process that was ready: the hypervisor paused it, or other work kept it
busy. Senders and the kernel's timers are late then too, and a shaper does not make up for the lost time.
"""

from __future__ import annotations

import gc
import os
import select
import time
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Self

from netqos.rig.processes import Call

STALL_S = 0.01
"""The shortest delay that counts. One busy process delays a wake-up by up to two scheduler ticks of 4 ms."""
_SLEEP_S = 0.002


@dataclass(frozen=True, slots=True, kw_only=True)
class Stall:
    """The start and end of a stall on one CPU, by `time.monotonic`."""

    start_s: float
    end_s: float

    @property
    def seconds(self) -> float:
        """The duration."""
        return self.end_s - self.start_s


def is_disturbed(stalls: Sequence[Stall], start_s: float, end_s: float) -> bool:
    """Return whether the machine stalled in a window or in the window before it, from which senders still recover."""
    earlier_s = start_s - (end_s - start_s)
    return any(stall.end_s > earlier_s and stall.start_s < end_s for stall in stalls)


class StallWitness:
    """A context manager that runs one process on each CPU, which sleeps briefly and notes when it wakes up late.

    The processes have the caller's priority, as the senders do, and know nothing of netqosd or the traffic.
    `stalls` is filled on exit.
    """

    def __init__(self) -> None:
        """Start nothing yet."""
        self.stalls: tuple[Stall, ...] = ()
        self._calls: list[Call[list[Stall]]] = []
        self._stop = -1

    def __enter__(self) -> Self:
        reader, self._stop = os.pipe()
        self._calls = [Call(partial(self._watch, cpu, reader)) for cpu in os.sched_getaffinity(0)]
        os.close(reader)
        return self

    def __exit__(self, *_problem: object) -> None:
        # Closing the pipe is not enough: children forked since then also hold its write end.
        os.write(self._stop, b"!")
        os.close(self._stop)
        self.stalls = tuple(stall for call in self._calls for stall in call.result(timeout_s=30))

    def _watch(self, cpu: int, stop: int) -> list[Stall]:
        os.close(self._stop)
        gc.disable()  # a collection of the parent's heap would look like a stall
        os.sched_setaffinity(0, {cpu})
        poller = select.poll()
        poller.register(stop, select.POLLIN)
        stalls, is_stopped, woke_s = [], False, time.monotonic()
        while not is_stopped:
            due_s = woke_s + _SLEEP_S
            is_stopped = bool(poller.poll(_SLEEP_S * 1000))
            woke_s = time.monotonic()
            if woke_s - due_s >= STALL_S:
                stalls.append(Stall(start_s=due_s, end_s=woke_s))
        return stalls
