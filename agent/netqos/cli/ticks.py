"""The stream of the loop's ticks, followed beside other requests: the mean rates of each device, and what was news."""

from __future__ import annotations

import json
import time
from collections import defaultdict, deque
from dataclasses import dataclass, field

from netqos.cli.client import Json, Problem, StatusClient, Unreachable
from netqos.cli.commands.common import known_shape
from netqos.cli.linestream import LineStream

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
