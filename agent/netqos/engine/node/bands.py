"""Compute each level's guarantee and ceiling for one direction, and report the values that had to be adjusted.

docs/configuration.md describes the steps. The result depends only on the current policy and total; earlier policies
matter only for a value that cannot be parsed (`netqos.engine.node.last_good`). Amounts are bits per second.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass

from netqos.engine.control.allocate import L0_FLOOR_BPS
from netqos.engine.node.last_good import LastClaims, current_claims, unparsed_findings
from netqos.model.composed import LevelClaim
from netqos.model.desired import Band
from netqos.model.health import Finding, warning
from netqos.model.inputs import NodePolicy
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.quantities import format_bandwidth, resolve
from netqos.parsing.issues import Code
from netqos.settings.values import AmountKey, Bound, FileLocation

AmountLocations = Mapping[AmountKey, FileLocation]
NO_LOCATIONS: AmountLocations = {}

DEFAULT_PERCENT = 30
MINIMUM_PERCENT = 1

AmountFormatter = Callable[[int], str]
NO_CLAIMS: LastClaims = PerLevel(None, None, None)


@dataclass(frozen=True, slots=True, kw_only=True)
class BandProblem:
    """A guarantee or ceiling whose applied value differs from the requested one.

    `is_contradiction` is set if the policy conflicts with itself or the total; a file with such a policy is rejected.
    It is False if the only cause is a minimum or default guarantee. `is_shared` is set if the cause is the sum of L1
    and L2.
    """

    level: Level
    bound: Bound
    message: str
    hint: str
    is_contradiction: bool = True
    is_shared: bool = False


def finding_of(problem: BandProblem, applied: str, direction: Direction, places: AmountLocations) -> Finding:
    """Build the warning with the requested and the applied value, and the line if the amount is from a file."""
    place = places.get((problem.level, direction, problem.bound))
    where = f" ({place})" if place is not None else ""
    subject = f"policy {problem.level.name} {direction.value}{where}"
    code = Code.POLICY.value if problem.is_contradiction else "guarantee-adjusted"
    return warning(code, subject, f"{problem.message}; {applied} is applied", hint=problem.hint)


@dataclass(frozen=True, slots=True, kw_only=True)
class Bands:
    """The applied amounts, and the values to persist as the last good ones.

    `problems` are the contradictions, for which a file is rejected. `findings` report every adjustment.
    """

    levels: PerLevel[Band]
    last_good: LastClaims
    problems: tuple[BandProblem, ...] = ()
    findings: tuple[Finding, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class _Request:
    """One level's requested amounts (`guarantee_bps` None: the default), and the bounds on its applied guarantee."""

    enabled: bool
    guarantee_bps: int | None
    ceiling_bps: int
    minimum_bps: int
    applied_ceiling_bps: int

    @property
    def explicit_bps(self) -> int:
        """The requested guarantee within the ceiling; 0 where none is requested."""
        return min(self.guarantee_bps or 0, self.applied_ceiling_bps)


def resolve_bands(
    policy: NodePolicy,
    direction: Direction,
    total_bps: int,
    last_good: LastClaims = NO_CLAIMS,
    *,
    places: AmountLocations = NO_LOCATIONS,
    say: AmountFormatter = format_bandwidth,
) -> Bands:
    """Compute the bands of a merged policy (`merge_policies`) under a known total.

    `places` locate the amounts that come from files, for the findings. `say` formats the amounts in messages.
    """
    claims = current_claims(policy, direction, last_good)
    requests = PerLevel(*(_request(level, claims[level], total_bps) for level in Level))
    levels = _bands(requests, total_bps)
    problems = list(_problems(requests, levels, total_bps, say))

    def applied(problem: BandProblem) -> str:
        band = levels[problem.level]
        return say(band.guarantee_bps if problem.bound is Bound.GUARANTEE else band.ceiling_bps)

    return Bands(
        levels=levels,
        last_good=PerLevel(*claims),
        problems=tuple(problem for problem in problems if problem.is_contradiction),
        findings=(
            *unparsed_findings(policy, direction, claims),
            *(finding_of(problem, applied(problem), direction, places) for problem in problems),
        ),
    )


def _request(level: Level, claim: LevelClaim, total_bps: int) -> _Request:
    guarantee, ceiling = (claim.guarantee, claim.ceiling) if claim.enabled else (None, None)
    ceiling_bps = resolve(ceiling or 0, total_bps) or total_bps
    applied_bps = min(max(ceiling_bps, L0_FLOOR_BPS if level is Level.L0 else 0), total_bps)
    return _Request(
        enabled=claim.enabled,
        guarantee_bps=None if guarantee is None else resolve(guarantee, total_bps),
        ceiling_bps=ceiling_bps,
        minimum_bps=min(-(-total_bps * MINIMUM_PERCENT // 100), applied_bps),
        applied_ceiling_bps=applied_bps,
    )


def _bands(requests: PerLevel[_Request], total_bps: int) -> PerLevel[Band]:
    l0, l1, l2 = requests
    m1, m2 = map(max, _desired_bps(requests, total_bps), (l1.minimum_bps, l2.minimum_bps))
    available_bps = total_bps - l0.minimum_bps
    if m1 + m2 > available_bps:
        scaled_bps = m1 * available_bps // (m1 + m2)
        m1 = min(max(scaled_bps, l1.minimum_bps), available_bps - l2.minimum_bps)
        m2 = available_bps - m1
    m0 = min(total_bps - m1 - m2, l0.applied_ceiling_bps)
    return PerLevel(
        Band(guarantee_bps=m0, ceiling_bps=l0.applied_ceiling_bps),
        Band(guarantee_bps=m1, ceiling_bps=l1.applied_ceiling_bps),
        Band(guarantee_bps=m2, ceiling_bps=l2.applied_ceiling_bps),
    )


def _desired_bps(requests: PerLevel[_Request], total_bps: int) -> tuple[int, int]:
    """Return the guarantees of L1 and L2 with defaults filled in, before the minimum is applied."""

    def desired(own: _Request, other: _Request) -> int:
        if own.guarantee_bps is not None:
            return own.explicit_bps
        left_bps = max(0, total_bps - requests.l0.minimum_bps - other.explicit_bps)
        return min(total_bps * DEFAULT_PERCENT // 100, own.applied_ceiling_bps, left_bps)

    return desired(requests.l1, requests.l2), desired(requests.l2, requests.l1)


def _problems(
    requests: PerLevel[_Request], bands: PerLevel[Band], total_bps: int, fmt: AmountFormatter
) -> Iterator[BandProblem]:
    for level in Level:
        yield from _ceiling_problems(level, requests[level], fmt)
        if level is Level.L0:
            yield from _l0_problems(requests, bands.l0, total_bps, fmt)
        else:
            yield from _guarantee_problems(level, requests[level], fmt)
    yield from _sum_problems(requests, bands, total_bps, fmt)


def _ceiling_problems(level: Level, request: _Request, fmt: AmountFormatter) -> Iterator[BandProblem]:
    requested = fmt(request.ceiling_bps)
    applied = fmt(request.applied_ceiling_bps)
    if request.ceiling_bps > request.applied_ceiling_bps:
        message = f"ceiling {requested} is over the total; allowed: up to {applied}"
        hint = "lower the ceiling, or omit it to allow the whole total"
        yield BandProblem(level=level, bound=Bound.CEILING, message=message, hint=hint)
    elif request.ceiling_bps < request.applied_ceiling_bps:
        message = f"ceiling {requested} is under {applied}, the minimum for the node's own traffic"
        yield BandProblem(level=level, bound=Bound.CEILING, message=message, hint="raise the ceiling of L0")


def _guarantee_problems(level: Level, request: _Request, fmt: AmountFormatter) -> Iterator[BandProblem]:
    requested_bps = request.guarantee_bps
    if requested_bps is None:
        return
    if requested_bps > request.applied_ceiling_bps:
        message = f"guarantee {fmt(requested_bps)} is over its ceiling {fmt(request.applied_ceiling_bps)}"
        hint = "lower the guarantee or raise the ceiling"
        yield BandProblem(level=level, bound=Bound.GUARANTEE, message=message, hint=hint)
    elif requested_bps < request.minimum_bps:
        yield BandProblem(
            level=level,
            bound=Bound.GUARANTEE,
            message=f"guarantee {fmt(requested_bps)} is too small to keep the level from starving",
            hint=f"request at least {MINIMUM_PERCENT}% of the total; Koordinator's CRD sets a missing request to 0",
            is_contradiction=False,
        )


def _sum_problems(
    requests: PerLevel[_Request], bands: PerLevel[Band], total_bps: int, fmt: AmountFormatter
) -> Iterator[BandProblem]:
    """Report the explicit guarantees that were scaled down. One over its ceiling is a contradiction already."""
    both = (requests.l1, requests.l2)
    sum_bps = sum(request.explicit_bps for request in both)
    valid_bps = sum(request.explicit_bps for request in both if request.explicit_bps == request.guarantee_bps)
    for level in (Level.L1, Level.L2):
        requested_bps = requests[level].explicit_bps
        if bands[level].guarantee_bps < requested_bps:
            yield BandProblem(
                level=level,
                bound=Bound.GUARANTEE,
                message=f"the guarantees of L1 and L2 add up to {fmt(sum_bps)} of {fmt(total_bps)}, but every "
                f"level needs {MINIMUM_PERCENT}%, so {level.name} cannot have {fmt(requested_bps)}",
                hint="lower the guarantees of L1 and L2",
                is_contradiction=valid_bps > total_bps - requests.l0.minimum_bps,
                is_shared=True,
            )


def _l0_problems(
    requests: PerLevel[_Request], band: Band, total_bps: int, fmt: AmountFormatter
) -> Iterator[BandProblem]:
    requested_bps = requests.l0.guarantee_bps or 0
    if requested_bps <= band.guarantee_bps:
        return
    others = zip((requests.l1, requests.l2), _desired_bps(requests, total_bps), strict=True)
    left_bps = total_bps - sum(bps for request, bps in others if request.enabled)
    yield BandProblem(
        level=Level.L0,
        bound=Bound.GUARANTEE,
        message=f"a guarantee of {fmt(requested_bps)} is requested, but its ceiling and the guarantees of L1 and "
        f"L2 leave {fmt(band.guarantee_bps)}",
        hint=f"lower the guarantees of L1 and L2; each defaults to {DEFAULT_PERCENT}%",
        is_contradiction=requested_bps > min(left_bps, band.ceiling_bps),
    )
