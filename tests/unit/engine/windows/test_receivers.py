"""Whom the window programs follow, and whose windows they lower."""

from dataclasses import replace

import pytest

from netqos.engine.windows.receivers import Receiver, choose, groups, is_lowering
from netqos.model.desired import NOTHING
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.inputs import Tunnel
from netqos.model.levels import Level
from netqos.model.windows import REST_OF_HOST_UID, Group, Treatment
from tests.unit.engine.windows.nodes import node, pod

L0, L1, L2 = Level


def test_pods_above_l2_are_receivers_only_if_they_are_heavy():
    desired = node(pod("job", L2), pod("web", L1), pod("model", L1), pod("dns", L0), pod("sync", L0))
    assert choose(desired, {"model", "sync"}, only_l2=False) == {
        "job": Receiver(L2),
        "model": Receiver(L1),
        "sync": Receiver(L0),
    }
    assert not choose(replace(NOTHING, pods=desired.pods), {"model"}, only_l2=False)


@pytest.mark.parametrize("level", Level)
@pytest.mark.parametrize("rule_level", [None, *Level])
def test_only_a_rule_for_another_level_excludes_a_pod(level, rule_level):
    (receiver,) = choose(node(pod("job", level, rule_level)), {"job"}, only_l2=False).values()
    assert receiver.exclusion == (None if rule_level in {None, level} else Treatment.RULE)


ON_HOST = [
    pod(name, level, host_network=True) for name, level in {"api": L0, "proxy": L1, "backup": L2}.items()
]


def test_the_host_has_a_receiver_for_each_class_and_one_for_the_rest():
    assert choose(node(*ON_HOST, host_ingress=L1), set(), only_l2=False) == {
        "proxy": Receiver(L1, is_service=True),
        "backup": Receiver(L2),
        DOWNLOADS_UID: Receiver(L1),
        REST_OF_HOST_UID: Receiver(L0),
    }
    assert choose(node(*ON_HOST, host_ingress=L1), {"proxy"}, only_l2=False)["proxy"] == Receiver(L1)


def test_host_ingress_off_leaves_the_hosts_connections_alone():
    assert choose(node(*ON_HOST), set(), only_l2=False) == {"backup": Receiver(L2, Treatment.HOST)}


@pytest.mark.parametrize("level", [L1, L2])
def test_the_hosts_downloads_count_as_left_alone_beside_a_tun_device(level):
    desired = replace(node(host_ingress=level), tunnels=(Tunnel(name="vpn0", index=9, mtu=1400, kind="tun"),))
    assert choose(desired, set(), only_l2=False) == {DOWNLOADS_UID: Receiver(level, Treatment.HOST)}
    assert bool(choose(desired, set(), only_l2=True)) == (level is L2)


def test_the_setting_l2_leaves_the_other_levels_and_the_host_alone():
    desired = node(*ON_HOST, pod("job", L2), pod("model", L1), host_ingress=L2)
    assert choose(desired, {"model", "proxy"}, only_l2=True) == {
        "job": Receiver(L2),
        "backup": Receiver(L2, Treatment.HOST),
        DOWNLOADS_UID: Receiver(L2, Treatment.HOST),
    }


RECEIVERS = {
    "job": Receiver(L2),
    "other job": Receiver(L2),
    "model": Receiver(L1),
    "proxy": Receiver(L1, is_service=True),
    DOWNLOADS_UID: Receiver(L1),
    "sync": Receiver(L0),
    REST_OF_HOST_UID: Receiver(L0),
}
JOBS = {"job", "other job"}
L1_AND_BELOW = {*JOBS, "model", DOWNLOADS_UID}
ALL = RECEIVERS.keys() - {"proxy"}


@pytest.mark.parametrize(
    ("active", "heavy", "bounded"),
    [
        pytest.param(None, set(), ALL, id="before the first measurement"),
        pytest.param({}, set(), set(), id="an idle node"),
        pytest.param({"job": L2}, {"job"}, {"other job"}, id="a lone job"),
        pytest.param({"model": L1}, {"model"}, {*JOBS, DOWNLOADS_UID}, id="a lone job in L1"),
        pytest.param({DOWNLOADS_UID: L1}, set(), {*JOBS, "model"}, id="a lone pull"),
        pytest.param({REST_OF_HOST_UID: L0}, set(), ALL - {REST_OF_HOST_UID}, id="a lone volume"),
        pytest.param(dict.fromkeys(JOBS, L2), JOBS, JOBS, id="two jobs"),
        pytest.param({"web": L1}, set(), {*L1_AND_BELOW, REST_OF_HOST_UID}, id="a light service"),
        pytest.param({"web": L1}, {"web"}, L1_AND_BELOW, id="a service that receives much"),
        pytest.param({"web": L2}, set(), {*JOBS, REST_OF_HOST_UID}, id="a light service in L2"),
        pytest.param({"dns": L0}, {"dns"}, ALL, id="a heavy pod in L0"),
    ],
)
def test_a_receiver_is_bounded_beside_another_in_the_same_or_a_higher_level(active, heavy, bounded):
    own_groups = {uid: Group.of(own.level) for uid, own in RECEIVERS.items()} | {REST_OF_HOST_UID: Group.HOST}
    assert groups(RECEIVERS, active, heavy=heavy) == {
        uid: group if uid in bounded else Group.UNBOUNDED for uid, group in own_groups.items()
    }


@pytest.mark.parametrize(
    ("active", "is_active"),
    [({}, False), ({"job": L2}, False), ({"job": L2, "web": L1}, True), ({"web": L1}, True)],
)
def test_the_windows_are_on_standby_beside_a_lone_job(active, is_active):
    assert is_lowering(groups(RECEIVERS, active, heavy={"job"}), active, heavy={"job"}) == is_active
