"""Assert how much of a small UDP flood passes a pod's limits."""

from __future__ import annotations

from collections.abc import Mapping

from netqos.model.levels import Direction
from netqos.rig.meter import Meter, udp_framing
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic, arriving
from testbed.rates import Bounds, assert_rates
from testbed.waiting import wait_until

_PAYLOAD = 1200


def assert_flood(
    rig: Rig, pod: str, expected: Mapping[Direction, Bounds], *, offered_bps: int = 10_000_000
) -> None:
    """Flood the given directions at once, and assert the rates at the receivers."""
    sources = {
        direction.value: arriving(rig, pod, direction, framing=udp_framing(_PAYLOAD))
        for direction in expected
    }
    datagrams = Datagrams(rate_bps=offered_bps, payload=_PAYLOAD, segments=1)
    with Traffic(rig) as traffic, Meter(rig.wire, sources) as meter:
        for direction in expected:
            traffic.udp(pod, datagrams, towards_pod=direction is Direction.RX).start()
        # Traffic must pass, and use up the limiter's burst.
        wait_until(lambda: all(max(counts, default=0) > 100_000 for counts in meter.series().counts.values()))
        assert_rates(
            meter, {direction.value: bounds for direction, bounds in expected.items()}, settle_s=0, windows=2
        )
