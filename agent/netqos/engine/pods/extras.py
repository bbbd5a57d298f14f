"""Decide a pod's packet rates and bursts, the extras beside its bandwidth limits (docs/annotations.md).

Each comes from one annotation, or from a workload's `limits`. An invalid annotation keeps its last good value.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace

from netqos.engine.pods.limits import LAST_GOOD_SUFFIX, OVERRIDE, UNKNOWN_TOTAL, WORKLOAD, ChosenLimit
from netqos.engine.pods.namespace_policy import NOT_ALLOWED, Permissions
from netqos.engine.pods.precedence import RankedInput, choose
from netqos.errors import Rejected
from netqos.koordinator.annotations import BURSTS, PACKET_RATES, display_value
from netqos.model.composed import NO_EXTRA, AppliedExtra, Choice
from netqos.model.health import Finding, warning
from netqos.model.inputs import PodFacts
from netqos.model.levels import Direction, Level
from netqos.model.quantities import bytes_per_s, format_bandwidth, parse_burst, parse_packet_rate
from netqos.parsing.issues import Code
from netqos.parsing.plain_numbers import separator_warning

MAX_BURST_S = 5
"""A burst is at most this many seconds' worth of its limit."""


class ExtrasResolver:
    """Resolves one pod's extras, and collects the `findings` and the `accepted` value of each annotation."""

    def __init__(self, facts: PodFacts, last_good: Mapping[str, int]) -> None:
        """`last_good` is the pod's previous `accepted`."""
        self._facts = facts
        self._last_good = last_good
        self.accepted: dict[str, int] = {}
        self.findings: list[Finding] = []

    def packet_rate(self, direction: Direction, level: Level, level_rate: int | None) -> AppliedExtra:
        """Return the lower of the pod's own packet rate and `level_rate`, which every pod of its level has."""
        configured = self._facts.direct_packet_rates[direction]
        own = self._read(PACKET_RATES[direction], configured, parse_packet_rate)
        if level_rate is None:
            return _applied(own)
        source = f"policy.levels.{level.name.lower()}.{direction.value}PodPacketRate"
        of_level = RankedInput(source=source, value=format_bandwidth(level_rate), result=level_rate)
        if own is None or own.result is None or 0 < own.result <= level_rate:
            return _applied(own, of_level)
        return _applied(of_level, replace(own, reason=own.reason or "it can only lower the level's rate"))

    def burst(self, direction: Direction, limit: ChosenLimit, access: Permissions) -> AppliedExtra:
        """Return the part of the pod's burst that its limit and its namespace allow."""
        own = self._read(BURSTS[direction], self._facts.direct_bursts[direction], parse_burst)
        if own is None or not own.result:
            return _applied(own)
        if not access.rule.burst:
            reason = f"a burst is not allowed in {access.place}"
            self._warn(NOT_ALLOWED, own.source, reason, "remove it, or set burst: true in policy.namespaces")
            return _unused(own, "rejected", reason)
        if limit.applied.source == OVERRIDE:
            return _unused(own, "shadowed", "an override has no burst")
        # The webhook knows no total, and must not warn about a burst that is fine on the node.
        if any(finding.code == UNKNOWN_TOTAL for finding in limit.findings):
            return _unused(own, "shadowed", "the limit is a percentage of an unknown total")
        if limit.applied.bps is None:
            reason = f"the burst has no effect, because netqos applies no {direction.pod_word} limit"
            self._warn("burst-adjusted", own.source, reason, "set a limit, or remove the burst")
            return _unused(own, "shadowed", reason)
        return _applied(self._capped(own, direction, limit.applied.bps))

    def _capped(self, burst: RankedInput[int], direction: Direction, limit_bps: int) -> RankedInput[int]:
        max_bytes = MAX_BURST_S * bytes_per_s(limit_bps)
        if (burst.result or 0) <= max_bytes:
            return burst
        reason = (
            f"the {direction.pod_word} burst is lowered to {format_bandwidth(max_bytes)} bytes, "
            f"which is {MAX_BURST_S} seconds at the limit of {format_bandwidth(limit_bps)}"
        )
        self._warn(
            "burst-adjusted", burst.source, reason, "lower the burst, which is in bytes, or raise the limit"
        )
        return replace(burst, result=max_bytes, reason=burst.reason or reason)

    def _read(
        self, key: str, configured: int | None, parse: Callable[[object], int]
    ) -> RankedInput[int] | None:
        """Return a workload's `configured` value, or else the annotation `key`. An empty one counts as absent."""
        if configured is not None:
            return RankedInput(source=WORKLOAD, value=format_bandwidth(configured), result=configured)
        if not (text := self._facts.annotations.get(key)):
            return None
        source = f"annotation {key}"
        value = display_value(text)
        try:
            self.accepted[key] = parse(text)
        except Rejected as problem:
            self._warn(Code.LIMIT.value, source, problem.message, problem.hint)
            if key not in self._last_good:
                return RankedInput(source=source, value=value, result=None, reason=problem.message)
            kept = self.accepted[key] = self._last_good[key]
            reason = f"{problem.message}; the last good value {format_bandwidth(kept)} stays"
            return RankedInput(source=source, value=value, result=kept, reason=reason, is_last_good=True)
        if finding := separator_warning(text, subject=self._facts.subject, source=source, parse=parse):
            self.findings.append(finding)
        return RankedInput(source=source, value=value, result=self.accepted[key])

    def _warn(self, code: str, source: str, message: str, hint: str) -> None:
        self.findings.append(warning(code, self._facts.subject, f"{source}: {message}", hint=hint))


def _applied(*inputs: RankedInput[int] | None) -> AppliedExtra:
    if not any(inputs):
        return NO_EXTRA
    winner, choices = choose(filter(None, inputs))
    if winner is None:
        return AppliedExtra(choices=choices)
    source = winner.source + (LAST_GOOD_SUFFIX if winner.is_last_good else "")
    return AppliedExtra(value=winner.result or None, source=source, choices=choices)


def _unused(given: RankedInput[int], verdict: str, reason: str) -> AppliedExtra:
    return AppliedExtra(
        choices=(Choice(source=given.source, value=given.value, verdict=verdict, reason=reason),)
    )
