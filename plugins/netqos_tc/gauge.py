"""What the fast loop reads of one tree; it costs the same with 3 leaves and with 3000.

A sample is the three levels and the root, a glance the total alone. For the IFB both also read the uplinks, whose
packets for the node itself never come there; a sample no more often than the loop measures that.
"""

from __future__ import annotations

import math
import socket
from collections.abc import Callable, Sequence
from typing import Final

from netqos.errors import Retryable
from netqos.model.fleeting import greater, maker
from netqos.model.levels import Level, PerLevel
from netqos.model.traffic import DEVICE_WINDOW_S, Glance, UnitSample
from netqos_tc import answers, counts, hooks, numbers, wire
from netqos_tc.hotline import Ask, Question
from netqos_tc.leftover import Leftover
from netqos_tc.moves import Steered
from netqos_tc.shaped import Shaped

_LEVELS: Final = tuple(numbers.LEVELS[level] for level in Level)
_sample: Final = maker(UnitSample)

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
        devices = [Ask(wire.get_device_stats(one), (counts.RECEIVED,)) for one in shaped.receivers]
        led = [Ask(one, (counts.LED,), may_lack=True) for one in hooks.get_actions()]
        total = Ask(wire.get_class(shaped.ifindex, numbers.TOTAL), (counts.SENT,))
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
            packets, drops = packets - stay, greater(0, drops - stay_drops)
            if is_due:
                device_bytes = sum(around[:receivers])
                self._offered_bytes = max(0, sum(around[receivers:]) - stayed_bytes - stay_bytes)
        return _sample(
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
        return PerLevel(l0, l1, l2).map(lambda one: answers.read_class(one).spec.ceil)

    def _check(self, found: Sequence[bytes], written: Steered, now_s: float) -> None:
        strange = self._leftover.strange(found, written)
        if strange is not None and now_s >= self._settled_s:
            name = numbers.text(numbers.class_id(strange, self._shaped.ifindex))
            raise Retryable(f"somebody else changed class {name} on {self._unit.device}")


def _moved(shaped: Shaped) -> tuple[int, ...]:
    """The classes that a sample looks at. A total that moves with L0's rate shows there if others move it."""
    return (*_LEVELS, numbers.TOTAL) if shaped.steered.parts > 1 else _LEVELS


def _tree(shaped: Shaped) -> list[Ask]:
    """What is moved, and the root; on the IFB also the leaf of what stays in the node."""
    ifindex = shaped.ifindex
    asks = [
        Ask(wire.get_class(ifindex, minor), (counts.SENT,) if minor in _LEVELS else ())
        for minor in _moved(shaped)
    ]
    asks.append(Ask(wire.get_root(ifindex), (counts.WAITING,)))
    if shaped.receivers:
        asks.append(Ask(wire.get_class(ifindex, numbers.LOCAL), (counts.SENT, counts.WAITING)))
    return asks
