"""An agent that adjusts ceilings once a second, following the rule of terway-qos 0.3 (bpf/qos_tc.c).

The rule's average is the sum of eight 100 ms samples divided by nine, so contention starts at 1.125 times the total.
The excess is taken from L2, then L1, then L0, each down to its guarantee. Spare capacity is returned to L0, then L1,
then L2, each up to its ceiling.

This model is more favourable than the original. Levels are HTB classes with the static tree's queues, which delay
packets where the original's token buckets drop them. Rates are measured after shaping. Values are not rounded to
whole megabytes. A policy applies immediately instead of at the next 5 s tick, and nothing is deleted and recreated.
There is no shared parent class, under which the rule would never detect contention.
"""

from __future__ import annotations

import re
import time
from collections.abc import Mapping
from dataclasses import dataclass

from bench.compare.static import classify_by_level, level_class
from bench.compare.surface import Policy, Reading
from netqos.model.desired import Band
from netqos.model.levels import Direction, Level, PerLevel
from netqos.rig.node import Rig
from netqos.rig.processes import Call, run_tool
from testbed.namespaces.static_shapers import batch, direct_device, inner_burst, queue_bytes

STEP_S = 1.0
_AVERAGE_BIAS = 8 / 9
_SENT = re.compile(r"^class htb (\S+) .*?Sent (\d+) bytes", re.MULTILINE | re.DOTALL)


def step(
    ceilings_bps: PerLevel[int], average_bps: float, *, total_bps: int, bands: PerLevel[Band]
) -> PerLevel[int]:
    """Return the next ceilings. `average_bps` is the actual rate of all levels over the last second."""
    excess = int(average_bps * _AVERAGE_BIAS) - total_bps
    minimum = bands.map(lambda band: band.guarantee_bps)
    if excess > 0:
        l2, excess = _take(ceilings_bps.l2, minimum.l2, excess)
        l1, excess = _take(ceilings_bps.l1, minimum.l1, excess)
        l0, _ = _take(ceilings_bps.l0, minimum.l0, excess)
        return PerLevel(l0, l1, l2)
    spare = -excess
    l0, spare = _give(ceilings_bps.l0, total_bps, spare)
    l1, spare = _give(ceilings_bps.l1, bands.l1.ceiling_bps, spare)
    l2, _ = _give(ceilings_bps.l2, bands.l2.ceiling_bps, spare)
    return PerLevel(l0, l1, l2)


def _take(ceiling: int, minimum: int, excess: int) -> tuple[int, int]:
    taken = min(excess, max(0, ceiling - minimum))
    return ceiling - taken, excess - taken


def _give(ceiling: int, maximum: int, spare: int) -> tuple[int, int]:
    given = min(spare, max(0, maximum - ceiling))
    return ceiling + given, spare - given


class Adapter:
    """One process on the node that measures and adjusts both directions."""

    name = "1 s stepper"
    how = (
        "one step per second by terway-qos's published rule, here on HTB classes, which are gentler than its token "
        "buckets; it enforces no total itself and detects contention above 1.125 times the total"
    )

    def __init__(self) -> None:
        """Start without a process."""
        self._rig: Rig | None = None
        self._call: Call[None] | None = None

    def start(self, rig: Rig) -> None:
        """Keep the rig."""
        self._rig = rig

    def apply(self, policy: Policy) -> None:
        """Set every level to its configured ceiling and start stepping."""
        assert self._rig is not None
        sides = {}
        for direction in Direction:
            total = policy.totals_bps[direction]
            bands = policy.bands[direction]
            device = direct_device(self._rig, direction)
            batch(self._rig, _tree(device, bands))
            classify_by_level(self._rig, policy.pods, direction)
            sides[direction] = _Side(device=device, total_bps=total, bands=bands)
        self._call = self._rig.node.fork(_run, sides)

    @property
    def pid(self) -> int | None:
        """The stepping process."""
        return None if self._call is None else self._call.pid

    def reading(self) -> Reading:
        """Report nothing, so that writes are counted from kernel notifications."""
        return Reading()

    def stop(self) -> None:
        """End the process."""
        if self._call is not None:
            self._call.kill()


@dataclass(frozen=True, slots=True, kw_only=True)
class _Side:
    device: str
    total_bps: int
    bands: PerLevel[Band]


def _tree(device: str, bands: PerLevel[Band]) -> list[str]:
    """Return tc commands for one class per level, with the static tree's queues. L1 is the default class."""
    lines = [f"qdisc add dev {device} root handle 1: htb default {level_class(Level.L1).removeprefix('1:')}"]
    for level, band in zip(Level, bands, strict=True):
        lines.append(_class("add", device, level, band.ceiling_bps))
        lines.append(f"qdisc add dev {device} parent {level_class(level)} bfifo limit {queue_bytes(band)}")
    return lines


def _class(verb: str, device: str, level: Level, bps: int) -> str:
    sizes = f"burst {inner_burst(bps)} cburst {inner_burst(bps)}"
    return f"class {verb} dev {device} parent 1: classid {level_class(level)} htb rate {bps}bit ceil {bps}bit {sizes}"


def _run(sides: Mapping[Direction, _Side]) -> None:
    ceilings = {direction: side.bands.map(lambda band: band.ceiling_bps) for direction, side in sides.items()}
    counts = {direction: _sent_bytes(side.device) for direction, side in sides.items()}
    previous_s = time.monotonic()
    while True:
        time.sleep(max(0.0, previous_s + STEP_S - time.monotonic()))
        elapsed_s = time.monotonic() - previous_s
        previous_s = time.monotonic()
        for direction, side in sides.items():
            count = _sent_bytes(side.device)
            average = (count - counts[direction]) * 8 / elapsed_s
            counts[direction] = count
            updated = step(ceilings[direction], average, total_bps=side.total_bps, bands=side.bands)
            if updated != ceilings[direction]:
                _write(side.device, updated)
                ceilings[direction] = updated


def _sent_bytes(device: str) -> int:
    shown = run_tool(["tc", "-s", "class", "show", "dev", device]).stdout
    return sum(int(sent) for _, sent in _SENT.findall(shown))


def _write(device: str, ceilings: PerLevel[int]) -> None:
    lines = [_class("change", device, level, bps) for level, bps in zip(Level, ceilings, strict=True)]
    run_tool(["tc", "-batch", "-"], text="\n".join(lines) + "\n")
