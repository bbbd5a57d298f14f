"""The expander and a released one count each other's reservations, as during an upgrade or a rollback."""

import contextlib

import pytest

from testbed.cluster.objects import Objects
from tests.cluster.expander.zones import Zones
from tests.compat.release import BEFORE_RESERVED_PODS, LATEST, each_of
from tests.compat.released_controller import EmptyPlane, UpgradedReplica, install_release

pytestmark = [pytest.mark.extended, pytest.mark.timeout(300)]

RELEASED, CURRENT = 0, 1


@each_of([BEFORE_RESERVED_PODS, LATEST])
def test_each_version_counts_the_others_reservations(released, apiserver_programs, tmp_path):
    env = released.unpack(tmp_path)
    flags = ["--expander-listen={expander}"]
    with EmptyPlane(tmp_path / "plane") as plane, contextlib.ExitStack() as stack:
        install_release(plane, env)
        old = stack.enter_context(contextlib.closing(UpgradedReplica(plane, flags, None)))
        new = stack.enter_context(contextlib.closing(UpgradedReplica(plane, flags, old.url)))
        install_release(plane, env, f"--webhook-url={old.url}")
        old.run(env)
        new.run({})
        zones = Zones(Objects(plane), [old, new])
        first, second, other = (zones.pending(egress="500M") for _ in range(3))
        zones.delete(*other)  # while it waits, it may take a reserved node, so no reservation would shrink

        for bound in ({"capacity": {"egress": "1G"}}, {"maxNodes": 3}):
            for writer, reader in ((RELEASED, CURRENT), (CURRENT, RELEASED)):
                zone = zones.add(**bound)
                assert zones.ask({zone: 2}, first + second, replica=writer) == [zone]
                assert zones.ask({zone: 1}, other, replica=reader) == []
                if released is BEFORE_RESERVED_PODS:
                    # Neither version knows the pods of the other's reservation, so it frees no node.
                    assert zones.ask({zone: 2}, first + second, replica=reader) == []
                assert zones.reserved(zone) == [2]

            # The release also counts both parts of a reservation that was divided.
            assert zones.fall_back(zone, 1, first, replica=CURRENT)
            assert zones.reserved(zone) == [1, 1]
            assert zones.ask({zone: 1}, other, replica=RELEASED) == []
