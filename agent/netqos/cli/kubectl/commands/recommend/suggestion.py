"""Choose a limit from a workload's use in one direction. No I/O."""

from __future__ import annotations

import math
from typing import Literal, NamedTuple

from netqos.cli.kubectl.commands.recommend.usage import Use, period_s
from netqos.cli.output.format import span
from netqos.engine.usage.record import Cause

ABOVE_P95, ABOVE_PEAK = 1.5, 1.2
"""Safety factors. Even a peak is a mean over some time, within which traffic comes in bursts."""

MIN_LIMIT_BPS = 1_000_000
MIN_OBSERVED_S = 24 * 3600
TOLERANCE = 0.1
"""A limit this close to the result stays, because a change restarts the pods."""

ACK_SHARE = 0.06
"""One ACK for every full-size segment is 4.4% of the data's rate with IPv4, and 5.7% with IPv6."""

_WINDOWS_S = {"1d": 86_400, "12h": 43_200, "6h": 21_600, "2h": 7200, "1h": 3600, "30m": 1800, "10m": 600}
_NO_BURSTS = (
    "an L0 or L1 limit is neither set nor lowered without enough one-second peaks, because means hide bursts; "
    "check that Prometheus keeps netqos_pod_peak_bits_per_second"
)
_ONLY_ACKS = "this may be only the ACKs of the other direction, which a limit here would slow"
_OTHER_CAUSES = {
    Cause.PACKET_RATE: "its packet rate",
    Cause.SHARED_LIMIT: "its namespace's shared limit",
    Cause.LEVEL: "its level",
}

Verdict = Literal["set", "raise", "lower", "keep", "too little data"]


class Suggestion(NamedTuple):
    """The suggested limit of each pod, how it compares with today's, and why a change is withheld or what it costs."""

    bps: int | None
    verdict: Verdict
    reason: str = ""
    burst_bytes: int | None = None

    @property
    def is_change(self) -> bool:
        """Whether the limit differs from today's."""
        return self.verdict in {"set", "raise", "lower"}


def suggest(
    use: Use, limit_bps: int | None, window_s: int, *, keeps_bursts: bool, opposite: Use | None = None
) -> Suggestion:
    """Suggest a limit. It needs a day of data, or half of a window that is shorter than two days.

    With `keeps_bursts`, the limit leaves room for the workload's regular one-second peaks. `opposite` is the use
    in the other direction.
    """
    p95_bps = use.p95_bps
    peak_bps = use.peak_bps
    needed_s = min(MIN_OBSERVED_S, window_s / 2)
    if p95_bps is None or peak_bps is None or use.observed_s(window_s) < needed_s:
        return Suggestion(None, "too little data", _explain_lack(use, window_s, needed_s))
    if keeps_bursts:
        peak_bps = max(peak_bps, use.burst_bps or 0)
    needed_bps = max(ABOVE_P95 * p95_bps, ABOVE_PEAK * peak_bps)
    bps = round_up(max(needed_bps, MIN_LIMIT_BPS))
    held_down = _explain_held(use)
    if limit_bps and bps > (1 + TOLERANCE) * limit_bps and (Cause.LIMIT in use.held_by or not held_down):
        return Suggestion(bps, "raise")
    hides_demand = held_down or use.throttled_s
    if hides_demand or (limit_bps and bps >= (1 - TOLERANCE) * limit_bps):
        return Suggestion(limit_bps, "keep", held_down)
    if keeps_bursts and len(use.bursts_bps) * period_s(window_s) < needed_s:
        return Suggestion(limit_bps, "keep", _NO_BURSTS)
    if not limit_bps and needed_bps < MIN_LIMIT_BPS:
        return Suggestion(None, "keep", "a nearly idle direction gets no first limit")
    if opposite is not None and _is_only_acks(use, opposite, keeps_bursts=keeps_bursts):
        return Suggestion(limit_bps, "keep", _ONLY_ACKS)
    return Suggestion(bps, "lower" if limit_bps else "set")


def _is_only_acks(use: Use, opposite: Use, *, keeps_bursts: bool) -> bool:
    pairs = [(use.p95_bps, opposite.p95_bps), (use.peak_bps, opposite.peak_bps)]
    if keeps_bursts:
        pairs.append((use.burst_bps, opposite.burst_bps))
    return bool(opposite.peak_bps) and all((own or 0) <= ACK_SHARE * (other or 0) for own, other in pairs)


def _explain_held(use: Use) -> str:
    """Name the causes other than its own limit that held the workload back; empty if there are none."""
    causes = " and ".join(text for cause, text in _OTHER_CAUSES.items() if cause in use.held_by)
    return causes and (
        f"held back by {causes}, so its use hides its demand and no new limit is suggested; "
        "once that has ended, a shorter --window leaves it out"
    )


def _explain_lack(use: Use, window_s: int, needed_s: float) -> str:
    """Say how much data there is, and name the longest window that it fills."""
    if not use.periods:
        return "no data yet; a pod has counters only where netqos shapes or observes it"
    observed_s = use.observed_s(window_s)
    if use.recent_s and observed_s - use.recent_s <= period_s(window_s):
        observed_s = use.recent_s  # the same data, not rounded up to whole periods
    window = next((text for text, length_s in _WINDOWS_S.items() if length_s <= use.recent_s), None)
    advice = (
        f"--window={window} answers now" if window else "--window=10m answers once a pod has run that long"
    )
    return f"about {span(observed_s)} of data, and {span(needed_s)} needed; {advice}"


def round_up(amount: float) -> int:
    """Round up to two significant digits."""
    unit: int = 10 ** (len(str(round(amount))) - 2)
    return math.ceil(round(amount) / unit) * unit
