"""Watch the configuration files and yield a snapshot of the active configuration after each change.

Inotify events are only hints: each one causes all files to be reread and compared. A slow poll catches missed events,
and a faster one takes over if the per-user inotify limits are exhausted. `netqos.sources.last_good` decides which
configuration is active.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from netqos.host.blocking import in_daemon_thread
from netqos.host.clock import Clock
from netqos.model.health import Finding, error, info
from netqos.model.inputs import SourceState
from netqos.settings.loader import parse_documents
from netqos.sources.base import Snapshot
from netqos.sources.config_files import Documents, Unreadable, watched_folders
from netqos.sources.folder_watch import FolderWatch, Watch
from netqos.sources.last_good import Configuration, LastGoodTracker, Parse, Reader, ReadResult


@dataclass(frozen=True, slots=True, kw_only=True)
class FileTiming:
    """Timing of the file source, in seconds.

    After an event, it waits until `settle_s` passes without another, but at most `settle_max_s`. It rereads every
    `recheck_s`, or every `poll_s` without inotify. A read that exceeds `deadline_s` is reported and still awaited.
    """

    settle_s: float = 0.1
    settle_max_s: float = 1.0
    recheck_s: float = 10.0
    poll_s: float = 1.0
    deadline_s: float = 5.0


class ConfigSource:
    """The configuration files as a `Source[Configuration]`. `snapshots` supports one reader."""

    def __init__(
        self,
        path: Path,
        *,
        clock: Clock,
        saved: Documents = (),
        parse: Parse = parse_documents,
        pace: FileTiming | None = None,
        watch: Callable[[Callable[[], None]], Watch] = FolderWatch,
    ) -> None:
        """`saved` are the texts accepted before the restart, used if the files are invalid at start-up."""
        self._path = path.absolute()
        self._clock = clock
        self._reader = Reader(self._path, parse)
        self._is_watched = True
        self._pace = pace or FileTiming()
        self._make_watch = watch
        self._acceptance = LastGoodTracker(self._path.name, parse=parse, saved=saved)
        self._event = asyncio.Event()
        self._pending: asyncio.Future[ReadResult] | None = None

    @property
    def path(self) -> Path:
        """The path of the main file."""
        return self._path

    @property
    def state(self) -> SourceState:
        """FRESH while the files are valid, STALE while an earlier configuration is used instead."""
        return self._acceptance.state

    def wake(self) -> None:
        """Reread the files now (SIGHUP)."""
        self._event.set()

    async def snapshots(self) -> AsyncIterator[Snapshot[Configuration]]:
        """Yield the active configuration immediately and after each change.

        Raise `Rejected` before the first snapshot if the files are invalid and no earlier configuration was saved.
        """
        watch = self._make_watch(self._call_from_thread(self._event.set))
        newest: Snapshot[Configuration] | None = None
        try:
            while True:
                reading = await self._read_with_deadline(watch)
                snapshot = self._acceptance.judge(reading, now_s=self._clock.monotonic())
                if snapshot != newest:
                    newest = snapshot
                    yield snapshot
                await self._wait_for_change(self._pace.recheck_s if self._is_watched else self._pace.poll_s)
        finally:
            watch.close()

    async def _read_with_deadline(self, watch: Watch) -> ReadResult:
        """Read in a thread, so that a hung file system blocks neither the daemon nor its shutdown.

        Parsing has no deadline: it always ends, but takes seconds for a large file on a busy machine.
        """
        if self._pending is None:
            self._pending = in_daemon_thread(lambda: self._read(watch), name="configuration-reader")
        done, _ = await asyncio.wait({self._pending}, timeout=self._pace.deadline_s)
        if not done:
            return ReadResult(problem=Unreadable([_timeout_finding(self._path.name, self._pace.deadline_s)]))
        finished = self._pending
        self._pending = None
        texts = finished.result()
        return await in_daemon_thread(lambda: self._reader.parse(texts), name="configuration-reader")

    def _read(self, watch: Watch) -> ReadResult:
        watch_error = watch.set_folders(watched_folders(self._path))
        self._is_watched = not watch_error
        reading = self._reader.read_texts()
        unwatched = (
            () if self._is_watched else (_unwatched_finding(self._path.name, watch_error, self._pace.poll_s),)
        )
        return replace(reading, findings=(*unwatched, *reading.findings))

    async def _wait_for_change(self, timeout_s: float) -> None:
        """Wait until a burst of events has settled, or for `timeout_s` if none arrives."""
        if not await self._wait_for_event(timeout_s):
            return
        quiet_by_s = self._clock.monotonic() + self._pace.settle_max_s
        while self._clock.monotonic() < quiet_by_s and await self._wait_for_event(self._pace.settle_s):
            pass

    async def _wait_for_event(self, timeout_s: float) -> bool:
        try:
            async with asyncio.timeout(timeout_s):
                await self._event.wait()
        except TimeoutError:
            return False
        self._event.clear()
        return True

    def _call_from_thread(self, function: Callable[..., None]) -> Callable[..., None]:
        loop = asyncio.get_running_loop()

        def call(*arguments: object) -> None:
            with suppress(RuntimeError):  # the event loop is already closed
                loop.call_soon_threadsafe(function, *arguments)

        return call


def _timeout_finding(name: str, deadline_s: float) -> Finding:
    return error(
        "configuration-hangs",
        name,
        f"reading the configuration takes longer than {deadline_s:g} s",
        hint="check that its file system responds",
    )


def _unwatched_finding(name: str, watch_error: str, poll_s: float) -> Finding:
    return info(
        "configuration-unwatched",
        name,
        f"the configuration folders cannot be watched ({watch_error}); polling every {poll_s:g} s instead",
        hint="raise fs.inotify.max_user_instances and max_user_watches",
    )
