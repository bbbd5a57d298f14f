"""A misspelt or wrongly indented key in Koordinator's shape is reported; keys of other features are not."""

import pytest
import yaml

from netqos.koordinator.nodeslo import parse_node_slo
from netqos.settings.loader import parse_documents

SPEC = """\
  systemStrategy:
    totalNetworkBandwidth: 10G
    minFreeKbytesFactor: 100
  resourceQOSStrategy:
    policies: {netQOSPolicy: tc, cpuPolicy: groupIdentity}
    cgroupRoot: {cpuQOS: {}}
    beClass:
      memoryQOS: {enable: true}
      networkQOS:
        enable: true
        egressLimit: 50
"""


def warnings(spec):
    """Return the warnings about a spec in the configuration file and in a NodeSLO object."""
    in_file = parse_documents([("netqos.yaml", f"policy:\n{spec}")]).notices
    return in_file, parse_node_slo(yaml.safe_load(f"spec:\n{spec}"), subject="nodeslo a")[1]


def test_keys_of_other_features_are_silent():
    assert warnings(SPEC) == ((), ())


@pytest.mark.parametrize(
    ("old", "new", "line", "advice"),
    [
        ("networkQOS", "networkQoS", 10, "networkQOS?"),
        ("beClass", "BECLASS", 8, "beClass?"),
        ("beClass", "beClas", 8, "beClass?"),
        ("netQOSPolicy", "netQosPolicy", 6, "netQOSPolicy?"),
        ("totalNetworkBandwidth", "totalNetworkBandwith", 3, "totalNetworkBandwidth?"),
        ("        egressLimit", "      egressLimit", 12, "under networkQOS"),
        ("      networkQOS", "    networkQOS", 10, "under a class"),
    ],
)
def test_an_ignored_key_is_reported(old, new, line, advice):
    (in_file,), (in_object,) = warnings(SPEC.replace(old, new))
    assert (in_file.subject, in_object.subject) == (f"netqos.yaml line {line}", "nodeslo a")
    for finding in (in_file, in_object):
        assert finding.code == "unknown-key"
        assert f'"{new.strip()}"' in finding.message
        assert advice in finding.message


def test_a_misspelt_strategy_of_an_object_is_reported():
    spec = {"resourceQoSStrategy": {}, "cpuBurstStrategy": {}, "resourceUsedThresholdWithBE": {}}
    (finding,) = parse_node_slo({"spec": spec}, subject="nodeslo a")[1]
    assert (finding.code, "resourceQOSStrategy?" in finding.message) == ("unknown-key", True)
