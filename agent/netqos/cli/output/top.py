"""The picture of `netqosctl top`, in parts that a small terminal can do without one after the other. Pure.

A terminal that is drawn on again and again until `q`, and is left as it was found, whatever ends or stops that.

A picture made to fit a terminal: the least important goes first, and the last line says what went. Pure.
"""

from __future__ import annotations

import os
import signal
import termios
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from types import FrameType
from typing import Any, TextIO

from netqos.cli.client import Json
from netqos.cli.commands.pods import full_name
from netqos.cli.commands.status import WORDS, headline, narrow_path, room
from netqos.cli.output.decisions import INDENT, head, short
from netqos.cli.output.format import cut, rate, safe, size, width
from netqos.cli.output.screen import Column, Line, Screen, Span, can_show, prose_lines, table_lines


@dataclass(frozen=True, slots=True)
class Part:
    """Lines that stay or go together: the highest `rank` goes first, of equals the last. Nobody misses the nameless."""

    rank: int
    name: str
    lines: Sequence[Line]
    lacks_columns: bool = False


def fitted(parts: Sequence[Part], most_lines: int) -> list[Line]:
    """At most so many lines."""
    order = sorted(range(len(parts)), key=lambda place: parts[place].rank)
    needed = sum(len(one.lines) for one in parts)
    names = ["columns"] if any(one.lacks_columns for one in parts) else []
    while order and needed + bool(names) > most_lines:
        gone = parts[order.pop()]
        needed -= len(gone.lines)
        names += [gone.name] if gone.name else []
    kept = [parts[place] for place in sorted(order)]
    partly = {one.name for one in kept}
    told = ", ".join(f"some {name}" if name in partly else name for name in dict.fromkeys(reversed(names)))
    lines = [line for one in kept for line in one.lines]
    return [*lines, [Span(f"left out: {told}", "warn")]] if told else lines


def line_width(line: Line) -> int:
    """The columns that a line takes, without blanks at its end."""
    return width("".join(one.text for one in _spans(line)).rstrip())


def clipped(line: Line, columns: int, mark: str) -> Line:
    """The line in at most so many columns, ending in `mark` where more than blanks was left off."""
    rest = cut("".join(one.text for one in _spans(line)).rstrip(), columns, mark)
    kept = []
    for one in _spans(line):
        kept.append(Span(rest[: len(one.text)], one.style))
        rest = rest[len(one.text) :]
    return kept


def _spans(line: Line) -> Iterator[Span]:
    return (Span(safe(one.text), one.style) if isinstance(one, Span) else Span(safe(one)) for one in line)


HOME, CLEAR_LINE, CLEAR_BELOW = "\x1b[H", "\x1b[K", "\x1b[J"
TOGETHER, SHOWN = "\x1b[?2026h", "\x1b[?2026l"  # a terminal that knows these shows nothing half drawn
HIDE_CURSOR, SHOW_CURSOR = "\x1b[?25l", "\x1b[?25h"
LEAVE = f"\x1b[m{SHOWN}\n{SHOW_CURSOR}"

STDIN = 0
KEYS_EVERY_S = 0.1
ENDS_OR_STOPS = (signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGTSTP)


class Terminal:
    """Keys are read only where stdin is a terminal and this is no background job."""

    def __init__(self, out: TextIO) -> None:
        """Nothing is changed yet."""
        self._out = out
        self._found: list[Any] | None = None

    @contextmanager
    def held(self) -> Iterator[None]:
        """Within it `q` raises KeyboardInterrupt, also in the midst of a request that is not answered."""
        with ExitStack() as undo:
            handlers = {
                one: self._give_way for one in ENDS_OR_STOPS if signal.getsignal(one) is signal.SIG_DFL
            }
            for number, handler in (*handlers.items(), (signal.SIGUSR1, signal.default_int_handler)):
                undo.callback(signal.signal, number, signal.signal(number, handler))
            undo.callback(print, LEAVE, end="", file=self._out, flush=True)
            undo.callback(self._restore_keys)
            self._take_keys()
            done = threading.Event()
            reader = threading.Thread(target=self._read_keys, args=(done, threading.get_ident()), daemon=True)
            undo.callback(done.set)
            reader.start()
            yield

    def draw(self, text: str) -> None:
        """Draw over the last picture in one write; a line break at its end would scroll a full screen."""
        self._take_keys()  # a shell does not tell a running job that it is in the foreground now
        drawn = f"{CLEAR_LINE}\n".join(text.splitlines())
        self._out.write(f"{HIDE_CURSOR}{TOGETHER}{HOME}{drawn}{CLEAR_BELOW}{SHOWN}")
        self._out.flush()

    def _give_way(self, number: int, _frame: FrameType | None) -> None:
        """Let a signal do what it does, to a restored terminal; only a stop comes back from that."""
        self._restore_keys()
        with suppress(OSError):  # past the buffer, whose write this may have interrupted
            os.write(self._out.fileno(), LEAVE.encode())
        signal.signal(number, signal.SIG_DFL)
        signal.raise_signal(number)
        signal.signal(number, self._give_way)
        self._take_keys()

    def _take_keys(self) -> None:
        """Keys come one by one and unseen, and reading none does not wait."""
        if _is_in_background():
            return
        with suppress(termios.error):
            self._found = self._found or termios.tcgetattr(STDIN)
            *ways, local, speed_in, speed_out, special = termios.tcgetattr(STDIN)
            special[termios.VMIN] = special[termios.VTIME] = 0
            local &= ~(termios.ICANON | termios.ECHO)
            termios.tcsetattr(STDIN, termios.TCSANOW, [*ways, local, speed_in, speed_out, special])

    def _restore_keys(self) -> None:
        if self._found is not None and not _is_in_background():
            with suppress(termios.error):  # it has hung up
                termios.tcsetattr(STDIN, termios.TCSANOW, self._found)
        self._found = None

    def _read_keys(self, done: threading.Event, drawer: int) -> None:
        signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())  # they are to wake the drawer
        while not done.wait(KEYS_EVERY_S):
            with suppress(OSError):
                if self._found is not None and b"q" in os.read(STDIN, 1024) and not done.is_set():
                    signal.pthread_kill(drawer, signal.SIGUSR1)
                    return


def _is_in_background() -> bool:
    try:
        return os.tcgetpgrp(STDIN) != os.getpgrp()
    except OSError:
        return False


BAR = 24
MOST_NEWS = 3
BUSIEST = 3

LEVEL, WARNING, HEADING, HEADLINE, REASON, BUSY_POD, BLANK, NEWEST, POD, OLDER = range(10)
"""Ranks of parts, the most important first."""

LEVELS_SPARE, PODS_SPARE = (2, 3, 4), (7, 6, 5, 3, 1, 4)
"""The places of columns, in the order in which a narrow terminal does without them."""

LEVELS = (
    Column(head="level"),
    Column(head="rate", right=True),
    Column(head="share, | guarantee"),
    Column(head="guarantee", right=True),
    Column(head="ceiling now", right=True),
)
PODS = (
    Column(head="pod", flexible=True),
    Column(head="level"),
    Column(head="egress", right=True),
    Column(head="limit", right=True),
    Column(head="ingress", right=True),
    Column(head="limit", right=True),
    Column(head="dropped", right=True),
    Column(head="waiting", right=True),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Reading:
    """The node at one moment; `at_s` is when the daemon read the pods' counters, by the host's monotonic clock.

    `rates_bps` are means by direction and level, `news` the last decisions that changed something, the newest last.
    """

    at_s: float
    status: Json
    pods: tuple[Json, ...]
    rates_bps: dict[str, dict[str, float]] = field(default_factory=dict)
    news: tuple[Json, ...] = ()
    note: str = ""


def picture(screen: Screen, before: Reading | None, now: Reading, *, most_pods: int) -> Iterator[Part]:
    """One picture for the width of the screen."""
    yield Part(HEADLINE, "headline", prose_lines(headline(now.status), room=screen.columns, hang=2))
    for way in now.status["directions"]:
        yield Part(BLANK, "", [[]])
        yield from _direction(screen, now, way)
    yield from _news(screen, now)
    yield Part(BLANK, "", [[]])
    yield from _pods(screen, before, now, most_pods)


def _direction(screen: Screen, now: Reading, way: str) -> Iterator[Part]:
    direction = now.status["directions"][way]
    contention = [Span("  contention", "warn")] if direction["contention"] else []
    total = f"  total {rate(direction['total_bps'])}"
    yield Part(LEVEL, "levels", [[Span(WORDS[way], "head"), total, *room(direction), *contention]])
    if direction["not_enforced"]:
        told: Line = ["  ", Span("not enforced", "warn"), f": {direction['not_enforced']}"]
        yield Part(WARNING, "warnings", prose_lines(told, room=screen.columns, hang=4))
        return
    for path in now.status["paths"]:
        if path["direction"] == way and path["proposed_bps"] is not None:
            yield Part(
                WARNING, "warnings", prose_lines(["  ", narrow_path(path)], room=screen.columns, hang=4)
            )
    rows = [_level(screen, direction, name, now.rates_bps[way].get(name)) for name in direction["levels"]]
    lines, lacks = _table(screen, LEVELS, rows, spare=LEVELS_SPARE, indent=2)
    yield Part(HEADING, "", lines[:1], lacks)
    yield from (Part(LEVEL, "levels", [line]) for line in lines[1:])
    yield from _reasons(screen, [one for one in now.status["loop"]["units"] if one["direction"] == way])


def _table(
    screen: Screen, columns: Sequence[Column], rows: Sequence[Line], *, spare: Sequence[int], indent: int
) -> tuple[list[Line], bool]:
    """The lines of a table without as many of the spare columns as it takes, and whether it lacks any."""
    lines: list[Line] = []
    for gone in range(len(spare) + 1):
        places = [place for place in range(len(columns)) if place not in spare[:gone]]
        heads, cells = [columns[at] for at in places], [[row[at] for at in places] for row in rows]
        lines = table_lines(heads, cells, room=screen.columns, indent=indent, mark=screen.mark)
        if screen.columns is None or max(map(line_width, lines)) <= screen.columns:
            return lines, gone > 0
    return lines, True


def _reasons(screen: Screen, units: list[Json]) -> Iterator[Part]:
    """Why the table's ceilings are what they are; without the load of that one tick, which is not the table's mean."""
    for one in units:
        if text := one["reason_text"].removeprefix(one["why"]["contention"]["text"]).lstrip("; "):
            name: Line = [Span(one["device"], "head"), "  "] if len(units) > 1 else []
            told: Line = ["  ", *name, Span(text, "dim")]
            yield Part(REASON, "reasons", prose_lines(told, room=screen.columns, hang=2))


def _news(screen: Screen, now: Reading) -> Iterator[Part]:
    """The newest first, so that the title goes with the last that stays."""
    for age, made in enumerate(reversed(now.news[-MOST_NEWS:])):
        lines: list[Line] = (
            [] if age else [[], [Span("last decisions", "head"), ", each by the rates of its tick"]]
        )
        lines += prose_lines(head(made), room=screen.columns, hang=INDENT)
        lines += prose_lines(
            [" " * INDENT, Span(made["reason_text"], "dim")], room=screen.columns, hang=INDENT
        )
        yield Part(OLDER if age else NEWEST, "decisions", lines)
    if now.note:
        yield Part(WARNING, "warnings", prose_lines([Span(now.note, "warn")], room=screen.columns, hang=2))


def _level(screen: Screen, direction: Json, name: str, rate_bps: float | None) -> Line:
    level, total_bps = direction["levels"][name], direction["total_bps"] or 0
    return [
        name,
        Span(rate(rate_bps), "warn" if level["backlogged"] else ""),
        bar(rate_bps or 0, level["guarantee_bps"], total_bps, shows_blocks=can_show(screen.shows, "█·")),
        rate(level["guarantee_bps"]),
        rate(level["current_ceiling_bps"]),
    ]


def bar(rate_bps: float, guarantee_bps: float, total_bps: float, *, shows_blocks: bool) -> str:
    """The rate as a part of the total, with a mark where the guarantee is."""
    full, empty = ("█", "·") if shows_blocks else ("#", ".")
    if total_bps <= 0:
        return empty * BAR
    filled = min(BAR, round(BAR * rate_bps / total_bps))
    cells = [full] * filled + [empty] * (BAR - filled)
    mark = min(BAR - 1, round(BAR * guarantee_bps / total_bps))
    cells[mark] = "|"
    return "".join(cells)


def _pods(screen: Screen, before: Reading | None, now: Reading, most: int) -> Iterator[Part]:
    rated = [(pod, pod_rates(before, pod, now.at_s)) for pod in now.pods]
    rated.sort(key=lambda one: (-(one[1]["tx"] or 0) - (one[1]["rx"] or 0), full_name(one[0])))
    if not rated:
        return
    lines, lacks = _table(screen, PODS, [_pod(*one) for one in rated[:most]], spare=PODS_SPARE, indent=0)
    yield Part(BUSY_POD, "pods", lines[:2], lacks)
    for number, line in enumerate(lines[2:], 2):
        yield Part(BUSY_POD if number <= BUSIEST else POD, "pods", [line])
    if len(rated) > most:
        yield Part(POD, "pods", [[Span(f"and {len(rated) - most} more", "dim")]])


def pod_rates(before: Reading | None, pod: Json, at_s: float) -> dict[str, float | None]:
    """Bits per second of a pod by direction since the reading before; None where that cannot be told."""
    rates: dict[str, float | None] = {"tx": None, "rx": None}
    if before is None or at_s <= before.at_s:
        return rates
    earlier = next((one for one in before.pods if one["uid"] == pod["uid"]), None)
    for way in rates:
        then, sent = _sent(earlier, way), _sent(pod, way)
        if then is not None and sent is not None and sent >= then:
            rates[way] = (sent - then) * 8 / (at_s - before.at_s)
    return rates


def _sent(pod: Json | None, way: str) -> int | None:
    found = [one["sent_bytes"] for one in (pod or {}).get("counters") or () if one["direction"] == way]
    return sum(found) if found else None


def _pod(pod: Json, rates: dict[str, float | None]) -> list[Span | str]:
    counters = pod["counters"] or []
    drops, waiting = (sum(one[name] for one in counters) for name in ("drops", "backlog_bytes"))
    return [
        full_name(pod),
        pod["level"],
        short(rates["tx"]),
        short(pod["limits"]["egress"]["bps"] or None),
        short(rates["rx"]),
        short(pod["limits"]["ingress"]["bps"] or None),
        Span(str(drops), "warn" if drops else ""),
        size(waiting),
    ]
