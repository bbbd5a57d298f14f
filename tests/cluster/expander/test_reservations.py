"""The autoscaler asks again for pods that have a reservation, because their nodes did not come."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from testbed.cluster.autoscaler import field
from testbed.waiting import wait_until
from tests.cluster.expander.zones import Zones

pytestmark = pytest.mark.timeout(300)


@pytest.fixture
def zones(own_controllers, objects):
    return Zones(objects, own_controllers.start("--expander-listen={expander}").replicas)


def pending(zones, count, **pod_fields):
    return [encoded_pod for _ in range(count) for encoded_pod in zones.pending(**pod_fields)]


def wait_for_the_pod_watch(zones):
    """Fill a domain with a pod. Once the first replica refuses that domain, it has seen all earlier changes of pods."""
    zone = zones.add(capacity={"egress": "1G"})
    probe = zones.pending(egress="1G")
    zones.pending(egress="1G", nodeName=zones.grow(zone, total=2))
    wait_until(lambda: zones.ask({zone: 1}, probe) == [])


def test_a_pod_with_a_reservation_is_not_counted_twice(zones):
    # Each bound has room for four pods, which need a node each.
    for bound in ({"capacity": {"egress": "1G"}}, {"maxNodes": 5}):
        zone = zones.add(**bound)
        deleted, *rest = pending(zones, 4, egress="250M")
        successor, other = pending(zones, 2, egress="250M")
        assert zones.ask({zone: 4}, [deleted, *rest]) == [zone]
        assert zones.ask({zone: 1}, [other]) == []

        # The pod that is not asked for again keeps its part for as long as it waits.
        assert zones.ask({zone: 3}, rest, replica=1) == [zone]
        assert zones.reserved(zone) == [1, 3]
        assert zones.ask({zone: 1}, [other]) == []

        zone = zones.add(**bound)
        assert zones.ask({zone: 4}, [deleted, *rest]) == [zone]
        zones.delete(deleted)
        wait_for_the_pod_watch(zones)
        assert zones.ask({zone: 3}, rest) == [zone]
        assert zones.reserved(zone) == [3]
        assert zones.ask({zone: 4}, [*rest, successor], replica=1) == [zone]
        assert zones.reserved(zone) == [4]
        assert zones.ask({zone: 1}, [other]) == []


def test_a_reservation_follows_its_pods_to_another_domain(zones):
    spot = zones.add(maxNodes=4)
    on_demand = zones.add(maxNodes=4)
    moving = pending(zones, 2)
    assert zones.ask({spot: 2}, moving) == [spot]
    assert zones.ask({spot: 1}, zones.pending()) == [spot]
    assert zones.ask({on_demand: 3}, moving + zones.pending()) == [on_demand]
    assert (zones.reserved(spot), zones.reserved(on_demand)) == ([1], [3])

    # The later reservation no longer waits for the two nodes before its own.
    zones.grow(spot, total=2)
    wait_until(lambda: zones.reserved(spot) == [])
    assert zones.ask({spot: 3}, pending(zones, 3)) == []


def test_replicas_that_race_give_the_freed_room_away_once(zones):
    for _ in range(3):
        zone = zones.add(maxNodes=5)
        reserved = pending(zones, 3)
        assert zones.ask({zone: 3}, reserved) == [zone]
        # Each request has one pod with a reservation and one without. Only one more node fits.
        requests = [[reserved_pod, *zones.pending()] for reserved_pod in reserved[:2]]
        with ThreadPoolExecutor() as pool:
            calls = [
                pool.submit(zones.ask, {zone: 2}, pods, replica=replica)
                for replica, pods in enumerate(requests)
            ]
        assert sorted(call.result() for call in calls) == [[], [zone]]
        assert sum(zones.reserved(zone)) == 4


def test_a_reservation_for_2000_pods_is_small_and_knows_each(zones):
    zone = zones.add(maxNodes=2001)
    pods = [field(1, field(1, b"web-%d" % number)) for number in range(2001)]
    assert zones.ask({zone: 2000}, pods[:2000]) == [zone]
    assert len(json.dumps(zones.status(zone)["scaleUps"])) < 12_000
    assert zones.ask({zone: 1}, pods[2000:]) == []
    assert zones.ask({zone: 1999}, pods[:1999]) == [zone]
    # The last pod is not in the API server, but its node may be coming all the same.
    assert zones.reserved(zone) == [1, 1999]
