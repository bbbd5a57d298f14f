"""netqosctl top: show live level rates, recent decisions and the busiest pods.

On a terminal each frame replaces the previous one; elsewhere frames are appended. Between frames the command follows
the tick stream, to average the levels' rates and catch every decision. Pod rates are differences between two counter
readings, so one reading precedes the first frame.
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
from netqos.cli.commands.base import DONE, Call, expect_schema
from netqos.cli.output.fit import Part, clipped, fitted
from netqos.cli.output.observation import THROTTLED_NOTE
from netqos.cli.output.screen import MAX_WIDTH, Screen, prose_lines
from netqos.cli.output.summary import observes_levels
from netqos.cli.output.terminal import Terminal
from netqos.cli.output.top import Reading, frame, listed_pods, packet_rates, select_pods

MAX_DECISIONS = 50
FIRST_FRAME_S = 0.5
"""How long rates are measured before the first frame. It outlasts the daemon's cache of the counters."""


@dataclass(slots=True)
class _RateAverage:
    seconds: float = 0.0
    bits: defaultdict[str, float] = field(default_factory=lambda: defaultdict(float))

    def add(self, tick: Json) -> dict[str, float]:
        """Add a tick and return the mean rates, weighted by tick length."""
        self.seconds += tick["elapsed_s"]
        for name, bps in tick["rates_bps"].items():
            self.bits[name] += bps * tick["elapsed_s"]
        return {name: bits / self.seconds for name, bits in self.bits.items()}


class Ticks:
    """Follows the tick stream, collecting mean rates and notable decisions. `problem` says why it is closed."""

    def __init__(self, client: StatusClient) -> None:
        """Start without a connection; `open` makes it."""
        self._client = client
        self._stream: LineStream | None = None
        self._contention: dict[tuple[str, str], bool] = {}
        self._averages: defaultdict[tuple[str, str], _RateAverage] = defaultdict(_RateAverage)
        self._means: dict[tuple[str, str], dict[str, float]] = {}
        self.decisions: deque[Json] = deque(maxlen=MAX_DECISIONS)
        self.missed = 0
        self.problem = ""

    def open(self) -> None:
        """Connect, unless already connected."""
        if self._stream is None:
            try:
                self._stream = LineStream(self._client, "/v1/stream")
                self.problem = ""
            except Problem as problem:
                self.problem = problem.message

    def read_until(self, until_s: float) -> list[Json]:
        """Read until the monotonic deadline; return the ticks that changed a ceiling or the contention state."""
        ticks = []
        self._averages.clear()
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
                with expect_schema():
                    ticks += self._add_tick(json.loads(line))
        return ticks

    def rates_bps(self, units: list[Json]) -> dict[str, dict[str, float]]:
        """Sum the rates by direction and level, using each device's latest mean or else the daemon's."""
        rates_by_direction: dict[str, dict[str, float]] = {"tx": {}, "rx": {}}
        for unit in units:
            levels = rates_by_direction[unit["direction"]]
            reported = unit["mean"]["rates_bps"] if unit["mean"] else {}
            for name, bps in (self._means.get((unit["direction"], unit["device"])) or reported).items():
                levels[name] = levels.get(name, 0) + round(bps)
        return rates_by_direction

    def close(self) -> None:
        """Close the stream and discard the means, which would go stale."""
        if self._stream is not None:
            self._stream.close()
        self._stream = None
        self._means.clear()

    def _add_tick(self, tick: Json) -> list[Json]:
        device = (tick["direction"], tick["device"])
        is_notable = (
            tick["changed"] or self._contention.get(device, tick["contention"]) is not tick["contention"]
        )
        self._contention[device] = tick["contention"]
        self._means[device] = self._averages[device].add(tick)
        self.missed += tick["missed"]
        if is_notable:
            self.decisions.append(tick)
        return [tick] if is_notable else []


def run(call: Call) -> int:
    """Show frames until `q`, an interrupt or --count."""
    terminal = Terminal(call.screen.out) if _is_live(call) else None
    session = terminal.held() if terminal else nullcontext()
    with suppress(KeyboardInterrupt), session, closing(Ticks(call.client)) as ticks:
        _watch(call, ticks, terminal)
    return DONE


def _is_live(call: Call) -> bool:
    """Check whether frames can be redrawn in place."""
    return not call.wants_json and call.screen.out.isatty() and os.environ.get("TERM", "dumb") != "dumb"


def _watch(call: Call, ticks: Ticks, terminal: Terminal | None) -> None:
    """Run the refresh loop. After the first frame, an unreachable daemon is retried instead of being an error."""
    before = read(call, ticks)
    ticks.open()
    decisions = ticks.read_until(time.monotonic() + FIRST_FRAME_S)
    shown = 0
    is_waiting = False
    while True:
        call.screen.refit()
        try:
            now = read(call, ticks)
        except Unreachable as problem:
            if not shown:
                raise
            _report_unreachable(call.screen, problem, terminal, already_reported=is_waiting)
            is_waiting = True
        else:
            with expect_schema():
                _show(call, before, now, decisions, terminal=terminal)
            before = now
            shown = shown + 1
            is_waiting = False
        if shown == call.arguments.count:
            return
        ticks.open()
        decisions = ticks.read_until(time.monotonic() + call.arguments.interval)


def _report_unreachable(
    screen: Screen, problem: Unreachable, terminal: Terminal | None, *, already_reported: bool
) -> None:
    text = f"{problem.message}; trying again"
    if terminal:
        _draw(
            screen,
            terminal,
            lambda on: [Part(0, "", [line]) for line in prose_lines([text], room=on.columns, hang=0)],
        )
    elif not already_reported:
        screen.note(text)


def read(call: Call, ticks: Ticks) -> Reading:
    """Fetch the status and all pods with their counters."""
    status = call.client.get("/v1/status")
    pods = call.client.get("/v1/pods", counters="true")
    with expect_schema():
        return Reading(
            at_s=pods["counters_at_s"],
            status=status,
            pods=listed_pods(pods),
            rates_bps=_observed_rates(status) or ticks.rates_bps(status["loop"]["units"]),
            decisions=tuple(ticks.decisions),
            note=f"{THROTTLED_NOTE}; {status['observation']['scope']}"
            if status["observation"]
            else _note(ticks),
        )


def _observed_rates(status: Json) -> dict[str, dict[str, float]]:
    """Return the levels' rates of an observing agent, which has no ticks."""
    return {
        key: {
            name: level["mean_rate_bps"]
            for name, level in direction["levels"].items()
            if observes_levels(status, key)
        }
        for key, direction in status["directions"].items()
        if status["observation"]
    }


def _note(ticks: Ticks) -> str:
    if ticks.problem:
        return f"decisions between updates are not shown: {ticks.problem}"
    return f"{ticks.missed} ticks were missed: this reader is too slow" if ticks.missed else ""


def _show(
    call: Call, before: Reading, now: Reading, decisions: list[Json], *, terminal: Terminal | None
) -> None:
    sort_by = call.arguments.sort_by
    only_throttled = call.arguments.throttled
    parts = partial(
        frame,
        before=before,
        now=now,
        max_pods=call.arguments.pods,
        sort_by=sort_by,
        only_throttled=only_throttled,
    )
    if call.wants_json:
        rated = select_pods(before, now, sort_by=sort_by, only_throttled=only_throttled)
        rates = {pod["uid"]: pod_rates_bps for pod, pod_rates_bps in rated}
        throttling = {pod["uid"]: _throttling(pod) for pod, _ in rated}
        call.screen.json_line(
            "top",
            {
                "status": now.status,
                "levels": now.rates_bps,
                "pods": rates,
                "packets": {pod["uid"]: packet_rates(before, pod, now.at_s) for pod, _ in rated},
                "throttling": throttling,
                "decisions": decisions,
            },
        )
    elif terminal:
        _draw(call.screen, terminal, parts)
    else:
        call.screen.lines([*fitted(list(parts(call.screen)), sys.maxsize), []])
    call.screen.out.flush()


def _throttling(pod: Json) -> Json:
    """Return a pod's throttled share and dropped packets by direction."""
    return {
        key: {
            "share": pod["limits"][word]["throttled_share"],
            "waiting_share": pod["limits"][word]["waiting_share"],
            "shared_share": pod["limits"][word]["shared_throttled_share"],
            "held_by": pod["limits"][word]["held_by"],
            "held_shares": pod["limits"][word]["held_shares"],
            "drops": sum(
                counter["drops"] for counter in pod["counters"] or () if counter["direction"] == key
            ),
        }
        for word, key in (("egress", "tx"), ("ingress", "rx"))
    }


def _draw(screen: Screen, terminal: Terminal, parts: Callable[[Screen], Iterable[Part]]) -> None:
    """Draw a frame. The last column stays empty, because erasing to the end of a full line erases its last cell."""
    size = shutil.get_terminal_size((100, 24))
    text = StringIO()
    buffered = screen.through(text)
    buffered.columns = columns = min(size.columns - 1, MAX_WIDTH)
    buffered.lines(
        clipped(line, columns, buffered.mark) for line in fitted(list(parts(buffered)), size.lines)
    )
    terminal.draw(text.getvalue())
