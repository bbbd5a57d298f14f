"""Which pods get lower receive windows, and what is due to them."""

from dataclasses import replace

import pytest

from netqos.engine.usage.record import Use
from netqos.engine.windows import batch_pods, left_for
from netqos.model.desired import NOTHING, UNSHAPED, Band, DesiredDirection, DesiredPod
from netqos.model.inputs import NO_LIMITS
from netqos.model.levels import Level, PerDirection, PerLevel
from netqos.model.rules import Rule

BAND = Band(guarantee_bps=30, ceiling_bps=90)


def pod(name, level, *rules, addresses=("10.0.0.1",)):
    rules = PerDirection(tx=(), rx=rules)
    return DesiredPod(
        uid=name, name=name, level=level, limits_bps=NO_LIMITS, rules=rules, addresses=addresses
    )


def test_only_pods_whose_whole_ingress_is_shaped_in_l2_are_chosen():
    pods = (
        pod("job", Level.L2),
        pod("service", Level.L1),
        pod("on the host", Level.L2, addresses=()),
        pod("partly in L1", Level.L2, Rule(matches=(), level=Level.L1)),
    )
    ingress = DesiredDirection(total_bps=100, levels=PerLevel(BAND, BAND, BAND))
    assert batch_pods(replace(NOTHING, pods=pods, directions=PerDirection(tx=UNSHAPED, rx=ingress))) == {
        "job"
    }
    assert not batch_pods(replace(NOTHING, pods=pods))


@pytest.mark.parametrize(("service_bps", "left_bps"), [(0, 90), (40, 60), (95, 30)])
def test_the_jobs_are_due_what_the_others_leave_within_their_band(service_bps, left_bps):
    uses = {"job": Use(Level.L2, 5), "service": Use(Level.L1, service_bps)}
    assert left_for({"job"}, uses, total_bps=100, band=BAND) == left_bps
