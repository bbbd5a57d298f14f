"""The phases of a measurement. Times are seconds from its start."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from netqos.cli.kubectl.commands.measure.traffic import LargePlan, Phase, Trial
from netqos.model.levels import Direction

IDLE_S = 2.0
TOGETHER_S, ALONE_S = 4.0, 2.0
"""The measured time with all peers, and with each of two alone."""
WARM_UP_S = 1.5
"""Lets TCP find the rate, and the headroom grow."""
TAIL_S, PAUSE_S = 0.1, 0.4
"""The load outlasts its measurement. After a direction's last load, the line's queue drains."""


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
    """Return each direction with each of two peers alone and then with all, between two idle steps.

    The step with all peers gives the rate. It follows the others without a pause, so that they have emptied a policer's
    bucket. The last step times large requests, whose size is known only after the load.
    """
    alone = [((peer,), ALONE_S) for peer in peers if len(peers) > 1]
    steps = [Step(None, (), 0.0, IDLE_S)]
    for direction in Direction:
        start_s = steps[-1].end_s + PAUSE_S
        for group, seconds in (*alone, (tuple(peers), TOGETHER_S)):
            steps.append(Step(direction, group, start_s, seconds))
            start_s = steps[-1].end_s
    return [*steps, Step(None, (), steps[-1].end_s + PAUSE_S, IDLE_S)]


def plan_large(
    steps: Sequence[Step],
    direction: Direction,
    zero_s: float,
    *,
    servers: Mapping[str, str],
    receivers: Mapping[str, str],
    total_bps: int | None,
) -> LargePlan:
    """Plan a direction's large requests: under the load with all peers, and then on the idle link.

    `servers` has the address that answers requests for each peer, and `receivers` the one to which its load goes.
    """
    *alone, together = (step for step in steps if step.direction is direction)
    loaded = together.phase(zero_s)
    by_peer = {step.peers[0]: step.phase(zero_s) for step in alone}
    if not alone:  # the only peer's rate is that in the middle of the warm-up
        third_s = WARM_UP_S / 3
        by_peer[together.peers[0]] = loaded._replace(
            from_s=loaded.start_s + third_s, until_s=loaded.from_s - third_s
        )
    trials = [
        Trial(peer, servers[peer], receivers[peer], phase.from_s, phase.until_s)
        for peer, phase in by_peer.items()
    ]
    return LargePlan(direction is Direction.TX, trials, [loaded, steps[-1].phase(zero_s)], total_bps)
