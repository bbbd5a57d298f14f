"""The start and the end of long ingress queues, on the decisions of the real control step."""

import pytest

from netqos.engine.control.reasons import DecisionContext
from netqos.engine.usage.overload import Overload, Symptoms, step
from netqos.engine.usage.record import Use
from netqos.model.levels import Level
from tests.unit.engine.control.full_line import Node, losing

CHECK_S = 0.25
UNDRAINED = losing(0.3)
JOB, CACHE = Use(Level.L2, 1, drops=100), Use(Level.L1, 1, drops=100)


class Ingress:
    def __init__(self, **receivers):
        self._node, self._state, self._now_s, self.receivers = Node(), Overload(), 0, receivers
        self.covered = set()

    def long_queues_after(self, seconds, arriving):
        for _ in range(round(seconds / CHECK_S)):
            self._node.run(CHECK_S, arriving)
            self._now_s += CHECK_S
            symptoms = Symptoms.of(DecisionContext(self._node.decision, self._node.policy, self._node.state))
            self._state = step(
                self._state,
                self._now_s,
                symptoms,
                receivers=self.receivers,
                candidates=self.receivers.keys() - self.covered,
            )
        return self._state.pods


@pytest.mark.parametrize("use", [JOB, CACHE])
@pytest.mark.parametrize(("arriving", "pods"), [(losing(0.15), set()), (UNDRAINED, {"pod"})])
def test_a_pod_gets_a_long_queue_only_if_headroom_does_not_drain_the_line(use, arriving, pods):
    assert Ingress(pod=use).long_queues_after(2, arriving) == pods


def test_a_pod_has_a_long_queue_only_while_windows_do_not_cover_it():
    ingress = Ingress(job=JOB, other=JOB)
    ingress.covered = {"job"}
    assert ingress.long_queues_after(2, UNDRAINED) == {"other"}
    ingress.covered.add("other")
    assert not ingress.long_queues_after(CHECK_S, losing(0.05))


def test_the_start_of_a_job_lengthens_no_queue_although_it_takes_all_headroom():
    ingress = Ingress(job=JOB)
    ingress.long_queues_after(0.5, losing(0.3))
    assert not ingress.long_queues_after(10, losing(0.04))


def test_only_the_pods_that_lose_the_packets_get_a_long_queue():
    ingress = Ingress(job=JOB, calm=JOB._replace(drops=5), system=JOB._replace(level=Level.L0))
    assert ingress.long_queues_after(2, UNDRAINED) == {"job"}


def test_l1_gets_no_long_queue_if_that_of_l2_is_enough():
    ingress = Ingress(job=JOB, cache=CACHE)
    assert ingress.long_queues_after(1.5, UNDRAINED) == {"job"}
    assert ingress.long_queues_after(10, losing(0.05)) == {"job"}


def test_a_long_queue_ends_with_its_pods_downloads_although_headroom_goes_on():
    ingress = Ingress(job=JOB, other=JOB)
    assert ingress.long_queues_after(2, UNDRAINED) == {"job", "other"}
    del ingress.receivers["job"]
    assert ingress.long_queues_after(CHECK_S, losing(0.05)) == {"other"}


def test_long_queues_end_a_minute_after_the_last_headroom():
    ingress = Ingress(job=JOB)
    ingress.long_queues_after(2, UNDRAINED)
    assert ingress.long_queues_after(70, losing(0.03))
    assert ingress.long_queues_after(55, losing(0))
    assert not ingress.long_queues_after(10, losing(0))


def test_l1_gets_a_long_queue_too_if_the_overload_goes_on():
    assert Ingress(job=JOB, cache=CACHE).long_queues_after(3, UNDRAINED) == {"job", "cache"}


def test_a_flood_to_a_limited_pod_does_not_hide_a_job():
    flooded = Use(Level.L1, 1, is_at_limit=True, drops=20_000)
    assert Ingress(job=JOB, flooded=flooded).long_queues_after(1.5, UNDRAINED) == {"job"}
