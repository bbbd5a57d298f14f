"""A model of ingress behind a full line."""

from dataclasses import replace

from netqos.engine.control.state import initial_state, loop_policy
from netqos.engine.control.step import step
from netqos.model.desired import NOTHING, Band, DesiredDirection
from netqos.model.levels import Direction, PerDirection, PerLevel
from netqos.model.traffic import Unit, UnitSample
from netqos.settings.values import LoopSettings

M = 10**6
TOTAL, TICK_S, LINE = 1000 * M, 0.02, 1.02
UNIT = Unit(Direction.RX, "netqos-ifb")
LEVELS = DesiredDirection(
    total_bps=TOTAL,
    levels=PerLevel(400, 300, 300).map(lambda mbps: Band(guarantee_bps=mbps * M, ceiling_bps=TOTAL)),
)
DESIRED = replace(NOTHING, directions=PerDirection(tx=LEVELS, rx=LEVELS))


def policy_of(desired=DESIRED, unit=UNIT, **settings):
    return loop_policy(desired, unit, LoopSettings(**settings), lends=True)


class Node:
    """L2 is greedy, and L0 and L1 receive the fixed fractions `others` of the total."""

    def __init__(self, others=(0, 0)):
        self.policy, self.state, self._others = policy_of(), initial_state(), others
        self._sample = UnitSample(
            unit=UNIT,
            taken_at_s=0.0,
            level_bytes=PerLevel(0, 0, 0),
            backlogged=True,
            offered_bytes=0,
            arrived_bytes=0,
        )

    def run(self, seconds, arriving, *, has_backlog=True):
        """Return each tick's headroom. It, and the argument and result of `arriving`, are fractions of the total."""
        return [self._tick(arriving, has_backlog) for _ in range(round(seconds / TICK_S))]

    def _tick(self, arriving, has_backlog):
        last, size = self._sample, TOTAL * TICK_S / 8
        delivered = (self.policy.total_bps - self.state.headroom.bps) / TOTAL
        shares = zip(last.level_bytes, (*self._others, delivered - sum(self._others)), strict=True)
        self._sample = replace(
            last,
            taken_at_s=last.taken_at_s + TICK_S,
            backlogged=has_backlog,
            level_bytes=PerLevel(*(count + round(share * size) for count, share in shares)),
            arrived_bytes=last.arrived_bytes + round(arriving(delivered) * size),
        )
        self.state, self.decision = step(self.state, self._sample, self.policy)
        return self.state.headroom.bps / TOTAL


def losing(excess):
    return lambda delivered: min(LINE, delivered + excess)
