"""Amounts of a policy that cannot be applied as written, and their findings."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from netqos.model.health import Finding, warning
from netqos.model.levels import Direction, Level
from netqos.settings.issues import Code
from netqos.settings.values import AmountKey, Bound, Place

Places = Mapping[AmountKey, Place]
NOWHERE: Places = {}


@dataclass(frozen=True, slots=True, kw_only=True)
class BandProblem:
    """One amount that is applied with another value than the policy asks for.

    `is_contradiction`: the policy contradicts itself or the total, so a file with it is refused. False where the only
    cause is a minimum or default guarantee. `is_shared`: the cause is the sum of L1 and L2.
    """

    level: Level
    bound: Bound
    message: str
    hint: str
    is_contradiction: bool = True
    is_shared: bool = False


def finding_of(problem: BandProblem, applied: str, direction: Direction, places: Places) -> Finding:
    """Build the warning with the requested and the applied value, and the line if the amount is from a file."""
    place = places.get((problem.level, direction, problem.bound))
    where = f" ({place})" if place is not None else ""
    subject = f"policy {problem.level.name} {direction.value}{where}"
    code = Code.POLICY.value if problem.is_contradiction else "guarantee-adjusted"
    return warning(code, subject, f"{problem.message}; {applied} is applied", hint=problem.hint)
