"""The file source on real files with manual change hints; test_config_inotify.py uses real inotify."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator, Iterable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from netqos.errors import Rejected
from netqos.model.health import error
from netqos.model.inputs import Freshness
from netqos.parsing.issues import Code, Issue
from netqos.settings.loader import parse_documents
from netqos.settings.values import Settings
from netqos.sources.base import Snapshot, Source
from netqos.sources.config import ConfigSource, FileTiming
from netqos.sources.last_good import Configuration
from netqos.testing.clock import FakeClock
from tests.unit.sources.folder_watch import Hints

QUICK = FileTiming(settle_s=0.0, settle_max_s=0.0, recheck_s=60.0, poll_s=0.01, deadline_s=60.0)


class Reader:
    """Takes snapshots one by one, each with a deadline."""

    def __init__(self, source: ConfigSource) -> None:
        self.stream: AsyncIterator[Snapshot[Configuration]] = source.snapshots()

    async def next(self) -> Snapshot[Configuration]:
        return await asyncio.wait_for(anext(self.stream), 10)

    async def close(self) -> None:
        await self.stream.aclose()  # type: ignore[attr-defined]  # it is an async generator


@pytest.fixture
def main(tmp_path: Path) -> Path:
    path = tmp_path / "netqos.yaml"
    put(path, "onExit: restore\n")
    return path


def put(path: Path, text: str | None) -> None:
    """Replace the file in one step (the source may be reading just now), or remove it."""
    if text is None:
        path.unlink()
    else:
        path.with_suffix(".new").write_text(text)
        path.with_suffix(".new").rename(path)


def freshness(source: Source[Configuration]) -> Freshness:
    return source.state.freshness


async def test_a_change_is_delivered_after_a_hint(main: Path) -> None:
    hints = Hints()
    source = ConfigSource(main, clock=FakeClock(), pace=QUICK, watch=hints)
    reader = Reader(source)
    assert freshness(source) is Freshness.WAITING
    first = await reader.next()
    assert first.value.documents == (("netqos.yaml", "onExit: restore\n"),)
    assert hints.followed == (main.parent,)
    put(main, "onExit: keep\n")
    hints.on_change()
    second = await reader.next()
    assert second.value.settings.on_exit.value == "keep"
    assert freshness(source) is Freshness.FRESH
    await reader.close()
    assert hints.is_closed


async def test_a_hint_without_a_change_delivers_nothing(main: Path) -> None:
    hints = Hints()
    parsed: list[int] = []

    def parse(documents: object) -> object:
        parsed.append(1)
        return parse_documents(documents)  # type: ignore[arg-type]

    reader = Reader(ConfigSource(main, clock=FakeClock(), parse=parse, pace=QUICK, watch=hints))  # type: ignore[arg-type]
    await reader.next()
    waiting = asyncio.ensure_future(reader.next())
    for _ in range(20):
        hints.on_change()
        await asyncio.sleep(0)
    assert not waiting.done()
    put(main, "onExit: keep\n")
    hints.on_change()
    await waiting
    assert len(parsed) == 2
    await reader.close()


async def test_source_polls_without_inotify(main: Path) -> None:
    hints = Hints()
    hints.refusal = "inotify watch limit reached"
    reader = Reader(ConfigSource(main, clock=FakeClock(), pace=QUICK, watch=hints))
    first = await reader.next()
    assert [finding.code for finding in first.findings] == ["configuration-unwatched"]
    assert "inotify watch limit reached" in first.findings[0].message
    put(main, "onExit: keep\n")
    assert (await reader.next()).value.settings.on_exit.value == "keep"
    hints.refusal = ""
    assert (await reader.next()).findings == ()
    await reader.close()


async def test_periodic_recheck_finds_a_missed_change(main: Path) -> None:
    pace = FileTiming(recheck_s=0.01, deadline_s=60.0)
    reader = Reader(ConfigSource(main, clock=FakeClock(), pace=pace, watch=Hints()))
    await reader.next()
    put(main, "onExit: keep\n")
    assert (await reader.next()).value.settings.on_exit.value == "keep"
    await reader.close()


async def test_wake_triggers_a_read(main: Path) -> None:
    source = ConfigSource(main, clock=FakeClock(), pace=QUICK, watch=Hints())
    reader = Reader(source)
    await reader.next()
    put(main, "onExit: keep\n")
    source.wake()
    assert (await reader.next()).value.settings.on_exit.value == "keep"
    await reader.close()


async def test_a_broken_file_leaves_the_last_good_settings(main: Path) -> None:
    hints = Hints()
    source = ConfigSource(main, clock=FakeClock(), pace=QUICK, watch=hints)
    reader = Reader(source)
    first = await reader.next()
    for broken, place in [("", "line 1"), ("onExit: [\n", "line 2"), ("onExit: maybe\n", "line 1")]:
        put(main, broken)
        hints.on_change()
        snapshot = await reader.next()
        assert snapshot.value == first.value
        assert snapshot.findings[0].subject == f"netqos.yaml {place}"
        assert freshness(source) is Freshness.STALE
    put(main, None)
    hints.on_change()
    assert [finding.code for finding in (await reader.next()).findings] == ["configuration-missing"]
    put(main, "onExit: restore\n")
    hints.on_change()
    assert (await reader.next()).findings == ()
    await reader.close()


async def test_validation_error_is_handled_like_a_syntax_error(main: Path) -> None:
    def check(settings: Settings) -> Iterator[Issue]:
        if "zap" in settings.backends:
            yield Issue(code=Code.BACKEND, path=("backends", 1), message="no", hint="remove it")

    hints = Hints()
    parse = partial(parse_documents, check=check)
    source = ConfigSource(main, clock=FakeClock(), parse=parse, pace=QUICK, watch=hints)
    reader = Reader(source)
    first = await reader.next()
    put(main, "onExit: keep\nbackends: [tc, zap]\n")
    hints.on_change()
    snapshot = await reader.next()
    assert snapshot.value == first.value
    assert snapshot.findings == (
        error("configuration-invalid", "netqos.yaml line 2", "backends[1]: no", hint="remove it"),
    )
    assert freshness(source) is Freshness.STALE
    await reader.close()


async def test_ignored_file_is_reported_without_faster_polling(main: Path) -> None:
    (main.parent / "conf.d").mkdir()
    (main.parent / "conf.d/a.yml").write_text("{}")
    source = ConfigSource(main, clock=FakeClock(), pace=QUICK, watch=Hints())
    reader = Reader(source)
    assert [finding.code for finding in (await reader.next()).findings] == ["configuration-ignored"]
    put(main, "onExit: keep\n")
    with pytest.raises(TimeoutError):  # it still reads only after a notification
        await asyncio.wait_for(anext(reader.stream), 0.1)


async def test_partly_written_file_is_not_reported_as_invalid(main: Path) -> None:
    hints = Hints()
    pace = FileTiming(settle_s=1.0, settle_max_s=60.0, recheck_s=60.0, deadline_s=60.0)
    reader = Reader(ConfigSource(main, clock=FakeClock(), pace=pace, watch=hints))
    await reader.next()
    waiting = asyncio.ensure_future(reader.next())
    for text in ("", "onExit", "onExit: keep\n"):
        put(main, text)
        hints.on_change()
        await asyncio.sleep(0.02)
    snapshot = await waiting
    assert (snapshot.value.settings.on_exit.value, snapshot.findings) == ("keep", ())
    await reader.close()


async def test_continuous_events_do_not_prevent_a_read(main: Path) -> None:
    hints, clock = Hints(), FakeClock()
    pace = FileTiming(settle_s=60.0, settle_max_s=5.0, recheck_s=60.0, deadline_s=60.0)
    reader = Reader(ConfigSource(main, clock=clock, pace=pace, watch=hints))
    await reader.next()
    waiting = asyncio.ensure_future(reader.next())
    put(main, "onExit: keep\n")
    while not waiting.done():
        clock.advance(1.0)
        hints.on_change()
        await asyncio.sleep(0.001)
    assert (await waiting).value.settings.on_exit.value == "keep"
    await reader.close()


async def test_a_start_with_a_broken_file(main: Path) -> None:
    put(main, "onExit: maybe\n")
    hints = Hints()
    with pytest.raises(Rejected, match="maybe"):
        await Reader(ConfigSource(main, clock=FakeClock(), pace=QUICK, watch=hints)).next()
    assert hints.is_closed
    saved = (("netqos.yaml", "onExit: restore\n"),)
    reader = Reader(ConfigSource(main, clock=FakeClock(), saved=saved, pace=QUICK, watch=hints))
    first = await reader.next()
    assert first.value.documents == saved
    assert [finding.code for finding in first.findings] == [
        "configuration-invalid",
        "configuration-remembered",
    ]
    await reader.close()


async def test_hung_file_system_is_reported_and_awaited(main: Path) -> None:
    free = threading.Event()
    free.set()

    class Hanging(Hints):
        def set_folders(self, folders: Iterable[Path]) -> str:
            free.wait(10)
            return super().set_folders(folders)

    hints = Hanging()
    source = ConfigSource(main, clock=FakeClock(), pace=QUICK, watch=hints)
    reader = Reader(source)
    first = await reader.next()
    # On a busy machine the first read would miss this deadline, and the source would not start.
    source._pace = replace(QUICK, recheck_s=0.01, deadline_s=0.02)
    free.clear()
    hanging = await reader.next()
    assert hanging.value == first.value
    assert [finding.code for finding in hanging.findings] == ["configuration-hangs"]
    threads = set(threading.enumerate())
    waiting = asyncio.ensure_future(reader.next())
    await asyncio.sleep(0.1)
    assert set(threading.enumerate()) <= threads  # it waits for the one that hangs
    free.set()
    assert (await waiting).findings == ()
    await reader.close()


async def test_unexpected_reader_exception_ends_the_source(main: Path) -> None:
    def parse(documents: object) -> object:
        raise RuntimeError("we are broken")

    with pytest.raises(RuntimeError, match="we are broken"):
        await Reader(ConfigSource(main, clock=FakeClock(), parse=parse, pace=QUICK, watch=Hints())).next()  # type: ignore[arg-type]
