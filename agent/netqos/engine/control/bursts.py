"""Keep the whole ingress headroom for a job that works in bursts.

`netqos.engine.control.headroom` needs about half a second to find the right amount, and gives it back in every pause.
A job that fetches for 0.3 s in every second would therefore fill the line's queue each time.

So once a short load has filled the link and paused, the next ones get the whole headroom from their first packet.
Meanwhile every short load gets that much less. This ends a minute after the last burst, or with a steady load.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final

PAUSE_S: Final = 0.1
"""A load has ended once the link has not been busy for this long. A shorter gap is a lull within the load."""

MAX_BURST_S: Final = 2.0
"""A longer load is steady. This also bounds the time for which earlier bursts slow a steady transfer."""

KEEP_S: Final = 60.0
"""The headroom is kept for this long after the last burst."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JobBursts:
    """The current load, and the time until which the whole headroom is kept for the next one.

    The load has lasted from `load_since_s` to `busy_at_s`. `load_since_s` is None in a pause.
    """

    load_since_s: float | None = None
    busy_at_s: float = 0.0
    was_held_back: bool = False
    standby_until_s: float = 0.0


def update(state: JobBursts, now_s: float, *, is_busy: bool, is_held_back: bool) -> JobBursts:
    """Add a window. The link `is_busy` if nearly as much arrived as the whole headroom would leave.

    A load `is_held_back` if it waits on the node and takes all that is lent. So a burst that meets the headroom
    prolongs it. Trying without would cost a service a slow burst every minute.
    """
    if is_busy:
        load_since_s = now_s if state.load_since_s is None else state.load_since_s
        state = replace(
            state,
            load_since_s=load_since_s,
            busy_at_s=now_s,
            was_held_back=state.was_held_back or is_held_back,
        )
    if state.load_since_s is None:
        return state

    has_ended = now_s - state.busy_at_s >= PAUSE_S
    is_steady = state.busy_at_s - state.load_since_s > MAX_BURST_S
    if is_steady:
        return JobBursts() if has_ended else replace(state, standby_until_s=0.0)
    if has_ended:
        return JobBursts(standby_until_s=now_s + KEEP_S if state.was_held_back else state.standby_until_s)
    return state
