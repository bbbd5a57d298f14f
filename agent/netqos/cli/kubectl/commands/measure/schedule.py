"""The phases of a measurement. Times are seconds from its start."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from netqos.cli.kubectl.commands.measure.traffic import Phase
from netqos.model.levels import Direction

IDLE_S = 2.0
TOGETHER_S, ALONE_S = 4.0, 2.0
"""The measured time with all peers, and with each of two alone."""
WARM_UP_S = 1.5
"""Lets TCP find the rate, and the headroom grow."""
TAIL_S, PAUSE_S = 0.1, 0.4
"""The load outlasts its measurement. Then the line's queue drains."""


class Step(NamedTuple):
    """One phase. The link is idle if it has no direction."""

    direction: Direction | None
    peers: tuple[str, ...]
    start_s: float
    seconds: float

    def phase(self, zero_s: float, hosts: Sequence[str] = ()) -> Phase:
        """Return the step for a pod on whose clock the measurement starts at `zero_s`."""
        start_s = zero_s + self.start_s
        from_s = start_s + (WARM_UP_S if self.direction else 0)
        return Phase(start_s, from_s, from_s + self.seconds, from_s + self.seconds + TAIL_S, hosts)

    @property
    def end_s(self) -> float:
        """The end of its traffic."""
        return self.phase(0).end_s


def plan(peers: Sequence[str]) -> list[Step]:
    """Return the idle phase, and then each direction with all peers and, if there are two, with each alone."""
    alone = [((peer,), ALONE_S) for peer in peers if len(peers) > 1]
    steps = [Step(None, (), 0.0, IDLE_S)]
    for direction in Direction:
        for group, seconds in ((tuple(peers), TOGETHER_S), *alone):
            steps.append(Step(direction, group, steps[-1].end_s + PAUSE_S, seconds))
    return steps
