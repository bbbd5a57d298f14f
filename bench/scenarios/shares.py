"""The rates that the manual promises: guarantees, lending in the order of the levels, and max-min shares in each.

This shares no code with the agent's allocation, so that a fault there cannot hide itself.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from bench.scenarios.model import HOST, Phase, Scenario
from netqos.model.levels import Direction, Level, PerLevel

_GUARANTEES = PerLevel(0.4, 0.3, 0.3)
_HOST_WEIGHT = 4


@dataclass(frozen=True, slots=True, kw_only=True)
class _Demand:
    name: str
    level: Level
    bps: float
    weight: int = 1
    is_under_shared_limit: bool = False


def fair_shares(
    scenario: Scenario,
    phase: Phase,
    direction: Direction,
    *,
    capacity_bps: float | None = None,
    light_bps: Mapping[str, float] | None = None,
) -> dict[str, float]:
    """Return the rate of the host and of each pod in one direction.

    `capacity_bps` is the total less any headroom, which comes out of lent bandwidth only. `light_bps` has the rates
    of those that run no transfer in this direction: messages and ACKs.
    """
    demands = _demands(scenario, phase, direction, light_bps or {})
    shared = _divide(
        scenario.shared_limit_bps or math.inf, [demand for demand in demands if demand.is_under_shared_limit]
    )
    demands = [replace(demand, bps=shared.get(demand.name, demand.bps)) for demand in demands]
    members = {level: [demand for demand in demands if demand.level is level] for level in Level}
    needed = {level: sum(demand.bps for demand in members[level]) for level in Level}
    guaranteed = {level: min(needed[level], _GUARANTEES[level] * scenario.total_bps) for level in Level}
    spare_bps = max(0.0, (capacity_bps or scenario.total_bps) - sum(guaranteed.values()))
    shares: dict[str, float] = {}
    for level in Level:
        lent_bps = min(spare_bps, needed[level] - guaranteed[level])
        spare_bps -= lent_bps
        shares |= _divide(guaranteed[level] + lent_bps, members[level])
    return shares


def _demands(
    scenario: Scenario, phase: Phase, direction: Direction, light_bps: Mapping[str, float]
) -> list[_Demand]:
    demands = {HOST: _Demand(name=HOST, level=Level.L0, bps=light_bps.get(HOST, 0))}
    shared = {transfer.name for transfer in scenario.transfers if transfer.is_under_shared_limit}
    for pod in scenario.pods:
        demands[pod.name] = _Demand(
            name=pod.name,
            level=pod.level,
            bps=light_bps.get(pod.name, 0),
            is_under_shared_limit=pod.name in shared,
        )
    for transfer in scenario.active(phase):
        if transfer.direction is direction:
            demands[transfer.name] = replace(
                demands[transfer.name],
                level=transfer.level,
                bps=transfer.limit_bps or scenario.total_bps,
                weight=_HOST_WEIGHT if transfer.name == HOST else 1,
            )
    return list(demands.values())


def _divide(capacity_bps: float, demands: Sequence[_Demand]) -> dict[str, float]:
    """Divide a capacity by weighted max-min fairness."""
    shares = {}
    weights = sum(demand.weight for demand in demands)
    for demand in sorted(demands, key=lambda demand: demand.bps / demand.weight):
        shares[demand.name] = min(demand.bps, capacity_bps * demand.weight / weights)
        capacity_bps -= shares[demand.name]
        weights -= demand.weight
    return shares
