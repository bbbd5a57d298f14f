"""What the fast loop reads of one tree; it costs the same with 3 leaves and with 3000.

A sample is the three levels and the root, a glance the total alone. For the IFB both also read the uplinks, whose
packets for the node itself never come there; a sample no more often than the loop measures that.

The fast loop's socket, which never waits, and the questions that it asks again and again.

The kernel answers a netlink request before the call that sends it returns, one datagram for each request, so every
answer is there at once; an answer that is missing means that the object is gone.

Reads counters out of netlink answers that look as earlier ones did, in one step for all of them. Pure.

The kernel answers the same question with the same attributes at the same places, tick after tick. A stencil is cut by
walking them once. It fits for as long as every length and type on the way to each counter is what it was; where one is
not (a packet count passed 32 bits and got an attribute of its own, an error came instead), another is cut.

The trees that the fast loop steers, as they stand in the kernel when it takes hold of them.

Whether what the fast loop moves is still as it left it: bytes are compared, and read only where they differ.

An audit takes any value in the loop's range for the loop's own. Only the loop knows what it wrote last.

The few counters that are read often, and where they are in the kernel's answers. Pure.
"""

from __future__ import annotations

import errno
import math
import os
import socket
import struct
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from netqos.errors import Retryable
from netqos.linux import netlink
from netqos.linux.netlink import Message, Request
from netqos.model.ids import IfName
from netqos.model.levels import Level, PerLevel
from netqos.model.traffic import DEVICE_WINDOW_S, Glance, Unit, UnitSample
from netqos_tc.htb.adjustable import Steered
from netqos_tc.kernel import redirect, tc
from netqos_tc.kernel.reader import Reader
from netqos_tc.model import handles
from netqos_tc.model.specs import ClassSpec

_MESSAGE_HEAD: Final = "IH"  # length and type
_ATTRIBUTE_HEAD: Final = "I"  # both in one


class Place(NamedTuple):
    """Where counters are in a message's body: behind `fixed` bytes, in nested attributes of the types in `path`.

    `form` is what is read at the beginning of the innermost, in the words of `struct`.
    """

    fixed: int
    path: tuple[int, ...]
    form: str


class Stencil:
    """Of some answers in a row, each a whole message."""

    def __init__(self, answers: Sequence[bytes], places: Sequence[Sequence[Place]]) -> None:
        """`places` for each answer, in the kernel's order; an error has none. ValueError where one is not there."""
        heads: dict[int, str] = {}
        counters: dict[int, str] = {}
        self._size = 0
        for answer, wanted in zip(answers, places, strict=True):
            heads[self._size] = _MESSAGE_HEAD
            for place in () if netlink.HEADER.unpack_from(answer)[1] == netlink.ERROR else wanted:
                way = [self._size + offset for offset in _way(answer, place)]
                heads |= {offset - 4: _ATTRIBUTE_HEAD for offset in way}
                counters[way[-1]] = place.form
            self._size += len(answer)
        self._heads = _struct(dict(sorted(heads.items()))).unpack_from
        self._counters = _struct(counters).unpack_from
        self._cut_from = self._heads(b"".join(answers))

    def read(self, answers: Sequence[bytes]) -> tuple[int, ...] | None:
        """All counters in the order of their places; None where the stencil does not fit."""
        row = b"".join(answers)
        return self._counters(row) if len(row) == self._size and self._heads(row) == self._cut_from else None


def _way(answer: bytes, place: Place) -> Iterator[int]:
    """Where the value of each attribute of the path begins."""
    span = netlink.HEADER.size + place.fixed, len(answer)
    for kind in place.path:
        inner = netlink.find(answer, span, kind)
        if inner is None:
            raise ValueError(f"no attribute {place.path} in the kernel's answer")
        span = inner
        yield span[0]
    if span[1] - span[0] < struct.calcsize(f"={place.form}"):
        raise ValueError(f"attribute {place.path} of the kernel's answer is too short")


def _struct(forms: dict[int, str]) -> struct.Struct:
    """What reads each form at its offset."""
    text, end = "=", 0
    for offset, form in forms.items():
        if offset < end:
            raise ValueError("the attributes of the kernel's answer are in another order")
        text += f"{offset - end}x{form}"
        end = offset + struct.calcsize(f"={form}")
    return struct.Struct(text)


_OPTIONS_AT: Final = netlink.HEADER.size + netlink.TCMSG.size + len(netlink.string(netlink.KIND, "htb"))
"""Where the kernel puts the options of a class in its answer (net/sched/sch_api.c, tc_fill_tclass)."""


class Leftover:
    """The moved classes of one tree as they were met last. What is met first counts as left by the loop."""

    def __init__(self, minors: Sequence[int]) -> None:
        """Nothing was met yet."""
        self._met = dict.fromkeys(minors, b"")

    def strange(self, found: Sequence[bytes], written: Steered) -> int | None:
        """The first class, by its minor, that is neither as it was met before nor as it was written; None for none.

        `found` begin with a whole answer for each minor.
        """
        for place, (minor, known) in enumerate(self._met.items()):
            answer = found[place]
            if known and answer.startswith(known, _OPTIONS_AT):
                continue
            if known and _read(answer) != written.classes[minor]:
                return minor
            self._met[minor] = netlink.attribute_at(answer, _OPTIONS_AT)
        return None


def _read(answer: bytes) -> ClassSpec:
    (message,) = netlink.messages(answer)
    return tc.read_class(message).spec


@dataclass(frozen=True, slots=True, kw_only=True)
class Shaped:
    """A device that has a tree: what of it is moved, as planned, and as it was left when the grip was made.

    `receivers` are the devices whose packets the tree meets a part of; empty: it is the device's own tree, for what
    that sends.
    """

    ifindex: int
    name: IfName
    steered: Steered
    left: Steered
    receivers: tuple[int, ...] = ()

    @property
    def unit(self) -> Unit:
        """Its name for the loop."""
        return Unit(handles.kind_on(self.ifindex).direction, self.name)


def standing(reader: Reader, steered: Mapping[int, Steered], uplinks: tuple[int, ...]) -> Iterator[Shaped]:
    """Those of the planned ones that are there with all that is moved."""
    for ifindex, planned in sorted(steered.items()):
        link = reader.link(ifindex)
        met = {minor: reader.our_class(ifindex, minor) for minor in planned.classes}
        specs = {minor: one.spec for minor, one in met.items() if one is not None}
        if link is not None and len(specs) == len(met):
            yield Shaped(
                ifindex=ifindex,
                name=IfName(link.name),
                steered=planned,
                left=planned.as_left(specs),
                receivers=uplinks if ifindex == handles.IFB_INDEX else (),
            )


_IF_STATS_MSG: Final = 12

SENT: Final = Place(netlink.TCMSG.size, (netlink.STATS2, netlink.STATS_BASIC), "Q")
"""The bytes that a class or qdisc has sent."""

WAITING: Final = Place(netlink.TCMSG.size, (netlink.STATS2, netlink.STATS_QUEUE), "III")
"""Of a class or qdisc: packets and bytes that wait, packets dropped."""

RECEIVED: Final = Place(_IF_STATS_MSG, (netlink.LINK64,), "16xQ")
"""The bytes that a device has received."""

LED: Final = Place(netlink.TCAMSG, (netlink.ACT_TAB, 1, netlink.ACT_STATS, netlink.STATS_BASIC), "Q")
"""The bytes that an action has met."""


def leaf(body: bytes) -> tuple[int, int, int, int]:
    """Of a class, from a message without its header: bytes and packets sent, packets dropped, bytes that wait."""
    stats = netlink.find(body, (netlink.TCMSG.size, len(body)), netlink.STATS2) or (0, 0)
    basic, queue = (
        netlink.find(body, stats, netlink.STATS_BASIC),
        netlink.find(body, stats, netlink.STATS_QUEUE),
    )
    sent_bytes, sent_packets = netlink.BASIC.unpack_from(body, basic[0]) if basic else (0, 0)
    _packets, backlog, drops, _requeues, _over = (
        netlink.QUEUE.unpack_from(body, queue[0]) if queue else (0,) * 5
    )
    return sent_bytes, sent_packets, drops, backlog


_DATAGRAM: Final = 8192


class Ask(NamedTuple):
    """A request and the counters that are read of its answer; of an object that `may_lack` none while it does."""

    request: Request
    places: tuple[Place, ...] = ()
    may_lack: bool = False


class Question:
    """Requests that are sent together, as bytes made beforehand. `answers` are the last ones, whole messages."""

    def __init__(self, line: socket.socket, *asks: Ask) -> None:
        """`line` is of `open_line`, and stays the caller's."""
        self._send, self._receive = line.send, line.recv
        self._asks = asks
        self._data = b"".join(one.request.frame(number) for number, one in enumerate(asks, start=1))
        self._sizes = (_DATAGRAM,) * len(asks)
        self._stencil: Stencil | None = None
        self.answers: Sequence[bytes] = ()

    def counters(self) -> tuple[int, ...]:
        """Ask; the counters of all places in their order. `Retryable` where anything is gone or refused."""
        self._exchange()
        while self._stencil is None or (found := self._stencil.read(self.answers)) is None:
            self._accepted()
            try:
                self._stencil = Stencil(self.answers, [one.places for one in self._asks])
            except ValueError as problem:
                raise Retryable(str(problem)) from problem
        return found

    def messages(self) -> list[Message]:
        """Ask; one answer for each request. `Retryable` where anything is gone or refused."""
        self._exchange()
        return self._accepted()

    def _exchange(self) -> None:
        try:
            self._send(self._data)
            self.answers = [*map(self._receive, self._sizes)]
        except BlockingIOError:
            raise Retryable("the kernel gave no answer: a class or a device is gone") from None
        except OSError as problem:
            raise Retryable(f"netlink: {problem.strerror}") from problem

    def _accepted(self) -> list[Message]:
        found = [message for answer in self.answers for message in netlink.messages(answer)]
        for ask, message in zip(self._asks, found, strict=True):
            code, text = netlink.error_of(message) if message.type == netlink.ERROR else (0, "")
            if code and not ask.may_lack:
                name = errno.errorcode.get(code, str(code))
                raise Retryable(f"{name}: {text or os.strerror(code)}: the tree or its device is gone")
        return found


def open_line() -> socket.socket:
    """A socket to the devices of the calling thread's namespace."""
    line = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, 0)
    line.bind((0, 0))
    line.settimeout(0)
    return line


_LEVELS: Final = tuple(handles.LEVELS[level] for level in Level)

SETTLED_S: Final = 0.4
"""How old a path is before it is given up for what others changed: each new one costs an observation of all."""


class Gauge:
    """All of its calls raise `Retryable` when the tree or a device is gone."""

    def __init__(self, line: socket.socket, shaped: Shaped, monotonic: Callable[[], float]) -> None:
        """Nothing is asked yet."""
        self._shaped, self._unit = shaped, shaped.unit
        self._monotonic = monotonic
        self._settled_s = monotonic() + SETTLED_S
        self._leftover = Leftover(_moved(shaped))
        self._due_s = -math.inf
        self._offered_bytes = 0
        tree = _tree(shaped)
        devices = [Ask(tc.get_device_stats(one), (RECEIVED,)) for one in shaped.receivers]
        led = [Ask(one, (LED,), may_lack=True) for one in redirect.get_actions()]
        total = Ask(tc.get_class(shaped.ifindex, handles.TOTAL), (SENT,))
        self._total = Question(line, total, *devices)
        self._levels = Question(line, *tree[: len(_LEVELS)])
        self._tree = Question(line, *tree)
        self._tree_and_devices = Question(line, *tree, *devices, *led)

    def glance(self) -> Glance:
        """What the total has sent; on the IFB also what the devices have received, for the node as well."""
        carried_bytes = sum(self._total.counters())
        return Glance(unit=self._unit, taken_at_s=self._monotonic(), carried_bytes=carried_bytes)

    def sample(self, written: Steered) -> UnitSample:
        """The counters; `Retryable` too where others have moved what was `written`, within `DEVICE_WINDOW_S`."""
        receivers, is_due = len(self._shaped.receivers), self._monotonic() >= self._due_s
        question = self._tree_and_devices if is_due else self._tree
        l0, l1, l2, packets, _bytes, drops, *of_ifb = question.counters()
        now_s, device_bytes = self._monotonic(), None
        if is_due:
            self._check(question.answers, written, now_s)
            self._due_s = now_s + DEVICE_WINDOW_S
        if receivers:
            stayed_bytes, stay, stay_bytes, stay_drops, *around = of_ifb
            packets, drops = packets - stay, max(0, drops - stay_drops)
            if is_due:
                device_bytes = sum(around[:receivers])
                self._offered_bytes = max(0, sum(around[receivers:]) - stayed_bytes - stay_bytes)
        return UnitSample(
            unit=self._unit,
            taken_at_s=now_s,
            level_bytes=PerLevel(l0, l1, l2),
            backlogged=packets > 0,
            device_bytes=device_bytes,
            offered_bytes=self._offered_bytes if receivers else None,
            dropped=drops,
        )

    def ceils(self) -> PerLevel[int]:
        """The levels' ceilings as the kernel has them, in bytes per second."""
        l0, l1, l2 = self._levels.messages()
        return PerLevel(l0, l1, l2).map(lambda one: tc.read_class(one).spec.ceil)

    def _check(self, found: Sequence[bytes], written: Steered, now_s: float) -> None:
        strange = self._leftover.strange(found, written)
        if strange is not None and now_s >= self._settled_s:
            name = handles.text(handles.class_id(strange, self._shaped.ifindex))
            raise Retryable(f"somebody else changed class {name} on {self._unit.device}")


def _moved(shaped: Shaped) -> tuple[int, ...]:
    """The classes that a sample looks at. A total that moves with L0's rate shows there if others move it."""
    return (*_LEVELS, handles.TOTAL) if shaped.steered.parts > 1 else _LEVELS


def _tree(shaped: Shaped) -> list[Ask]:
    """What is moved, and the root; on the IFB also the leaf of what stays in the node."""
    ifindex = shaped.ifindex
    asks = [
        Ask(tc.get_class(ifindex, minor), (SENT,) if minor in _LEVELS else ()) for minor in _moved(shaped)
    ]
    asks.append(Ask(tc.get_root(ifindex), (WAITING,)))
    if shaped.receivers:
        asks.append(Ask(tc.get_class(ifindex, handles.LOCAL), (SENT, WAITING)))
    return asks
