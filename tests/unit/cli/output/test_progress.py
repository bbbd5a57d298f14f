"""The progress line is rate-limited, appears only on a terminal and is erased at the end."""

from __future__ import annotations

import contextlib
import io

import pytest

from netqos.cli.output.progress import Progress


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    now_s = [128.0]
    monkeypatch.setattr("netqos.cli.output.progress.time.monotonic", lambda: now_s[0])
    monkeypatch.setenv("TERM", "xterm")
    return now_s


def message(stderr: io.StringIO, clock: list[float], *, steps: int) -> str:
    with Progress(stderr) as progress:
        for step in range(steps + 1):
            progress.update(f"egress: {step}s of 40s", step / 40)
            clock[0] += 1 / 16
    return stderr.getvalue()


def test_the_line_is_redrawn_in_place_and_erased(clock: list[float]) -> None:
    drawn = [f"egress: {step}s of 40s, {share}%" for step, share in ((8, 20), (12, 30), (16, 40), (20, 50))]
    assert message(Terminal(), clock, steps=20) == "".join(f"\r{line}\x1b[K" for line in (*drawn, ""))


def test_a_short_task_shows_no_progress(clock: list[float]) -> None:
    assert message(Terminal(), clock, steps=7) == ""


def test_progress_needs_a_capable_terminal(clock: list[float], monkeypatch: pytest.MonkeyPatch) -> None:
    assert message(io.StringIO(), clock, steps=40) == ""
    monkeypatch.setenv("TERM", "dumb")
    assert message(Terminal(), clock, steps=40) == ""


def test_the_label_is_escaped_and_truncated(clock: list[float], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "20")
    stderr = Terminal()
    with Progress(stderr) as progress:
        clock[0] += 1
        progress.update("\x1b[2J, a name for any line", 0.25)
    assert stderr.getvalue() == "\r\\x1b[2J, a..., 25%\x1b[K\r\x1b[K"


def test_an_exception_erases_the_line(clock: list[float]) -> None:
    stderr = Terminal()
    with contextlib.suppress(KeyboardInterrupt), Progress(stderr) as progress:
        clock[0] += 1
        progress.update("egress: 1s of 2s", 0.5)
        raise KeyboardInterrupt
    assert stderr.getvalue() == "\regress: 1s of 2s, 50%\x1b[K\r\x1b[K"
