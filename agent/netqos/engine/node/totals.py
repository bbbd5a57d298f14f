"""Determine the node's total bandwidth in each direction from the first source that has one.

The order is: the Node's annotation, the NodeSLO, the node's entry of `node.pools`, the file's own total, the NIC's
speed. With Kubernetes on, the NIC's speed comes before the file's total, because one file then serves many different
nodes, unless that total is above the speed of a paravirtual NIC. The runtime resolves `kubernetes.enable: auto` before
calling this module.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace

from netqos.engine.node.pools import pool_of
from netqos.errors import Rejected
from netqos.model import quantities
from netqos.model.health import Finding, error, info, warning
from netqos.model.ids import IfName
from netqos.model.inputs import NodeFacts, NodePolicy, Toggle, UplinkFacts
from netqos.model.levels import Direction, PerDirection
from netqos.model.quantities import format_bandwidth, parse_bandwidth
from netqos.parsing.issues import Code
from netqos.parsing.plain_numbers import separator_warning
from netqos.settings.values import Settings

ANNOTATION = "annotation"
NODESLO = "nodeslo"
POOL = "pool"
FILE = "file"
NIC = "nic"
UNKNOWN = "unknown"

BANDWIDTH_KEY = "node.koordinator.sh/network-bandwidth"
MIN_TOTAL_BPS = quantities.MIN_TOTAL_BPS
NIC_PERCENT = 98
"""The usable share of the link speed: HTB does not count the preamble, inter-frame gap and FCS."""

SUSPICIOUS_TOTAL_PERCENT = 5
"""A total under this share of the NIC's speed is probably in the wrong unit."""

_ANNOTATION_NAME = f"annotation {BANDWIDTH_KEY}"

LastTotals = PerDirection[tuple[int, str] | None]


@dataclass(frozen=True, slots=True, kw_only=True)
class Totals:
    """The applied totals with their sources (None and `unknown` if there is none), and the findings.

    `own_bps` holds each uplink's own total; None if it shares the node's or has none.
    `annotation_rejection` says why the Node's annotation is not used, in a message that names it.
    """

    bps: PerDirection[int | None]
    sources: PerDirection[str]
    last_good: LastTotals
    findings: tuple[Finding, ...]
    own_bps: Mapping[IfName, PerDirection[int | None]] = field(default_factory=dict)
    annotation_rejection: Finding | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Candidate:
    """One source's total. `bps` is None if the parser rejected and reported it."""

    source: str
    bps: int | None


@dataclass(frozen=True, slots=True, kw_only=True)
class _Annotation:
    """The Node's annotation: its candidate if it is set, the findings about its syntax, and why it is not used."""

    candidates: tuple[Candidate, ...] = ()
    findings: tuple[Finding, ...] = ()
    rejection: Finding | None = None


def resolve_totals(
    *, settings: Settings, slo: NodePolicy | None, node: NodeFacts, last_good: LastTotals
) -> Totals:
    """Choose each direction's total.

    A rejected value falls back to the same source's last good value, and then to the next source.
    """
    annotation = _annotation(node, last_good, is_small_allowed=settings.allow_small_total)
    findings = list(annotation.findings)
    chosen = []
    for direction in Direction:
        candidates = (*annotation.candidates, *_candidates(direction, settings, slo, node))
        total, problems = _first_good(
            candidates, direction, last_good[direction], is_small_allowed=settings.allow_small_total
        )
        chosen.append(total or Candidate(source=UNKNOWN, bps=None))
        findings += problems
        if total is not None and total.source == NIC:
            findings += _replaced_total_findings(candidates, total, direction, node)
    tx, rx = chosen
    findings += _overridden_pool_findings(settings, node, PerDirection(tx=tx, rx=rx))
    return Totals(
        bps=PerDirection(tx=tx.bps, rx=rx.bps),
        sources=PerDirection(tx=tx.source, rx=rx.source),
        last_good=PerDirection(tx=_next_last_good(tx), rx=_next_last_good(rx)),
        findings=tuple(findings),
        annotation_rejection=annotation.rejection,
        own_bps={uplink.name: _own_total(uplink, tx, rx) for uplink in node.uplinks}
        if len(node.uplinks) > 1
        else {},
    )


def _own_total(uplink: UplinkFacts, tx: Candidate, rx: Candidate) -> PerDirection[int | None]:
    """Return an uplink's own total: the configured one, or its speed if the node's total comes from the NICs."""

    def own(total: Candidate, configured_bps: int | None) -> int | None:
        return _by_speed(uplink) if configured_bps is None and total.source == NIC else configured_bps

    return PerDirection(tx=own(tx, uplink.configured.tx), rx=own(rx, uplink.configured.rx))


def with_last_speeds(node: NodeFacts, last: Mapping[IfName, int]) -> NodeFacts:
    """Fill in the last known speed of links that are down, so that a flapping link stays shaped."""
    return replace(
        node, uplinks=tuple(_with_last_speed(uplink, last.get(uplink.name)) for uplink in node.uplinks)
    )


def known_speeds(node: NodeFacts) -> Mapping[IfName, int]:
    """Return the uplink speeds that are known."""
    return {uplink.name: uplink.speed_bps for uplink in node.uplinks if uplink.speed_bps is not None}


def _with_last_speed(uplink: UplinkFacts, last_bps: int | None) -> UplinkFacts:
    is_lost = uplink.present and not uplink.is_up and uplink.speed_bps is None
    return replace(uplink, speed_bps=last_bps) if is_lost else uplink


def configured_total(settings: Settings, direction: Direction) -> int | None:
    """Return the total from the configuration alone, or None if it sets none."""
    own = [uplink.bandwidth[direction] for uplink in settings.uplinks or ()]
    return next((candidate.bps for candidate in _from_file(own, settings, direction)), None)


def speed_mismatch_findings(uplink: UplinkFacts, total_bps: PerDirection[int | None]) -> Iterator[Finding]:
    """Report totals above or far below the NIC's speed. They are still applied."""
    speed_bps = uplink.speed_bps
    for direction in Direction:
        total = total_bps[direction]
        if speed_bps is None or total is None:
            continue
        observed = (
            f"{direction.value} total {format_bandwidth(total)} on a link of {format_bandwidth(speed_bps)}"
        )
        may_exceed_speed = uplink.is_paravirtual or (direction is Direction.RX and uplink.may_receive_more)
        if total > speed_bps and not may_exceed_speed:
            yield error(
                "total-above-nic-speed",
                uplink.name,
                f"{observed}: guarantees cannot be met when the link itself is the bottleneck",
                hint="set a total of at most 98% of the link's speed",
            ).only_in(direction)
        elif total * 100 < speed_bps * SUSPICIOUS_TOTAL_PERCENT:
            yield warning(
                "total-far-below-nic-speed",
                uplink.name,
                f"{observed}: under {SUSPICIOUS_TOTAL_PERCENT}% of the link speed",
                hint="check the unit: totals are bits per second, 10G is ten gigabits",
            )


def last_annotated_bps(last_good: LastTotals) -> int | None:
    """Return the annotation's last accepted total, which is the same for both directions."""
    total = last_good.tx
    return total[0] if total is not None and total[1] == ANNOTATION else None


def _annotation(node: NodeFacts, last_good: LastTotals, *, is_small_allowed: bool) -> _Annotation:
    if node.bandwidth_annotation is None:
        return _Annotation()
    subject = f"node {node.name}"
    fallback_bps = last_annotated_bps(last_good)
    try:
        total_bps = parse_bandwidth(node.bandwidth_annotation, is_total=True)
    except Rejected as problem:
        message = f"{_ANNOTATION_NAME}: {problem.message}; {_outcome(fallback_bps)}"
        invalid = warning(Code.TOTAL.value, subject, message, hint=problem.hint)
        return _Annotation(
            candidates=(Candidate(source=ANNOTATION, bps=None),), findings=(invalid,), rejection=invalid
        )
    rejection = None
    if total_bps < MIN_TOTAL_BPS and not is_small_allowed:
        too_small = _too_small(total_bps, ANNOTATION, Direction.TX, fallback_bps)
        rejection = replace(too_small, message=f"{_ANNOTATION_NAME}: {too_small.message}")
    finding = separator_warning(node.bandwidth_annotation, subject=subject, source=_ANNOTATION_NAME)
    return _Annotation(
        candidates=(Candidate(source=ANNOTATION, bps=total_bps),),
        findings=() if finding is None else (finding,),
        rejection=rejection,
    )


def _candidates(
    direction: Direction,
    settings: Settings,
    slo: NodePolicy | None,
    node: NodeFacts,
) -> Iterator[Candidate]:
    if slo is not None:
        yield from _from_policy(slo, direction, NODESLO)
    if (pool := pool_of(settings, node)) and pool.bandwidth[direction] is not None:
        yield Candidate(source=POOL, bps=pool.bandwidth[direction])
    configured = (*_configured(settings, node, direction), *_from_policy(settings.policy, direction, FILE))
    nic = tuple(_from_nics(node, direction))
    is_nic_first = settings.kubernetes.enable is Toggle.ON and not (
        _is_paravirtual(node) and (_file_total_bps(configured) or 0) > _speed_sum_bps(node)
    )
    yield from (*nic, *configured) if is_nic_first else (*configured, *nic)


def _is_paravirtual(node: NodeFacts) -> bool:
    return all(uplink.is_paravirtual for uplink in node.uplinks if uplink.speed_bps is not None)


def _speed_sum_bps(node: NodeFacts) -> int:
    return sum(uplink.speed_bps or 0 for uplink in node.uplinks)


def _file_total_bps(candidates: tuple[Candidate, ...]) -> int | None:
    return next((candidate.bps for candidate in candidates if candidate.source == FILE), None)


def _replaced_total_findings(
    candidates: tuple[Candidate, ...], nic: Candidate, direction: Direction, node: NodeFacts
) -> Iterator[Finding]:
    """Report a total in the file that the NIC's speed replaces. It is a warning if that speed proves nothing."""
    stated_bps = _file_total_bps(candidates)
    if stated_bps is None or nic.bps is None or stated_bps in {nic.bps, _speed_sum_bps(node)}:
        return
    stated = format_bandwidth(stated_bps)
    yield (warning if _is_paravirtual(node) else info)(
        "total-replaced-by-nic",
        direction.value,
        f"the configured total of {stated} is not used: the NIC's speed takes precedence, "
        f"so the total is {format_bandwidth(nic.bps)}",
        hint=f"if the node carries {stated} in both directions, run `kubectl annotate node {node.name} "
        f"{BANDWIDTH_KEY}={stated}`; for one direction or many nodes, set node.pools (docs/tasks/cloud.md)",
    )


def _overridden_pool_findings(
    settings: Settings, node: NodeFacts, chosen: PerDirection[Candidate]
) -> Iterator[Finding]:
    """Report the totals of the node's entry in `node.pools` that the annotation or the NodeSLO replaces."""
    pool = pool_of(settings, node)
    if pool is None:
        return
    sources = {
        ANNOTATION: (
            f"the Node's {_ANNOTATION_NAME}",
            f"run `kubectl annotate node {node.name} {BANDWIDTH_KEY}-`",
        ),
        NODESLO: ("the NodeSLO", "remove the total from the NodeSLO"),
    }
    for source, (name, step) in sources.items():
        replaced = [
            f"{direction.pod_word} has {format_bandwidth(chosen[direction].bps or 0)} "
            f"instead of {format_bandwidth(pool_bps)}"
            for direction in Direction
            if (pool_bps := pool.bandwidth[direction]) and chosen[direction].source == source
        ]
        if replaced:
            yield info(
                "pool-overridden",
                pool.key,
                f"{name} overrides this entry's total: {', and '.join(replaced)}",
                hint=f"to use the pool's total, {step}",
            )


def _from_policy(policy: NodePolicy, direction: Direction, source: str) -> Iterator[Candidate]:
    if direction in policy.invalid_total:
        yield Candidate(source=source, bps=None)
    elif policy.total[direction] is not None:
        yield Candidate(source=source, bps=policy.total[direction])


def _configured(settings: Settings, node: NodeFacts, direction: Direction) -> Iterator[Candidate]:
    return _from_file([uplink.configured[direction] for uplink in node.uplinks], settings, direction)


def _from_file(own: list[int | None], settings: Settings, direction: Direction) -> Iterator[Candidate]:
    """Yield a sole uplink's total, then `node.bandwidth`, then the sum of the uplinks if each has a total."""
    if len(own) == 1 and own[0] is not None:
        yield Candidate(source=FILE, bps=own[0])
    if settings.bandwidth[direction] is not None:
        yield Candidate(source=FILE, bps=settings.bandwidth[direction])
    known = [bps for bps in own if bps is not None]
    if len(known) == len(own) > 1:
        yield Candidate(source=FILE, bps=sum(known))


def _from_nics(node: NodeFacts, direction: Direction) -> Iterator[Candidate]:
    """Yield the sum of the uplinks' speeds. With several uplinks, a configured total replaces the speed."""
    is_only = len(node.uplinks) == 1
    counted = [
        (_by_speed(uplink), None if is_only else uplink.configured[direction]) for uplink in node.uplinks
    ]
    if any(speed is not None and own is None for speed, own in counted):
        yield Candidate(source=NIC, bps=sum((speed if own is None else own) or 0 for speed, own in counted))


def _by_speed(uplink: UplinkFacts) -> int | None:
    return None if uplink.speed_bps is None else uplink.speed_bps * NIC_PERCENT // 100


def _first_good(
    candidates: tuple[Candidate, ...],
    direction: Direction,
    last: tuple[int, str] | None,
    *,
    is_small_allowed: bool,
) -> tuple[Candidate | None, list[Finding]]:
    findings: list[Finding] = []
    for candidate in candidates:
        is_small = candidate.bps is not None and candidate.bps < MIN_TOTAL_BPS
        if candidate.bps is not None and (is_small_allowed or not is_small):
            return candidate, findings
        fallback_bps = last[0] if last is not None and last[1] == candidate.source else None
        if candidate.bps is not None:
            findings.append(_too_small(candidate.bps, candidate.source, direction, fallback_bps))
        if fallback_bps is not None:
            return Candidate(source=candidate.source, bps=fallback_bps), findings
    return None, findings


def _outcome(fallback_bps: int | None) -> str:
    return (
        "the next source is used"
        if fallback_bps is None
        else f"{format_bandwidth(fallback_bps)} stays in use"
    )


def _too_small(bps: int, source: str, direction: Direction, fallback_bps: int | None) -> Finding:
    return error(
        "total-too-small",
        f"{direction.value} total of {source}",
        f"{format_bandwidth(bps)} is under {format_bandwidth(MIN_TOTAL_BPS)} and could starve the node's own "
        f"traffic; {_outcome(fallback_bps)}",
        hint="totals are bits per second; set node.allowSmallTotal: true to accept it",
    )


def _next_last_good(total: Candidate) -> tuple[int, str] | None:
    """Forget a total that was removed, so that neither an invalid value nor a restart brings it back."""
    return None if total.bps is None else (total.bps, total.source)
