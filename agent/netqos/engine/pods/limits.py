"""A pod's limit in one direction: the first input that gives one, and what stays when an input is wrong (contract 1.2).

A rejected annotation keeps the last good value of the same annotation; where it never had one, the next line counts. An
override hides what the annotations say but does not make anybody forget it.

Calico's annotation is the exception to first match: it also caps the other annotations. The clsact qdisc that shapes a
pod's ingress keeps Calico from adding its own limiter, and the result must not depend on which of the two came first.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from netqos.engine.pods.precedence import Line, absent, choose
from netqos.koordinator.annotations import CALICO_BANDWIDTHS, LimitCandidate, plain
from netqos.model.composed import AppliedLimit, Choice
from netqos.model.health import Finding, info, warning
from netqos.model.inputs import Override, Percent, PodFacts
from netqos.model.levels import Direction
from netqos.model.quantities import format_bandwidth, resolve

OVERRIDE, WORKLOAD, NOBODY = "override", "workload", "none"
LAST_GOOD_SUFFIX = " (last good)"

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

LastLimit = tuple[int, str] | None
LimitLine = Line[int] | Choice


@dataclass(frozen=True, slots=True, kw_only=True)
class ChosenLimit:
    """The limit in force, and what to remember of the annotations: the last good value, 0 for "no limit"."""

    applied: AppliedLimit
    last_good: LastLimit = None
    findings: tuple[Finding, ...] = ()


@dataclass(frozen=True, slots=True)
class Left:
    """Which annotations netqos does not enforce.

    `limiter` describes the CNI's limiter that enforces the kubernetes.io annotation and Calico's; empty without one.
    `is_switched_off`: the configuration leaves the kubernetes.io annotation to other software.
    """

    limiter: str = ""
    is_switched_off: bool = False

    @property
    def to_cni(self) -> str:
        """The reason for leaving an annotation to the CNI's limiter; empty without one."""
        return f"left to the CNI, which enforces it by {self.limiter}" if self.limiter else ""

    @property
    def why(self) -> str:
        """The reason for not enforcing the kubernetes.io annotation; empty if netqos enforces it."""
        return "left to others: kubernetes.annotations is false" if self.is_switched_off else self.to_cni


TO_NOBODY = Left()


def choose_limit(
    facts: PodFacts,
    candidates: tuple[LimitCandidate, ...],
    direction: Direction,
    *,
    override: Override | None,
    total_bps: int | None,
    last_good: LastLimit,
    left: Left = TO_NOBODY,
) -> ChosenLimit:
    """The limit of a pod in one direction. `total_bps` is what a percentage is of, None: unknown.

    `left` says which annotations are left to other software.
    """
    own = _workload(facts, direction) if not facts.namespace else ()
    left_text = _text_left(facts, direction) if left.why else ""
    if not candidates and not own and override is None and not left_text:
        return _UNLIMITED[direction]
    lines = _annotations(candidates, direction, total_bps, last_good) if facts.namespace else ()
    if lines and left_text:
        lines = (*lines[:-1], _left(_ANNOTATIONS[direction][-1], left_text, left.why))
    calico = _calico(candidates, direction, last_good, left)
    if lines and calico is not None:
        lines = _with_calico(lines, calico)
    annotated, _ = choose(lines)
    winner, record = choose((_override(override, direction), *own, *lines))
    applied = _applied(winner, record)
    return ChosenLimit(
        applied=applied,
        last_good=None
        if annotated is None or annotated.result is None
        else (annotated.result, annotated.source),
        findings=(
            *_of_unknown_total(facts, candidates, total_bps),
            *(_told(facts, line) for line in lines[-1:] if left_text and not left.is_switched_off),
            *_calico_findings(facts, calico, winner, left),
            *_above_total(facts, applied, direction, total_bps),
        ),
    )


def _override(override: Override | None, direction: Direction) -> LimitLine:
    bps = None if override is None else override.limits[direction]
    if override is None or bps is None:
        return absent(OVERRIDE)
    return Line(source=OVERRIDE, value=format_bandwidth(bps), result=bps, reason=override.reason)


def _workload(facts: PodFacts, direction: Direction) -> tuple[LimitLine, ...]:
    bps = facts.direct_limits[direction]
    if bps is None:
        return (absent(WORKLOAD),)
    return (Line(source=WORKLOAD, value=format_bandwidth(bps), result=bps),)


def _annotations(
    candidates: tuple[LimitCandidate, ...],
    direction: Direction,
    total_bps: int | None,
    last_good: LastLimit,
) -> tuple[LimitLine, ...]:
    def line(source: str) -> LimitLine:
        found = next((one for one in candidates if one.source.startswith(source)), None)
        return absent(source) if found is None else _asked(found, total_bps, last_good)

    return tuple(line(source) for source in _ANNOTATIONS[direction])


def _text_left(facts: PodFacts, direction: Direction) -> str:
    return facts.annotations.get(_ANNOTATIONS[direction][-1].removeprefix("annotation "), "")


def _left(source: str, text: str, why: str) -> Choice:
    return Choice(source=source, value=plain(text), verdict="shadowed", reason=why)


def _calico(
    candidates: tuple[LimitCandidate, ...], direction: Direction, last_good: LastLimit, left: Left
) -> LimitLine | None:
    """Return the line for Calico's annotation, or None if the pod has none."""
    found = next((one for one in candidates if one.source == _CALICO[direction]), None)
    if found is None:
        return None
    return _left(found.source, found.value, left.to_cni) if left.limiter else _asked(found, None, last_good)


def _with_calico(lines: tuple[LimitLine, ...], calico: LimitLine) -> tuple[LimitLine, ...]:
    """Put Calico's line before the kubernetes.io line, as Calico does, or first if it lowers an earlier limit."""
    *earlier, kubernetes = lines
    rival, _ = choose(earlier)
    bps = calico.result if isinstance(calico, Line) else None
    if bps and rival is not None and (not rival.result or bps < rival.result):
        return (calico, *lines)
    return (*earlier, calico, kubernetes)


def _calico_findings(
    facts: PodFacts, calico: LimitLine | None, winner: Line[int] | None, left: Left
) -> Iterator[Finding]:
    if calico is not None and left.limiter:
        yield _told(facts, calico)
    elif winner is not None and winner is calico and winner.result:
        yield info(
            "calico-limit-adopted",
            facts.subject,
            f"netqos applies {winner.source} ({format_bandwidth(winner.result)}) because no Calico limiter was "
            "found on the pod's interface; Calico's burst and peak rate do not apply, and traffic within the node "
            "is not limited",
        )


def _told(facts: PodFacts, line: LimitLine) -> Finding:
    return info("limited-by-cni", facts.subject, f"{line.source} ({line.value}) is {line.reason}")


def _asked(candidate: LimitCandidate, total_bps: int | None, last_good: LastLimit) -> Line[int]:
    why = _refusal(candidate, total_bps)
    if not why:
        bps = resolve(candidate.amount or 0, total_bps or 0)
        return Line(source=candidate.source, value=candidate.value, result=bps)
    if last_good is None or not last_good[1].startswith(candidate.source):
        return Line(source=candidate.source, value=candidate.value, result=None, reason=why)
    bps, source = last_good
    why = f"{why}; the last good value {format_bandwidth(bps)} stays"
    return Line(source=source, value=candidate.value, result=bps, reason=why, is_last_good=True)


def _refusal(candidate: LimitCandidate, total_bps: int | None) -> str:
    if candidate.amount is None:
        return "it is not valid" if candidate.finding is None else candidate.finding.message
    if _is_of_unknown(candidate, total_bps):
        return "it is a percentage of the total, which is unknown"
    return ""


def _is_of_unknown(candidate: LimitCandidate, total_bps: int | None) -> bool:
    return isinstance(candidate.amount, Percent) and total_bps is None


def _of_unknown_total(
    facts: PodFacts, candidates: tuple[LimitCandidate, ...], total_bps: int | None
) -> Iterator[Finding]:
    for candidate in candidates:
        if _is_of_unknown(candidate, total_bps):
            yield warning(
                "limit-of-unknown-total",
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
        f"{format_bandwidth(total_bps)}, so it never holds anything back",
        hint="a limit is bits per second: 10M is ten megabits",
    )


def _applied(winner: Line[int] | None, record: tuple[Choice, ...]) -> AppliedLimit:
    if winner is None:
        return AppliedLimit(bps=None, source=NOBODY, choices=record)
    source = winner.source + (LAST_GOOD_SUFFIX if winner.is_last_good else "")
    return AppliedLimit(bps=winner.result or None, source=source, choices=record)


_UNLIMITED = {
    direction: ChosenLimit(
        applied=AppliedLimit(
            bps=None,
            source=NOBODY,
            choices=(absent(OVERRIDE), *(absent(source) for source in _ANNOTATIONS[direction])),
        )
    )
    for direction in Direction
}
