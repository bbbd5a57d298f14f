"""Keep the whole ingress headroom for a job that works in bursts.

Headroom is ingress bandwidth that is left unused, so that the queue outside the node stays empty.
`netqos.engine.control.headroom` needs about half a second to find the right amount, and gives it back in every pause.
A job that fetches for 0.3 s in every second would therefore fill that queue each time.

Here a *load* is a period in which the link is busy. A short one is a *burst*, and a long one is *steady*. Once a burst
has filled the link and paused, the *standby* begins: the largest allowed headroom stays applied, so that the next
bursts meet it from their first packet. Meanwhile every short load gets that much less. The standby ends a minute after
the last burst, or with a steady load.

For example, the job above fills the link from 0 to 0.3 s. At 0.4 s that load has ended, and the standby is set to last
until 60.4 s. The second burst, from 1 to 1.3 s, extends it to 61.4 s. A download that starts at 2 s and goes on ends it
just after 4 s.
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

    The load has lasted from `load_since_s` to `busy_at_s`, and `was_held_back` in at least one window.
    `load_since_s` is None in a pause.
    """

    load_since_s: float | None = None
    busy_at_s: float = 0.0
    was_held_back: bool = False
    standby_until_s: float = 0.0


def update(state: JobBursts, now_s: float, *, is_busy: bool, is_held_back: bool) -> JobBursts:
    """Add one window of measured arrivals, which ends at `now_s`.

    The link `is_busy` if nearly as much arrived as the whole headroom would leave. A load `is_held_back` if it waits on
    the node and takes all that is lent.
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
        # A steady load lasts long enough for the headroom to find the right amount.
        return JobBursts() if has_ended else replace(state, standby_until_s=0.0)
    if not has_ended:
        return state

    # A burst has ended. One that was held back only by the standby prolongs it too, because trying without would
    # cost a service a slow burst every minute.
    standby_until_s = now_s + KEEP_S if state.was_held_back else state.standby_until_s
    return JobBursts(standby_until_s=standby_until_s)
