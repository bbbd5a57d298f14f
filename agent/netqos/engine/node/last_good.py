"""Fill in the last good value for each amount of a policy that could not be parsed."""

from __future__ import annotations

from collections.abc import Iterator

from netqos.model.composed import LevelClaim
from netqos.model.health import Finding, error
from netqos.model.inputs import Amount, NodePolicy
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.quantities import format_amount
from netqos.parsing.issues import Code
from netqos.settings.values import Bound

LastClaims = PerLevel[LevelClaim | None]


def current_claims(policy: NodePolicy, direction: Direction, last_good: LastClaims) -> PerLevel[LevelClaim]:
    """Return each level's amounts as written, so that a percentage still follows the total."""
    return PerLevel(*(_claim(policy, level, direction, last_good[level]) for level in Level))


def unparsed_findings(
    policy: NodePolicy, direction: Direction, claims: PerLevel[LevelClaim]
) -> Iterator[Finding]:
    """Report the replacement of each unparsed amount. The source reports the text itself."""
    for level, claim in zip(Level, claims, strict=True):
        for bound, amount in ((Bound.GUARANTEE, claim.guarantee), (Bound.CEILING, claim.ceiling)):
            if claim.enabled and _is_unparsed(policy, level, direction, bound):
                used = "the default" if amount is None else f"the last good value {format_amount(amount)}"
                yield error(
                    Code.POLICY.value,
                    f"policy {level.name} {direction.value}",
                    f"the {bound.value} cannot be parsed; {used} is used",
                    hint="correct the value named in the NodeSLO's finding",
                )


def _claim(policy: NodePolicy, level: Level, direction: Direction, last: LevelClaim | None) -> LevelClaim:
    def amount(bound: Bound, current: Amount | None, previous: Amount | None) -> Amount | None:
        return previous if previous is not None and _is_unparsed(policy, level, direction, bound) else current

    requested = policy.levels[level]
    last = last or LevelClaim(enabled=False, guarantee=None, ceiling=None)
    return LevelClaim(
        enabled=requested.enabled is True,
        guarantee=amount(Bound.GUARANTEE, requested.guarantee[direction], last.guarantee),
        ceiling=amount(Bound.CEILING, requested.ceiling[direction], last.ceiling),
    )


def _is_unparsed(policy: NodePolicy, level: Level, direction: Direction, bound: Bound) -> bool:
    requested = policy.levels[level]
    directions = requested.unparsed_guarantee if bound is Bound.GUARANTEE else requested.unparsed_ceiling
    return level in policy.invalid or direction in directions
