"""netqosctl top: levels and why they get what they get, the last decisions, and the busiest pods, again and again.

On a terminal the picture is redrawn in place; elsewhere each one is written below the other. Between two pictures the
stream of ticks is followed, for the levels' mean rates and so that no decision is lost. Rates of pods are the
difference of two readings of the kernel's counters, so the first picture has none.

The stream of the loop's ticks, followed beside other requests: the mean rates of each device, and what was news.
"""

from __future__ import annotations

import json
import os
import shutil
import sys
import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterable
from contextlib import closing, nullcontext, suppress
from dataclasses import dataclass, field
from functools import partial
from io import StringIO

from netqos.cli.client import Json, LineStream, Problem, StatusClient, Unreachable
from netqos.cli.output.findings import DONE, Call, known_shape
from netqos.cli.output.screen import MOST_USEFUL, Screen, prose_lines
from netqos.cli.output.top import Part, Reading, Terminal, clipped, fitted, picture, pod_rates

REMEMBERED = 50


@dataclass(slots=True)
class _Carried:
    seconds: float = 0.0
    bits: defaultdict[str, float] = field(default_factory=lambda: defaultdict(float))

    def add(self, tick: Json) -> dict[str, float]:
        """The mean rates with this tick; ticks differ in length."""
        self.seconds += tick["elapsed_s"]
        for name, bps in tick["rates_bps"].items():
            self.bits[name] += bps * tick["elapsed_s"]
        return {name: bits / self.seconds for name, bits in self.bits.items()}


class Ticks:
    """Reads the stream for as long as it is told to; where there is none it says why, and tries again."""

    def __init__(self, client: StatusClient) -> None:
        """Nothing is read yet."""
        self._client = client
        self._stream: LineStream | None = None
        self._contention: dict[tuple[str, str], bool] = {}
        self._carried: defaultdict[tuple[str, str], _Carried] = defaultdict(_Carried)
        self._means: dict[tuple[str, str], dict[str, float]] = {}
        self.news: deque[Json] = deque(maxlen=REMEMBERED)
        self.missed = 0
        self.problem = ""

    def open(self) -> None:
        """Begin to follow, where that is not done already."""
        if self._stream is None:
            try:
                self._stream = LineStream(self._client, "/v1/stream")
                self.problem = ""
            except Problem as problem:
                self.problem = problem.message

    def follow(self, until_s: float) -> list[Json]:
        """Read until then (monotonic); returns what was news in this time."""
        found = []
        self._carried.clear()
        while (now_s := time.monotonic()) < until_s:
            try:
                lines = self._stream.read(until_s) if self._stream is not None else []
            except Unreachable as problem:
                self.close()
                self.problem = problem.message
                continue
            if self._stream is None:
                time.sleep(until_s - now_s)
            for line in lines:
                with known_shape():
                    found += self._take(json.loads(line))
        return found

    def rates_bps(self, units: list[Json]) -> dict[str, dict[str, float]]:
        """By direction and level: the units' means over the last `follow` that heard of them, else their own rates."""
        found: dict[str, dict[str, float]] = {"tx": {}, "rx": {}}
        for one in units:
            levels = found[one["direction"]]
            for name, bps in (self._means.get((one["direction"], one["device"])) or one["rates_bps"]).items():
                levels[name] = levels.get(name, 0) + round(bps)
        return found

    def close(self) -> None:
        """Follow no more; what is known of devices may be of the past from here on."""
        if self._stream is not None:
            self._stream.close()
        self._stream = None
        self._means.clear()

    def _take(self, tick: Json) -> list[Json]:
        device = (tick["direction"], tick["device"])
        is_news = (
            tick["changed"] or self._contention.get(device, tick["contention"]) is not tick["contention"]
        )
        self._contention[device] = tick["contention"]
        self._means[device] = self._carried[device].add(tick)
        self.missed += tick["missed"]
        if is_news:
            self.news.append(tick)
        return [tick] if is_news else []


FIRST_S = 0.5
"""For how long rates are measured before the first picture, at most."""


def run(call: Call) -> int:
    """Show pictures until `q` or an interrupt, or as many as --count says."""
    terminal = Terminal(call.screen.out) if _is_live(call) else None
    held = terminal.held() if terminal else nullcontext()
    with suppress(KeyboardInterrupt), held, closing(Ticks(call.client)) as ticks:
        _watch(call, ticks, terminal)
    return DONE


def _is_live(call: Call) -> bool:
    """Whether a picture can be drawn over the last one."""
    return not call.wants_json and call.screen.out.isatty() and os.environ.get("TERM", "dumb") != "dumb"


def _watch(call: Call, ticks: Ticks, terminal: Terminal | None) -> None:
    """A daemon that was there once is waited for when it goes away."""
    before: Reading | None = None
    ticks.open()
    news = [] if ticks.problem else ticks.follow(time.monotonic() + min(FIRST_S, call.arguments.interval))
    shown, is_waiting = 0, False
    while True:
        call.screen.refit()
        try:
            now = read(call, ticks)
        except Unreachable as problem:
            if before is None:
                raise
            _say_away(call.screen, problem, terminal, is_told=is_waiting)
            is_waiting = True
        else:
            with known_shape():
                _show(call, before, now, news, terminal=terminal)
            before, shown, is_waiting = now, shown + 1, False
        if shown == call.arguments.count:
            return
        ticks.open()
        news = ticks.follow(time.monotonic() + call.arguments.interval)


def _say_away(screen: Screen, problem: Unreachable, terminal: Terminal | None, *, is_told: bool) -> None:
    text = f"{problem.message}; trying again"
    if terminal:
        _draw(
            screen,
            terminal,
            lambda on: [Part(0, "", [one]) for one in prose_lines([text], room=on.columns, hang=0)],
        )
    elif not is_told:
        screen.say(text)


def read(call: Call, ticks: Ticks) -> Reading:
    """Ask for the status and all pods with their counters."""
    status = call.client.get("/v1/status")
    pods = call.client.get("/v1/pods", counters="true")
    with known_shape():
        return Reading(
            at_s=pods["counters_at_s"],
            status=status,
            pods=tuple(pods["pods"]),
            rates_bps=ticks.rates_bps(status["loop"]["units"]),
            news=tuple(ticks.news),
            note=_note(ticks),
        )


def _note(ticks: Ticks) -> str:
    if ticks.problem:
        return f"rates are of one tick, and decisions between two pictures are not seen: {ticks.problem}"
    return f"{ticks.missed} ticks were missed: this reader is too slow" if ticks.missed else ""


def _show(
    call: Call, before: Reading | None, now: Reading, news: list[Json], *, terminal: Terminal | None
) -> None:
    parts = partial(picture, before=before, now=now, most_pods=call.arguments.pods)
    if call.wants_json:
        rates = {pod["uid"]: pod_rates(before, pod, now.at_s) for pod in now.pods}
        call.screen.json_line(
            "top", {"status": now.status, "levels": now.rates_bps, "pods": rates, "decisions": news}
        )
    elif terminal:
        _draw(call.screen, terminal, parts)
    else:
        call.screen.lines([*fitted(list(parts(call.screen)), sys.maxsize), []])
    call.screen.out.flush()


def _draw(screen: Screen, terminal: Terminal, parts: Callable[[Screen], Iterable[Part]]) -> None:
    """The last column stays free: clearing the rest of a full line would take its last character."""
    size, text = shutil.get_terminal_size((100, 24)), StringIO()
    sheet = screen.through(text)
    sheet.columns = columns = min(size.columns - 1, MOST_USEFUL)
    sheet.lines(clipped(line, columns, sheet.mark) for line in fitted(list(parts(sheet)), size.lines))
    terminal.draw(text.getvalue())
