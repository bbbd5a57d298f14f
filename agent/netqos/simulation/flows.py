"""Fluid traffic sources (greedy, TCP and UDP), and the parser for their descriptions such as `udp 300M from=1s`.

The TCP source follows CUBIC: slow start, cubic growth, and a reduction to 0.7 at most once per round trip. All
connections of a source share one window, and each lost packet hits one of them. Amounts are bytes and seconds.
"""

from __future__ import annotations

import difflib
import enum
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Protocol, assert_never

from netqos.errors import Rejected
from netqos.model.quantities import parse_bandwidth, strip_bit_unit
from netqos.model.texts import format_value, join_alternatives
from netqos.parsing.scalars import parse_duration

SEGMENT = 1514.0
"""A full frame at an MTU of 1500, as HTB counts it."""

INITIAL_WINDOW = 10 * SEGMENT
MAX_WINDOW = 6 * 1024 * 1024.0
"""The kernel's default for receive buffers (`tcp_rmem`)."""

LOSS_FACTOR = 0.7
CUBIC = 0.4
FRIENDLY = 3 * (1 - LOSS_FACTOR) / (1 + LOSS_FACTOR)
"""From RFC 9438: the cubic constant, and the growth in segments per round trip that matches Reno."""

SOCKET_S = 0.2
"""The amount of data, in seconds, that a constant-rate application can buffer in its socket and send later."""


MAX_QUEUE_DELAY_S = 1.0
"""The cap on queueing delay. A retransmission timer would fire after that."""

DEMAND_EXAMPLES = "greedy, tcp flows=8 rtt=10ms, tcp 50M, udp 300M from=1s until=3s, greedy every=1s on=200ms"
MAX_FLOWS = 10_000
MAX_TIME_S = 600.0
MIN_TIME_S = 0.001


class Kind(enum.Enum):
    """How a source reacts to the network."""

    GREEDY = "greedy"
    TCP = "tcp"
    UDP = "udp"


@dataclass(frozen=True, slots=True, kw_only=True)
class Demand:
    """The description of one source.

    A greedy source always has a backlog. TCP and UDP send at `rate_bps`; TCP without a rate sends as fast as it can.
    The source is active from `start_s` until `end_s` (None: forever), for the first `on_s` of every `every_s`.
    """

    kind: Kind = Kind.GREEDY
    rate_bps: int | None = None
    flows: int = 1
    rtt_s: float = 0.001
    start_s: float = 0.0
    end_s: float | None = None
    every_s: float | None = None
    on_s: float = 0.0

    def is_on(self, now_s: float) -> bool:
        """Return whether the source is active at `now_s`."""
        if now_s < self.start_s or (self.end_s is not None and now_s >= self.end_s):
            return False
        return self.every_s is None or (now_s - self.start_s) % self.every_s < self.on_s


class Source(Protocol):
    """A running traffic source."""

    @property
    def is_elastic(self) -> bool:
        """Whether the source withholds data that does not fit in the queue instead of losing it."""
        ...

    def offer(self, now_s: float, step_s: float, *, queued: float, room: float) -> float:
        """Return the bytes to enqueue in this step, given its `queued` bytes and about `room` bytes of free space."""
        ...

    def told(self, now_s: float, step_s: float, *, sent: float, lost: float) -> None:
        """Receive the bytes that were sent and lost in this step."""
        ...


def source(demand: Demand) -> Source:
    """Create a source for a demand."""
    match demand.kind:
        case Kind.GREEDY:
            return _Greedy(demand)
        case Kind.TCP:
            return _Tcp(demand)
        case Kind.UDP:
            return _Udp(demand)
        case _:
            assert_never(demand.kind)


class _Greedy:
    """An ideal TCP source, which fills the free space in its queue."""

    is_elastic = True

    def __init__(self, demand: Demand) -> None:
        self._demand = demand

    def offer(self, now_s: float, step_s: float, *, queued: float, room: float) -> float:
        del step_s, queued
        return room if self._demand.is_on(now_s) else 0.0

    def told(self, now_s: float, step_s: float, *, sent: float, lost: float) -> None:
        """Ignore feedback."""


class _Udp:
    """A constant-rate source."""

    is_elastic = False

    def __init__(self, demand: Demand) -> None:
        self._demand = demand

    def offer(self, now_s: float, step_s: float, *, queued: float, room: float) -> float:
        del queued, room
        return (self._demand.rate_bps or 0) / 8 * step_s if self._demand.is_on(now_s) else 0.0

    def told(self, now_s: float, step_s: float, *, sent: float, lost: float) -> None:
        """Ignore feedback."""


class _Tcp:
    """All TCP connections of one demand."""

    is_elastic = False

    def __init__(self, demand: Demand) -> None:
        self._demand = demand
        self._flows = max(1, demand.flows)
        self._window = INITIAL_WINDOW * self._flows
        self._slow_start = True
        self._window_at_loss = self._window
        self._lost_at_s = float("-inf")
        self._unsent = 0.0
        self._in_flight = self._queued = 0.0
        self._acks: deque[tuple[float, float]] = deque()
        self._loss_reports: deque[tuple[float, float]] = deque()
        self._rtt_s = demand.rtt_s

    def offer(self, now_s: float, step_s: float, *, queued: float, room: float) -> float:
        del room
        self._receive_feedback(now_s)
        self._fill_send_buffer(now_s, step_s)
        self._queued = queued
        amount = max(0.0, min(self._window - queued - self._in_flight, self._unsent))
        self._unsent -= amount
        return amount

    def told(self, now_s: float, step_s: float, *, sent: float, lost: float) -> None:
        if sent > 0:
            queue_s = min(self._queued / sent * step_s, MAX_QUEUE_DELAY_S)
            self._rtt_s = max(self._demand.rtt_s, step_s / 2) + queue_s
            self._acks.append((now_s + max(self._demand.rtt_s, step_s / 2), sent))
        if lost > 0:
            self._loss_reports.append((now_s + self._rtt_s, lost))
        self._in_flight += sent + lost

    def _receive_feedback(self, now_s: float) -> None:
        """Process the acknowledgements and loss reports that have arrived, and queue lost data again."""
        while self._acks and self._acks[0][0] <= now_s:
            amount = self._acks.popleft()[1]
            self._in_flight -= amount
            self._grow(now_s, amount)
        while self._loss_reports and self._loss_reports[0][0] <= now_s:
            amount = self._loss_reports.popleft()[1]
            self._in_flight -= amount
            self._unsent += amount
            self._shrink(now_s, amount)

    def _fill_send_buffer(self, now_s: float, step_s: float) -> None:
        """Add the data that the application writes in this step."""
        if not self._demand.is_on(now_s):
            self._unsent = 0.0
        elif self._demand.rate_bps is None:
            self._unsent = 1e12
        else:
            rate = self._demand.rate_bps / 8
            self._unsent = min(self._unsent + rate * step_s, rate * max(SOCKET_S, step_s))

    def _grow(self, now_s: float, acked: float) -> None:
        if self._slow_start:
            self._window += acked
        elif acked > 0:
            since_s = now_s - self._lost_at_s
            recovery_s = (self._window_at_loss / self._flows / SEGMENT * (1 - LOSS_FACTOR) / CUBIC) ** (1 / 3)
            cubic = CUBIC * SEGMENT * self._flows * (since_s - recovery_s) ** 3 + self._window_at_loss
            friendly = self._window + FRIENDLY * SEGMENT * self._flows * acked / self._window
            self._window = max(friendly, min(cubic, self._window + acked))
        self._window = min(self._window, MAX_WINDOW * self._flows)

    def _shrink(self, now_s: float, lost: float) -> None:
        """Reduce the window, at most once per round trip including the queueing delay."""
        if now_s - self._lost_at_s < self._rtt_s:
            return
        hit = min(self._flows, max(1.0, lost / SEGMENT))
        self._window_at_loss = self._window
        minimum = 2 * SEGMENT * self._flows
        self._window = max(self._window * (1 - (1 - LOSS_FACTOR) * hit / self._flows), minimum)
        self._slow_start = False
        self._lost_at_s = now_s


def parse_demand(value: object) -> Demand:
    """Parse a kind, an optional rate in bits per second, and options. Raises `Rejected` for invalid input."""
    words = value.split() if isinstance(value, str) else []
    kinds = [kind.value for kind in Kind]
    if not words or words[0].lower() not in kinds:
        raise Rejected(
            f"{format_value(value)} is not a valid demand; allowed: {join_alternatives(kinds)}",
            hint=f"write {DEMAND_EXAMPLES}",
        )
    kind = Kind(words[0].lower())
    rates = [word for word in words[1:] if "=" not in word]
    options = _options([word for word in words[1:] if "=" in word])
    return _validated(Demand(kind=kind, rate_bps=_rate(kind, rates), **options))


def _rate(kind: Kind, words: list[str]) -> int | None:
    words = strip_bit_unit(" ".join(words)).split()
    if len(words) > 1:
        raise Rejected(
            f"unexpected {format_value(words[1])}; allowed: one rate", hint=f"write {DEMAND_EXAMPLES}"
        )
    if not words:
        if kind is Kind.UDP:
            raise Rejected("udp needs a rate in bits/s", hint="write udp 300M")
        return None
    if kind is Kind.GREEDY:
        hint = f"write tcp {words[0]} for a source with a steady rate"
        raise Rejected(f"greedy takes no rate, but {format_value(words[0])} is given", hint=hint)
    return parse_bandwidth(words[0])


def _options(words: list[str]) -> dict[str, Any]:
    options: dict[str, Any] = {}
    for word in words:
        name, _, text = word.partition("=")
        if name not in _OPTIONS:
            close = difflib.get_close_matches(name, _OPTIONS, n=1)
            guess = f" (did you mean {close[0]}?)" if close else ""
            raise Rejected(
                f"unknown option {format_value(name)}{guess}; allowed: {join_alternatives(sorted(_OPTIONS))}",
                hint=f"write {DEMAND_EXAMPLES}",
            )
        field, parse = _OPTIONS[name]
        if field in options:
            raise Rejected(f"{name} is given twice", hint="give it once")
        options[field] = parse(name, text)
    return options


def _time(name: str, text: str) -> float:
    try:
        seconds = parse_duration(text)
    except Rejected as problem:
        raise Rejected(f"{name}: {problem.message}", hint=problem.hint) from None
    least_s = 0.0 if name == "from" else MIN_TIME_S
    if not least_s <= seconds <= MAX_TIME_S:
        raise Rejected(
            f"{name}={text}; allowed: {'0s' if not least_s else '1ms'} to 10m", hint="give a time such as 2s"
        )
    return seconds


def _flows(name: str, text: str) -> int:
    number = int(text) if text.isascii() and text.isdecimal() and len(text) < 7 else 0
    if not 1 <= number <= MAX_FLOWS:
        raise Rejected(f"{name}={text}; allowed: 1 to {MAX_FLOWS}", hint="give a number of connections")
    return number


_OPTIONS: Mapping[str, tuple[str, Callable[[str, str], Any]]] = {
    "flows": ("flows", _flows),
    "rtt": ("rtt_s", _time),
    "from": ("start_s", _time),
    "until": ("end_s", _time),
    "every": ("every_s", _time),
    "on": ("on_s", _time),
}


def _validated(demand: Demand) -> Demand:
    if demand.end_s is not None and demand.end_s <= demand.start_s:
        raise Rejected("until is not after from", hint="give a later until")
    if (demand.every_s is None) != (demand.on_s == 0.0):
        raise Rejected("every and on must be given together", hint="write every=1s on=200ms")
    if demand.every_s is not None and demand.on_s > demand.every_s:
        raise Rejected("on is longer than every", hint="write every=1s on=200ms")
    if demand.kind is not Kind.TCP and (demand.flows != 1 or demand.rtt_s != Demand().rtt_s):
        raise Rejected("flows and rtt apply only to tcp", hint="leave them out, or write tcp")
    return demand
