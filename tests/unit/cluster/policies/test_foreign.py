"""Which foreign fields of a NodeSLO contradict a policy."""

import re

import pytest

from netqos.cluster.policies.foreign import foreign_conflict


def qos(name, **values):
    return {"resourceQOSStrategy": {name: {"networkQOS": values}}}


def proposal(**limits):
    return {"networkQOSStrategy": {"nodeBandwidthLimit": limits}}


def merge(first, second):
    return first | {key: merge(first[key], value) if key in first else value for key, value in second.items()}


BE = qos("beClass", enable=True, egressRequest=50)
LS = qos("lsClass", enable=True, egressRequest=80)
TOTAL = {"systemStrategy": {"totalNetworkBandwidth": "10G"}}


@pytest.mark.parametrize(
    ("policy", "foreign", "fields"),
    [
        (BE, merge(LS, qos("lsClass", ingressLimit=90)), ["lsClass.networkQOS.egressRequest"]),
        (BE, qos("beClass", egressLimit=40), ["beClass.networkQOS.egressLimit"]),
        (qos("beClass", egressLimit="20G"), TOTAL, ["totalNetworkBandwidth"]),
        (proposal(l2={"tx": 100}), LS, ["networkQOS.enable", "networkQOS.egressRequest"]),
        (proposal(l2={"tx": 100}), qos("lsClass"), ["lsClass.networkQOS"]),
        (BE, proposal(l2={"tx": 100}), ["l2.tx"]),
        (qos("lsrClass", egressLimit=50), qos("lsClass", enable=True), ["lsClass.networkQOS.enable"]),
        (TOTAL, proposal(hw={"tx": 1000}), ["hw.tx"]),
        (qos("beClass", egressLimit=50), qos("beClass", enable=False), ["beClass.networkQOS.enable"]),
        (proposal(l2={"tx": 100}), {"networkQOSStrategy": {"enable": False}}, ["networkQOSStrategy.enable"]),
    ],
)
def test_only_the_contradicting_fields_are_named(policy, foreign, fields):
    named = re.findall(r"spec\.[\w.]+", foreign_conflict(policy, merge(policy, foreign)))
    assert len(named) == len(fields)
    assert all(map(str.endswith, named, fields))


@pytest.mark.parametrize(
    "foreign",
    [
        {"cpuBurstStrategy": {"policy": "auto"}, "systemStrategy": {"minFreeKbytesFactor": 100}},
        {"resourceQOSStrategy": {"beClass": {"cpuQOS": {"enable": True}}, "cgroupRoot": {}}},
        TOTAL,
        qos("lsClass", enable=True, egressRequest=40),
        qos("lsClass", enable=False, egressRequest=80),
        qos("lsClass", egressLimit="fast", typo=[1]),
        qos("lsClass", ingressRequest=30, ingressLimit=20),
        qos("beClass", ingressRequest=0, ingressLimit=100, egressLimit=100),
    ],
)
def test_foreign_fields_that_leave_the_policy_in_effect_are_no_conflict(foreign):
    assert not foreign_conflict(BE, merge(BE, foreign))
