"""Ordinary and faulty NodeSLOs, from the object to the applied amounts."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from netqos.engine.node.nodeslo_validation import API_VERSION, KIND, read_slo
from netqos.host.checkpoints import AgentCheckpoints
from netqos.koordinator.nodeslo import parse_node_slo
from netqos.model.composed import EMPTY_LAST_GOOD
from netqos.model.health import Severity
from netqos.runtime.startup.modes import DONE, check_config
from netqos.settings.values import Settings
from tests.unit.engine.given import NODE, UPLINK, G, M, composed
from tests.unit.host.json_store import JsonStore

GIGABIT_NODE = replace(NODE, uplinks=(replace(UPLINK, speed_bps=G),))


def spec(total, **classes):
    strategy = {name: {"networkQOS": {"enable": True, **values}} for name, values in classes.items()}
    return {"systemStrategy": {"totalNetworkBandwidth": total}, "resourceQOSStrategy": strategy}


def apply(document, before=None):
    slo, _ = parse_node_slo({"spec": document}, subject="nodeslo a")
    last_good = EMPTY_LAST_GOOD if before is None else before.last_good
    return composed(settings=Settings(), slo=slo, node=GIGABIT_NODE, last_good=last_good)


def egress(result):
    """Return the guarantee and ceiling of each level in Mbit/s."""
    return [(band.guarantee_bps / M, band.ceiling_bps / M) for band in result.desired.directions.tx.levels]


MIXED = spec("100M", lsClass={"egressRequest": 30}, beClass={"egressRequest": 10, "egressLimit": "30M"})
GOOD = spec("100M", beClass={"egressRequest": 10, "egressLimit": 50})


def test_an_absent_class_has_the_default_guarantee():
    result = apply(GOOD)
    assert (egress(result), result.findings) == ([(60, 100), (30, 100), (10, 50)], ())


def test_percentages_and_quantities_can_be_mixed():
    result = apply(MIXED)
    assert (egress(result), result.findings) == ([(60, 100), (30, 100), (10, 30)], ())


def test_requests_that_add_up_to_100_percent_shrink():
    result = apply(
        spec("200M", lsClass={"egressRequest": 70}, beClass={"egressRequest": 30, "egressLimit": 50})
    )
    assert egress(result) == [(2, 200), (138.6, 200), (59.4, 100)]
    assert [(finding.subject, finding.severity) for finding in result.findings] == [
        ("policy L1 tx", Severity.WARNING),
        ("policy L2 tx", Severity.WARNING),
    ]


def test_only_the_unparsable_value_keeps_its_last_good_value():
    faulty = spec("100M", beClass={"egressRequest": 20, "egressLimit": "fast"})
    assert egress(apply(faulty))[2] == (20, 100)
    result = apply(faulty, apply(GOOD))
    assert egress(result)[2] == egress(apply(faulty, result))[2] == (20, 50)
    [finding] = result.findings
    assert (finding.code, finding.subject) == ("invalid-policy", "policy L2 tx")
    assert "50%" in finding.message


def test_the_last_good_value_survives_a_restart():
    before = apply(spec("100M", beClass={"egressRequest": 20, "egressLimit": "fast"}), apply(GOOD))
    store = JsonStore()
    AgentCheckpoints(store).last_good.save(before.last_good)
    loaded = AgentCheckpoints(store).last_good.load()
    after = composed(settings=Settings(), slo=loaded.policy, node=GIGABIT_NODE, last_good=loaded)
    assert egress(after)[2] == (20, 50)


def test_an_unparsable_enable_keeps_its_last_good_value_and_the_amounts_beside_it_apply():
    faulty = spec("100M", beClass={"enable": "yes", "egressRequest": 20})
    assert not apply(faulty).desired.enabled
    assert egress(apply(faulty, apply(GOOD)))[2] == (20, 100)


def test_a_class_that_is_not_a_map_keeps_all_its_last_good_values():
    faulty = {**GOOD, "resourceQOSStrategy": {"beClass": {"networkQOS": "on"}}}
    assert egress(apply(faulty, apply(GOOD)))[2] == (10, 50)


def test_the_proposal_shape_keeps_single_values_too():
    def proposal(**l2):
        limits = {"hw": {"tx": 100, "rx": 100}, "l2": l2}
        return {"networkQOSStrategy": {"enable": True, "nodeBandwidthLimit": limits}}

    assert egress(apply(proposal(txMin="x", tx=40), apply(proposal(txMin=10, tx=50))))[2] == (10, 40)


@pytest.mark.parametrize(
    "document", [MIXED, spec("100M", lsClass={"egressRequest": 99}, beClass={"egressRequest": 0})]
)
def test_check_config_and_slo_apply_accept_mixed_units_and_a_request_of_zero(document, tmp_path):
    assert (
        read_slo(json.dumps({"apiVersion": API_VERSION, "kind": KIND, "spec": document}), "slo.json")
        == document
    )
    path = tmp_path / "netqos.yaml"
    for policy in (document, {"enable": True, "levels": {"l2": {"txMin": "10%", "txMax": "30M"}}}):
        path.write_text(json.dumps({"policy": policy, "kubernetes": {"enable": False}}))
        assert check_config(path)[0] == DONE


@pytest.mark.parametrize("text", ["50%", "50", "50 %", "50.0"])
def test_a_quoted_percentage_gets_a_suggestion(text):
    _, [finding] = parse_node_slo({"spec": spec("10G", beClass={"egressLimit": text})}, subject="nodeslo a")
    assert finding.code == "invalid-policy"
    assert "write 50: a whole number is a percentage here" in finding.message


def test_quoted_megabits_get_a_suggestion():
    document = {"networkQOSStrategy": {"nodeBandwidthLimit": {"l2": {"tx": "500"}}}}
    _, [finding] = parse_node_slo({"spec": document}, subject="nodeslo a")
    assert "write 500:" in finding.message
