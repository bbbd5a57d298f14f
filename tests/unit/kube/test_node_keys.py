"""Near misses of the label and the annotation that users set on a Node."""

import pytest

from netqos.kube.node_keys import BANDWIDTH_KEY, STATUS_KEY
from netqos.kube.nodes import parse_node
from netqos.model.mode import MODE_LABEL


def findings(**metadata):
    return parse_node({"metadata": {"uid": "u", "name": "worker-1", **metadata}})[1].findings


@pytest.mark.parametrize(
    ("where", "key", "advice"),
    [
        ("annotations", MODE_LABEL, f"did you mean the label {MODE_LABEL}?"),
        ("labels", "node.koordinator.sh/mode", f"did you mean the label {MODE_LABEL}?"),
        ("labels", "netqos.coordinator.sh/mode", f"did you mean the label {MODE_LABEL}?"),
        ("labels", "netqos.koordinator.sh/mdoe", f"did you mean the label {MODE_LABEL}?"),
        ("labels", BANDWIDTH_KEY, f"did you mean the annotation {BANDWIDTH_KEY}?"),
        ("annotations", "netqos.koordinator.sh/network-bandwidth", f"the annotation {BANDWIDTH_KEY}?"),
        ("annotations", "node.koordinator.sh/networkBandwith", f"the annotation {BANDWIDTH_KEY}?"),
        ("labels", "netqos.koordinator.sh/colour", f"with this prefix: the label {MODE_LABEL}"),
    ],
)
def test_an_ignored_key_is_reported(where, key, advice):
    (finding,) = findings(**{where: {key: "1"}})
    assert (finding.code, finding.subject) == ("unknown-key", "node worker-1")
    assert key in finding.message
    assert finding.message.endswith(advice)


def test_valid_keys_and_those_of_other_components_are_not_reported():
    labels = [
        MODE_LABEL,
        "mode",
        "kubernetes.azure.com/mode",
        "karpenter.k8s.aws/instance-network-bandwidth",
        "node.koordinator.sh/gpu-model",
        "node.koordinator.sh/cpu-bind-policy",
    ]
    annotations = [BANDWIDTH_KEY, STATUS_KEY, "node.koordinator.sh/reservation"]
    assert findings(labels=dict.fromkeys(labels, "1"), annotations=dict.fromkeys(annotations, "1")) == ()
