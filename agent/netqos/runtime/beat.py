"""One beat for all that the event loop does without an event: being woken costs more than most of those looks."""

from __future__ import annotations

BEAT_S = 0.6
"""Within a second drift is to be repaired, a cgroup that was made anew known, and what changed remembered."""


def until_beat_s(now_s: float) -> float:
    """Seconds from a monotonic time until the next beat: more than 0, at most `BEAT_S`."""
    return BEAT_S - now_s % BEAT_S
