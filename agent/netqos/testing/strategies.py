"""Hypothesis strategies for the desired states that `netqos.engine.compose` can pass to a backend.

They are separate from `netqos.testing.states` so that the builders work without hypothesis. Bandwidths are bits per
second.
"""

from __future__ import annotations

from collections.abc import Sequence

from hypothesis import strategies as st

from netqos.model.desired import DesiredDirection, DesiredPod, DesiredState, DesiredUplink
from netqos.model.inputs import NO_LIMITS
from netqos.model.levels import Level, PerDirection
from netqos.model.rules import IpMatch, Match, PortMatch, PortRange, Protocol, Rule
from netqos.testing import states
from netqos.testing.states import G, M

NAMES = (
    "prod/web",
    "prod/db",
    "batch/crunch",
    "batch/scan",
    "dev/shell",
    "kube-system/dns",
    "nginx",
    "backup",
)
MAX_PODS = 5
MIN_L0_CEILING_BPS = 5 * M
"""L0's ceiling is never below the larger of this value and its guarantee."""


def rates(low_bps: int, high_bps: int) -> st.SearchStrategy[int]:
    """Generate bandwidths in a range, favouring round numbers and the bounds."""
    round_rates = [bps for bps in (M, 10 * M, 100 * M, G, 10 * G, 100 * G) if low_bps <= bps <= high_bps]
    return st.sampled_from([low_bps, high_bps, *round_rates]) | st.integers(low_bps, high_bps)


@st.composite
def directions(draw: st.DrawFn, total_bps: int | None = None) -> DesiredDirection:
    """Generate a valid direction: no guarantee exceeds its ceiling, and at least 1% is left for L0."""
    total = total_bps or draw(rates(10 * M, 400 * G))
    off = draw(st.sets(st.sampled_from([Level.L1, Level.L2]), max_size=1) | st.just(set[Level]()))
    l1 = 0 if Level.L1 in off else draw(rates(1, total * 60 // 100))
    l2 = 0 if Level.L2 in off else draw(rates(1, total * 99 // 100 - l1))
    ceil_1 = total if Level.L1 in off else draw(rates(l1, total))
    ceil_2 = total if Level.L2 in off else draw(rates(l2, total))
    ceil_0 = draw(st.just(total) | rates(min(total, MIN_L0_CEILING_BPS), total))
    l0 = min(total - l1 - l2, ceil_0)
    levels = states.bands((l0, l1, l2), (ceil_0, ceil_1, ceil_2), off=tuple(off))
    return DesiredDirection(total_bps=total, levels=levels)


def limits() -> st.SearchStrategy[PerDirection[int | None]]:
    """Generate a pod's limits, which are usually absent."""
    optional_rate = st.none() | rates(1_000, 40 * G)
    return st.just(NO_LIMITS) | st.builds(
        lambda tx, rx: PerDirection(tx=tx, rx=rx), optional_rate, optional_rate
    )


def matches() -> st.SearchStrategy[Match]:
    """Generate a match on the peer's addresses or ports."""
    networks = st.sampled_from(["10.0.0.0/8", "192.0.2.1/32", "fd00::/8", "2001:db8::7/128"])
    ports = st.integers(0, 65535).flatmap(
        lambda low: st.integers(low, 65535).map(lambda high: PortRange(low=low, high=high))
    )
    return st.builds(
        lambda items: IpMatch(networks=tuple(items)), st.lists(networks, max_size=2, unique=True)
    ) | st.builds(
        lambda items, protocol: PortMatch(
            ranges=tuple(items),
            protocol=protocol,
            expression=",".join(f"{port_range.low}-{port_range.high}" for port_range in items),
        ),
        st.lists(ports, min_size=1, max_size=2),
        st.none() | st.sampled_from(Protocol),
    )


def rules() -> st.SearchStrategy[tuple[Rule, ...]]:
    """Generate up to two valid rules for one direction of a pod."""
    rule = st.builds(
        lambda items, level, dscp, maximum_bps: Rule(
            matches=tuple(items), level=level, dscp=dscp, maximum_bps=maximum_bps
        ),
        st.lists(matches(), min_size=1, max_size=2),
        st.none() | st.sampled_from(Level),
        st.none() | st.integers(0, 63),
        st.none() | rates(100_000, G),
    )
    return st.lists(rule, max_size=2).map(tuple)


@st.composite
def pods(draw: st.DrawFn, names: Sequence[str] = NAMES, *, with_rules: bool = True) -> tuple[DesiredPod, ...]:
    """Generate pods with distinct names and addresses, including dual-stack, addressless and hostNetwork pods."""
    chosen = draw(st.lists(st.sampled_from(names), unique=True, max_size=MAX_PODS))
    generated = []
    for name in chosen:
        number = 10 + names.index(name)
        limit = draw(limits())
        has_rules = with_rules and draw(st.integers(0, 3)) == 0
        given_rules = PerDirection(tx=draw(rules()), rx=draw(rules())) if has_rules else states.NO_RULES
        on_host = draw(st.integers(0, 9)) == 0
        addresses = () if on_host else tuple(f"{prefix}{number}" for prefix in draw(_families()))
        generated.append(
            states.pod(
                name,
                draw(st.sampled_from(Level)),
                addresses=addresses,
                tx_bps=limit.tx,
                rx_bps=limit.rx,
                rules=given_rules,
                cgroup=draw(st.sampled_from(["", None])),
                host_network=on_host,
            )
        )
    return tuple(generated)


def _families() -> st.SearchStrategy[tuple[str, ...]]:
    return st.sampled_from([("10.88.0.",), ("10.88.0.", "fd00:88::"), ("fd00:88::",), ()])


@st.composite
def desired_states(
    draw: st.DrawFn,
    uplink: DesiredUplink | None = None,
    *,
    with_rules: bool = True,
    complete: st.SearchStrategy[bool] | None = None,
) -> DesiredState:
    """Generate states of a node with one uplink, with QoS on or off, known or unknown totals and any mix of pods.

    `uplink` fixes the device, whose totals are replaced. States are complete unless `complete` says otherwise.
    """
    device = uplink or states.uplink()
    tx = draw(_maybe_directions())
    rx = draw(_maybe_directions())
    totals = PerDirection(tx=tx.total_bps, rx=rx.total_bps)
    state = states.node(
        draw(pods(with_rules=with_rules)),
        uplinks=(DesiredUplink(name=device.name, index=device.index, mtu=device.mtu, total_bps=totals),),
        tx=tx,
        rx=rx,
        complete=draw(complete) if complete is not None else True,
    )
    return states.switched_off(state) if draw(st.integers(0, 4)) == 0 else state


def _maybe_directions() -> st.SearchStrategy[DesiredDirection]:
    return st.integers(0, 9).flatmap(
        lambda dice: st.just(states.direction(None)) if dice == 0 else directions()
    )
