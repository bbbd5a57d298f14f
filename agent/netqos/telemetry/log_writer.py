"""A background thread that writes log lines, so that logging never blocks the caller."""

from __future__ import annotations

import os
import select
import threading
import time
from collections import deque
from collections.abc import Callable

MAX_QUEUED_CHARS = 2**20
"""Size of the queue. Lines that do not fit are dropped."""

_BATCH = 64


class LineWriter:
    """Queues lines from any thread and writes them to a file descriptor.

    `dropped` counts the lines lost to a full queue or a write error. When writing works again, the line returned by
    `report(count)` is written, with the number lost since the last report.
    """

    def __init__(self, descriptor: int, *, report: Callable[[int], str]) -> None:
        """Start the thread. The caller closes `descriptor`."""
        self.dropped = 0
        self._descriptor = descriptor
        self._report = report
        self._reported = 0
        self._lines: deque[str] = deque()
        self._queued_chars = 0
        self._deadline_s: float | None = None
        self._changed = threading.Condition()
        self._thread = threading.Thread(target=self._run, name="log-writer", daemon=True)
        self._thread.start()

    def put(self, line: str) -> None:
        """Queue a line, given without its newline."""
        with self._changed:
            if self._queued_chars + len(line) > MAX_QUEUED_CHARS or self._deadline_s is not None:
                self.dropped += 1
                return
            self._queued_chars += len(line)
            self._lines.append(line)
            self._changed.notify()

    def close(self, deadline_s: float) -> None:
        """Flush the queue for at most `deadline_s` seconds, then stop."""
        with self._changed:
            self._deadline_s = time.monotonic() + deadline_s
            self._changed.notify()
        self._thread.join(deadline_s)

    def _run(self) -> None:
        while batch := self._next_batch():
            # The dropped lines were newer than the queued ones, so report them once the queue is empty.
            if self._write(batch) and not self._lines and self.dropped != self._reported:
                lost = self.dropped - self._reported
                self._reported = self.dropped
                self._write([self._report(lost)])

    def _next_batch(self) -> list[str]:
        """Wait for the next batch of lines. Return an empty batch once closed and flushed."""
        with self._changed:
            while not self._lines and self._deadline_s is None:
                self._changed.wait()
            batch = [self._lines.popleft() for _ in range(min(_BATCH, len(self._lines)))]
            self._queued_chars -= sum(map(len, batch))
            return batch

    def _write(self, batch: list[str]) -> bool:
        unwritten = memoryview("".join(f"{line}\n" for line in batch).encode("utf-8", "backslashreplace"))
        while unwritten:
            try:
                unwritten = unwritten[os.write(self._descriptor, unwritten) :]
            except BlockingIOError:
                if not self._wait_until_writable():
                    break
            except OSError:  # a closed pipe or a full disk, which cannot be logged
                break
        if unwritten:
            with self._changed:
                self.dropped += len(batch)
        return not unwritten

    def _wait_until_writable(self) -> bool:
        """Wait on a descriptor that another process made non-blocking. Return False after the close deadline."""
        poller = select.poll()
        poller.register(self._descriptor, select.POLLOUT)
        while not poller.poll(100):
            if self._deadline_s is not None and time.monotonic() > self._deadline_s:
                return False
        return True
