"""Draw a scenario from a seed, without the loads that docs/limits.md excepts or that the rig cannot carry."""

from __future__ import annotations

from dataclasses import replace
from itertools import product
from random import Random

from bench.scenarios.model import HOST, BusyService, Phase, Scenario, Service, Transfer
from bench.scenarios.shares import fair_shares
from bench.service.latency import total_for
from netqos.model.levels import Direction, Level
from netqos.testing.states import M
from testbed.namespaces.open_loop import Demand
from testbed.namespaces.rack_lines import Line

LIGHT_FRACTION = 0.07
"""The part of the total that the services may use together."""
MAX_DELAYED_BPS = 200 * M
"""The highest total with a round trip. Without netem, a process delays the packets."""
BPS_PER_BBR_FLOW = 2 * M
"""BBR keeps six packets of each flow in flight, so no shaper can slow much more than one flow for each Mbit/s."""

_MIN_OWN_SERVICE_BPS = 20 * M
"""A response waits for its pod's next turn, and then takes one. At this share, those take about 1 ms."""

_TOTALS_BPS = tuple(mbps * M for mbps in (100, 100, 150, 200, 200, 400, 600, 1000, 1000))
_MESSAGE_BYTES = (100, 1000, 1000, 8000, 32_000, 32_000)
_GAPS_S = (0.01, 0.02, 0.05)
_DIRECTIONS = ((Direction.TX,), (Direction.RX,), (Direction.TX, Direction.RX))


def draw(seed: int, *, max_total_bps: int = 1000 * M, fixed_total_bps: int | None = None) -> Scenario:
    """Return the scenario of a seed.

    `max_total_bps` is the rate that the machine can carry in small GSO packets. A higher `fixed_total_bps` is possible,
    because TCP makes the packets of a fast flow large.
    """
    random = Random(seed)
    total_bps = random.choice([bps for bps in _TOTALS_BPS if bps <= max_total_bps])
    total_bps = fixed_total_bps or total_bps
    round_trip_ms = random.choice((0, 1, 2, 5, 10)) if total_bps <= MAX_DELAYED_BPS else 0
    directions = random.choice(_DIRECTIONS)
    steady_count = random.choice((0, 1, 1, 2, 3, 4))
    temporary_count = random.choice((1, 2, 3, 4, 6, 8))
    transfers = [
        _transfer(random, f"job{number + 1}", random.choice(directions), total_bps)
        for number in range(steady_count + temporary_count)
    ]
    shared_limit_bps = None
    if random.random() < 0.25:
        shared_limit_bps = total_bps * random.choice((10, 20, 30, 50)) // 100
        transfers = _with_shared_limit(random, transfers)
    steady = transfers[:steady_count]
    temporary = transfers[steady_count:]
    if Direction.RX in directions and random.random() < 0.4:
        downloads = Transfer(name=HOST, direction=Direction.RX, flows=random.choice((1, 3, 8)))
        random.choice((steady, temporary)).append(downloads)
    scenario = Scenario(
        total_bps=total_bps,
        round_trip_ms=round_trip_ms,
        idle_pods=random.choice((0, 0, 20, 90)),
        shared_limit_bps=shared_limit_bps,
        services=_services(random, total_bps),
        steady=tuple(steady),
        temporary=tuple(temporary),
    )
    return _feasible(scenario, max_without_gso_bps=max_total_bps // 5)


def draw_on_line(seed: int, line: Line) -> Scenario:
    """Return a seed's transfers on a data centre's line, beside a busy service below half of its equal share."""
    drawn = without_shared_limit(draw(seed, fixed_total_bps=total_for(line.rate_bps)))
    transfers = drawn.transfers
    scenario = Scenario(total_bps=drawn.total_bps, line=line, idle_pods=drawn.idle_pods, temporary=transfers)
    random = Random(seed)
    direction = random.choice(transfers).direction
    greedy = Transfer(name="greedy", direction=direction)
    share_bps = fair_shares(replace(scenario, steady=(greedy,)), Phase.DURING, direction)[greedy.name]
    demand = Demand(direction=direction, rate_bps=round(share_bps * random.uniform(0.2, 0.45), -6))
    return replace(scenario, services=(BusyService(demand=demand, seed=seed),))


def without_shared_limit(scenario: Scenario) -> Scenario:
    """Remove the shared limit, whose API server cannot run in virtual time."""

    def freed(transfers: tuple[Transfer, ...]) -> tuple[Transfer, ...]:
        return tuple(replace(transfer, is_under_shared_limit=False) for transfer in transfers)

    return replace(
        scenario, shared_limit_bps=None, steady=freed(scenario.steady), temporary=freed(scenario.temporary)
    )


def with_own_service(scenario: Scenario) -> Scenario:
    """Let a steadily uploading pod answer small requests too, which needs flow queues."""
    for transfer in scenario.steady:
        if transfer.direction is not Direction.TX:
            continue
        least_share_bps = fair_shares(scenario, Phase.DURING, Direction.TX)[transfer.name]
        if least_share_bps >= _MIN_OWN_SERVICE_BPS:
            service = Service(
                name=transfer.name, level=transfer.level, request_bytes=100, response_bytes=1000, gap_s=0.02
            )
            return replace(scenario, own_services=(service,))
    return scenario


def _transfer(random: Random, name: str, direction: Direction, total_bps: int) -> Transfer:
    limits_bps = (5 * M, 10 * M, 20 * M, total_bps // 10, total_bps // 4, total_bps // 2)
    return Transfer(
        name=name,
        direction=direction,
        level=random.choices(list(Level), weights=(1, 7, 2))[0],
        flows=random.choice((1, 1, 1, 2, 4, 8, 16)),
        congestion=random.choice(("cubic", "cubic", "bbr")),
        has_gso=direction is Direction.RX or random.random() < 0.75,
        limit_bps=random.choice(limits_bps) if random.random() < 0.25 else None,
    )


def _with_shared_limit(random: Random, transfers: list[Transfer]) -> list[Transfer]:
    level = random.choice((Level.L1, Level.L1, Level.L2))
    members = random.sample(transfers, random.randint(1, min(3, len(transfers))))
    return [
        replace(transfer, level=level, is_under_shared_limit=True) if transfer in members else transfer
        for transfer in transfers
    ]


def _services(random: Random, total_bps: int) -> tuple[Service, ...]:
    services: list[Service] = []
    left_bps = LIGHT_FRACTION * total_bps
    for number in range(random.randint(1, 4)):
        level = Level.L0 if random.random() < 0.2 else Level.L1
        candidates = [
            Service(
                name=f"service{number + 1}",
                level=level,
                request_bytes=request_bytes,
                response_bytes=response_bytes,
                gap_s=gap_s,
            )
            for request_bytes, response_bytes, gap_s in product(_MESSAGE_BYTES, _MESSAGE_BYTES, _GAPS_S)
        ]
        if fitting := [service for service in candidates if service.peak_bps <= left_bps]:
            services.append(random.choice(fitting))
            left_bps -= services[-1].peak_bps
    return tuple(services)


def _feasible(scenario: Scenario, *, max_without_gso_bps: int) -> Scenario:
    """Bound each pod's BBR flows by its share, and keep GSO where single frames would exhaust the CPU."""

    def adjust(transfer: Transfer) -> Transfer:
        shares_bps = [
            fair_shares(scenario, phase, transfer.direction)[transfer.name]
            for phase in Phase
            if transfer in scenario.active(phase)
        ]
        flows = transfer.flows
        if transfer.congestion == "bbr":
            flows = max(1, min(flows, int(min(shares_bps) // BPS_PER_BBR_FLOW)))
        return replace(
            transfer, flows=flows, has_gso=transfer.has_gso or max(shares_bps) > max_without_gso_bps
        )

    return replace(
        scenario, steady=tuple(map(adjust, scenario.steady)), temporary=tuple(map(adjust, scenario.temporary))
    )
