"""`slo apply` and the agent under a CRD that defaults and prunes as Koordinator's does."""

import json

import pytest

from netqos.engine.node.bands import resolve_bands
from netqos.engine.node.policy import merge_policies
from netqos.model.levels import Direction, Level
from netqos.settings.values import Settings
from testbed.apiserver.kube import NODESLOS
from tests.kube import slo_command
from tests.kube.koordinator_crd import install_koordinator_crd
from tests.kube.slo_command import FILE

ctl = slo_command.ctl

PROPOSAL = """\
apiVersion: slo.koordinator.sh/v1alpha1
kind: NodeSLO
spec:
  systemStrategy: {totalNetworkBandwidth: 10G}
  networkQOSStrategy: {enable: true}
"""


@pytest.fixture
def apiserver(bare_apiserver):
    """Replace the session's server by one with the stand-in CRD."""
    install_koordinator_crd(bare_apiserver.admin)
    return bare_apiserver


@pytest.mark.parametrize("options", [(), ("--dry-run",)])
def test_apply_warns_that_the_change_will_be_reverted(ctl, options):
    code, out, err = ctl.apply(FILE, "--json", *options)
    assert (code, json.loads(out)["koordinator"]) == (0, True)
    assert "koord-manager" in err
    assert "slo-controller-config" in err
    stored = [slo["metadata"]["name"] for slo in ctl.kube.api.get(NODESLOS)["items"]]
    assert (f"{ctl.kube.node}-1" in stored) == (not options)
    assert all(name.startswith("node-") for name in stored)


def test_a_strategy_that_would_be_pruned_is_reported_and_nothing_is_written(ctl):
    code, out, err = ctl.apply(PROPOSAL, "--json")
    nodes = json.loads(out)["nodes"]
    assert (code, [node["result"] for node in nodes]) == (1, ["failed"] * 3)
    assert all("prunes spec.networkQOSStrategy" in node["message"] for node in nodes)
    assert "resourceQOSStrategy" in err
    assert ctl.spec(f"{ctl.kube.node}-1") is None


@pytest.mark.parametrize(
    ("classes", "egress"),
    [
        ({"beClass": {"egressLimit": "30M"}}, [(60, 200), (2, 30)]),
        ({"lsClass": {}, "beClass": {"egressRequest": 5, "egressLimit": "30M"}}, [(2, 200), (10, 30)]),
    ],
    ids=["only beClass", "mixed units"],
)
def test_defaulted_amounts_starve_no_level(kube, apiserver, follow, *, classes, egress):
    strategy = {name: {"networkQOS": {"enable": True, **values}} for name, values in classes.items()}
    stored = kube.create_slo({"resourceQOSStrategy": strategy})["spec"]["resourceQOSStrategy"]
    network = stored["beClass"]["networkQOS"]
    assert (network["ingressRequest"], network["ingressLimit"]) == (0, 100)
    followed = follow(apiserver, kube.node).ready()
    followed.until(lambda: followed.slo is not None)
    policy = merge_policies(Settings(), followed.slo)

    def megabits(direction, level):
        band = resolve_bands(policy, direction, 200_000_000).levels[level]
        return band.guarantee_bps / 1e6, band.ceiling_bps / 1e6

    assert [megabits(Direction.TX, level) for level in (Level.L1, Level.L2)] == egress
    assert megabits(Direction.RX, Level.L2) == (2, 200)
