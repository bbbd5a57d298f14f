"""Decide a pod's limit in one direction: the first valid input wins (docs/annotations.md).

An invalid annotation keeps its own last good value; without one, the next input is used. An override hides the
annotations but does not erase their last good value.

Calico's annotation is the exception to first match: it also caps the other annotations. The clsact qdisc that shapes
a pod's ingress keeps Calico from adding its own limiter, and the result must not depend on which of the two came
first.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from netqos.engine.pods.precedence import RankedInput, absent, choose
from netqos.koordinator.annotations import CALICO_BANDWIDTHS, LimitCandidate, display_value
from netqos.model.composed import AppliedLimit, Choice
from netqos.model.health import Finding, info, warning
from netqos.model.inputs import Override, Percent, PodFacts
from netqos.model.levels import Direction
from netqos.model.quantities import format_bandwidth, resolve

OVERRIDE = "override"
WORKLOAD = "workload"
NO_SOURCE = "none"
LAST_GOOD_SUFFIX = " (last good)"
UNKNOWN_TOTAL = "limit-of-unknown-total"

_ANNOTATIONS: Mapping[Direction, tuple[str, ...]] = {
    direction: (
        "annotation koordinator.sh/networkQOS",
        "annotation koordinator.sh/qos-config",
        f"annotation koordinator.sh/{direction.pod_word}-bandwidth",
        f"annotation kubernetes.io/{direction.pod_word}-bandwidth",
    )
    for direction in Direction
}

_CALICO = {direction: f"annotation {CALICO_BANDWIDTHS[direction]}" for direction in Direction}

_RATE_TOLERANCE = 1.01
"""A CNI rounds the annotation's rate, so a limiter this close to it enforces it."""

LastLimit = tuple[int, str] | None
LimitInput = RankedInput[int] | Choice


@dataclass(frozen=True, slots=True, kw_only=True)
class ChosenLimit:
    """The applied limit, and the annotations' value to save as the last good one (0 for unlimited)."""

    applied: AppliedLimit
    last_good: LastLimit = None
    findings: tuple[Finding, ...] = ()


@dataclass(frozen=True, slots=True)
class Delegation:
    """Which annotations netqos does not enforce.

    `limiter` describes the CNI's limiter that enforces the kubernetes.io annotation and Calico's; empty without one.
    `rate_bps` is its rate, if known. `is_switched_off`: the configuration leaves the kubernetes.io annotation to
    other software.
    """

    limiter: str = ""
    is_switched_off: bool = False
    rate_bps: int | None = None

    @property
    def to_cni(self) -> str:
        """The reason for leaving an annotation to the CNI's limiter; empty without one."""
        return f"left to the CNI, which enforces it by {self.limiter}" if self.limiter else ""

    @property
    def why(self) -> str:
        """The reason for not enforcing the kubernetes.io annotation; empty if netqos enforces it."""
        return "left to others: kubernetes.annotations is false" if self.is_switched_off else self.to_cni


NO_DELEGATION = Delegation()


def choose_limit(
    facts: PodFacts,
    candidates: tuple[LimitCandidate, ...],
    direction: Direction,
    *,
    override: Override | None,
    total_bps: int | None,
    last_good: LastLimit,
    left: Delegation = NO_DELEGATION,
) -> ChosenLimit:
    """Return a pod's limit in one direction.

    `total_bps` is the base for percentages, None if unknown. `left` identifies the annotations that other software
    enforces.
    """
    if _is_below_limiter(candidates, direction, last_good, left):
        left = replace(left, limiter="")
    workload_lines = _workload(facts, direction) if not facts.namespace else ()
    delegated_value = _delegated_value(facts, direction) if left.why else ""
    if not candidates and not workload_lines and override is None and not delegated_value:
        return _UNLIMITED[direction]
    lines = _annotations(candidates, direction, total_bps, last_good) if facts.namespace else ()
    if lines and delegated_value:
        lines = (*lines[:-1], _delegated(_ANNOTATIONS[direction][-1], delegated_value, left.why))
    calico = _calico(candidates, direction, last_good, left)
    if lines and calico is not None:
        lines = _with_calico(lines, calico)
    annotated, _ = choose(lines)
    winner, choices = choose((_override(override, direction), *workload_lines, *lines))
    applied = _applied(winner, choices)
    return ChosenLimit(
        applied=applied,
        last_good=None
        if annotated is None or annotated.result is None
        else (annotated.result, annotated.source),
        findings=(
            *_unknown_total_findings(facts, candidates, total_bps),
            *(
                _limited_by_cni(facts, line)
                for line in lines[-1:]
                if delegated_value and not left.is_switched_off
            ),
            *_calico_findings(facts, calico, winner, left),
            *_above_total(facts, applied, direction, total_bps),
        ),
    )


def _is_below_limiter(
    candidates: tuple[LimitCandidate, ...], direction: Direction, last_good: LastLimit, left: Delegation
) -> bool:
    """Return whether the annotation that the CNI would enforce asks for less than its limiter allows.

    The bandwidth plugin reads the annotation only when the pod starts, so it misses every later edit.
    """
    if left.rate_bps is None:
        return False
    sources = (_CALICO[direction], _ANNOTATIONS[direction][-1])
    winner, _ = choose(
        [
            _candidate_input(candidate, None, last_good)
            for candidate in candidates
            if candidate.source in sources
        ]
    )
    return winner is not None and 0 < (winner.result or 0) * _RATE_TOLERANCE < left.rate_bps


def _override(override: Override | None, direction: Direction) -> LimitInput:
    bps = None if override is None else override.limits[direction]
    if override is None or bps is None:
        return absent(OVERRIDE)
    return RankedInput(source=OVERRIDE, value=format_bandwidth(bps), result=bps, reason=override.reason)


def _workload(facts: PodFacts, direction: Direction) -> tuple[LimitInput, ...]:
    bps = facts.direct_limits[direction]
    if bps is None:
        return (absent(WORKLOAD),)
    return (RankedInput(source=WORKLOAD, value=format_bandwidth(bps), result=bps),)


def _annotations(
    candidates: tuple[LimitCandidate, ...],
    direction: Direction,
    total_bps: int | None,
    last_good: LastLimit,
) -> tuple[LimitInput, ...]:
    def line(source: str) -> LimitInput:
        source_candidate = next(
            (candidate for candidate in candidates if candidate.source.startswith(source)), None
        )
        return (
            absent(source)
            if source_candidate is None
            else _candidate_input(source_candidate, total_bps, last_good)
        )

    return tuple(line(source) for source in _ANNOTATIONS[direction])


def _delegated_value(facts: PodFacts, direction: Direction) -> str:
    return facts.annotations.get(_ANNOTATIONS[direction][-1].removeprefix("annotation "), "")


def _delegated(source: str, text: str, why: str) -> Choice:
    return Choice(source=source, value=display_value(text), verdict="shadowed", reason=why)


def _calico(
    candidates: tuple[LimitCandidate, ...], direction: Direction, last_good: LastLimit, left: Delegation
) -> LimitInput | None:
    """Return the line for Calico's annotation, or None if the pod has none."""
    calico_candidate = next(
        (candidate for candidate in candidates if candidate.source == _CALICO[direction]), None
    )
    if calico_candidate is None:
        return None
    return (
        _delegated(calico_candidate.source, calico_candidate.value, left.to_cni)
        if left.limiter
        else _candidate_input(calico_candidate, None, last_good)
    )


def _with_calico(lines: tuple[LimitInput, ...], calico: LimitInput) -> tuple[LimitInput, ...]:
    """Put Calico's line before the kubernetes.io line, as Calico does, or first if it lowers an earlier limit."""
    *earlier, kubernetes = lines
    earlier_winner, _ = choose(earlier)
    bps = calico.result if isinstance(calico, RankedInput) else None
    if bps and earlier_winner is not None and (not earlier_winner.result or bps < earlier_winner.result):
        return (calico, *lines)
    return (*earlier, calico, kubernetes)


def _calico_findings(
    facts: PodFacts, calico: LimitInput | None, winner: RankedInput[int] | None, left: Delegation
) -> Iterator[Finding]:
    if calico is not None and left.limiter:
        yield _limited_by_cni(facts, calico)
    elif winner is not None and winner is calico and winner.result:
        yield info(
            "calico-limit-adopted",
            facts.subject,
            f"netqos applies {winner.source} ({format_bandwidth(winner.result)}), because the pod's interface has no "
            "Calico limiter with that rate and a short or requested burst, or because Calico's eBPF mode lets ingress "
            "skip it; Calico's burst and peak rate do not apply, and traffic within the node is limited only with "
            "limits.withinNode",
        )


def _limited_by_cni(facts: PodFacts, line: LimitInput) -> Finding:
    return info("limited-by-cni", facts.subject, f"{line.source} ({line.value}) is {line.reason}")


def _candidate_input(
    candidate: LimitCandidate, total_bps: int | None, last_good: LastLimit
) -> RankedInput[int]:
    why = _rejection_reason(candidate, total_bps)
    if not why:
        bps = resolve(candidate.amount or 0, total_bps or 0)
        return RankedInput(source=candidate.source, value=candidate.value, result=bps)
    if last_good is None or not last_good[1].startswith(candidate.source):
        return RankedInput(source=candidate.source, value=candidate.value, result=None, reason=why)
    bps, source = last_good
    why = f"{why}; the last good value {format_bandwidth(bps)} stays"
    return RankedInput(source=source, value=candidate.value, result=bps, reason=why, is_last_good=True)


def _rejection_reason(candidate: LimitCandidate, total_bps: int | None) -> str:
    if candidate.amount is None:
        return "the value is invalid" if candidate.finding is None else candidate.finding.message
    if _lacks_total(candidate, total_bps):
        return "it is a percentage of the total, which is unknown"
    return ""


def _lacks_total(candidate: LimitCandidate, total_bps: int | None) -> bool:
    return isinstance(candidate.amount, Percent) and total_bps is None


def _unknown_total_findings(
    facts: PodFacts, candidates: tuple[LimitCandidate, ...], total_bps: int | None
) -> Iterator[Finding]:
    for candidate in candidates:
        if _lacks_total(candidate, total_bps):
            yield warning(
                UNKNOWN_TOTAL,
                facts.subject,
                f"{candidate.source}: {candidate.value} is a percentage of the total, which is unknown",
                hint="set the node's total (node.bandwidth or the NodeSLO), or write a quantity such as 10M",
            )


def _above_total(
    facts: PodFacts, applied: AppliedLimit, direction: Direction, total_bps: int | None
) -> Iterator[Finding]:
    if applied.bps is None or total_bps is None or applied.bps <= total_bps:
        return
    yield info(
        "limit-above-total",
        facts.subject,
        f"the {direction.pod_word} limit {format_bandwidth(applied.bps)} ({applied.source}) is above the node's total "
        f"{format_bandwidth(total_bps)}, so it has no effect",
        hint="check the unit; a limit is bits per second: 10M is ten megabits",
    )


def _applied(winner: RankedInput[int] | None, choices: tuple[Choice, ...]) -> AppliedLimit:
    if winner is None:
        return AppliedLimit(bps=None, source=NO_SOURCE, choices=choices)
    source = winner.source + (LAST_GOOD_SUFFIX if winner.is_last_good else "")
    return AppliedLimit(bps=winner.result or None, source=source, choices=choices)


_UNLIMITED = {
    direction: ChosenLimit(
        applied=AppliedLimit(
            bps=None,
            source=NO_SOURCE,
            choices=(absent(OVERRIDE), *(absent(source) for source in _ANNOTATIONS[direction])),
        )
    )
    for direction in Direction
}
