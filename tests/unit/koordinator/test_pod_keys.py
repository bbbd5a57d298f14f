"""Near misses of pod label and annotation keys, and the aliases inside koordinator.sh/networkQOS."""

import json

import pytest

from netqos.cluster.admission.self_test import SELF_TEST_LABEL
from netqos.cluster.model.keys import HEAVY_LABEL
from netqos.koordinator.annotations import parse_annotations
from netqos.koordinator.pod_findings import MAX_POD_FINDINGS
from netqos.koordinator.pod_keys import near_misses
from netqos.kube.pods import ANNOTATIONS, LABELS, parse_pod
from netqos.sources import checkpoint

EGRESS, CLASS = "koordinator.sh/egress-bandwidth", "koordinator.sh/qosClass"
OWN = "netqos.koordinator.sh"


def pod(**metadata):
    return parse_pod({"metadata": {"uid": "u", "namespace": "shop", "name": "web", **metadata}})[1]


@pytest.mark.parametrize(
    ("where", "key", "intended"),
    [
        ("annotations", "koordinator.sh/egress-bandwith", EGRESS),
        ("annotations", "koordinator.sh/egressBandwidth", EGRESS),
        ("annotations", "koordinator.io/egress-bandwidth", EGRESS),
        ("annotations", "coordinator.sh/egress_bandwidth", EGRESS),
        ("annotations", "koordinator.sh.egress-bandwidth", EGRESS),
        ("annotations", "kubernetes.io/ingres-bandwidth", "kubernetes.io/ingress-bandwidth"),
        ("annotations", "kuberentes.io/egress-bandwidth", "kubernetes.io/egress-bandwidth"),
        ("annotations", "koordinator.sh/networkQoS", "koordinator.sh/networkQOS"),
        ("annotations", "koordinator.sh/qosconfig", "koordinator.sh/qos-config"),
        ("annotations", "qos.projectcalico.org/egressBandwith", "qos.projectcalico.org/egressBandwidth"),
        ("annotations", "netqos.koordinator.sh/egress-pps", "netqos.koordinator.sh/egress-packet-rate"),
        ("annotations", f"{OWN}/egress-bandwidth", EGRESS),
        ("annotations", f"{OWN}/egressBandwith", EGRESS),
        ("annotations", f"{OWN}/ingress-limit", "koordinator.sh/ingress-bandwidth"),
        ("annotations", f"{OWN}/level", "koordinator.sh/net-qos-class"),
        ("annotations", f"{OWN}/evcit", f"{OWN}/evict"),
        ("annotations", f"{OWN}/expiry", f"{OWN}/expires"),
        ("labels", f"{OWN}/qosClass", CLASS),
        ("labels", f"{OWN}/groups", f"{OWN}/group"),
        ("annotations", CLASS, CLASS),
        ("labels", EGRESS, EGRESS),
        ("labels", "koordinator.sh/net-qos-class", "koordinator.sh/net-qos-class"),
        ("labels", "koordinator.sh/qos-class", CLASS),
        ("labels", "koordinator.sh/egress-bandwith", EGRESS),
    ],
)
def test_a_near_miss_is_reported_and_has_no_effect(where, key, intended):
    kube_pod = pod(**{where: {key: "10M"}})
    (finding,) = kube_pod.facts.findings
    assert (finding.code, finding.subject) == ("unknown-key", "pod shop/web")
    assert f'"{key}"' in finding.message
    assert f"{'label' if intended == CLASS else 'annotation'} {intended}?" in finding.message
    parsed = parse_annotations(kube_pod.facts.annotations, kube_pod.facts.labels, subject="pod")
    assert (parsed.limits.tx, parsed.limits.rx, parsed.levels, parsed.findings) == ((), (), (), ())
    assert list(checkpoint.decode_pods([checkpoint.encode_pod(kube_pod)])) == [kube_pod]


@pytest.mark.parametrize(
    "key",
    [
        *(
            f"koordinator.sh/{name}"
            for name in ("memoryQOS", "blkioQOS", "cpuBurst", "priority", "priorityClass", "group")
        ),
        *(
            f"kubernetes.io/{name}"
            for name in ("ingress.class", "config.hash", "egress-burst", "description")
        ),
        "scheduling.koordinator.sh/resource-spec",
        "node.koordinator.sh/network-bandwidth",
        *(f"qos.projectcalico.org/egress{name}" for name in ("Burst", "Peakrate", "PacketRate", "Minburst")),
        "ovn.kubernetes.io/egress_rate",
        "k8s.aliyun.com/egress-bandwidth",
        "example.com/qosClass",
        "qosClass",
        "",
    ],
)
def test_unrelated_keys_are_silent(key):
    assert near_misses([key], [key]) == ()


@pytest.mark.parametrize("where", ["labels", "annotations"])
@pytest.mark.parametrize("name", ["colour", "", "a\nb"])
def test_any_other_key_under_the_prefix_of_netqos_is_reported_with_the_valid_ones(where, name):
    kube_pod = pod(**{where: {f"{OWN}/{name}": "10M"}})
    (finding,) = kube_pod.facts.findings
    assert finding.code == "unknown-key"
    assert json.dumps(f"{OWN}/{name}") in finding.message
    assert "egress-burst" in finding.message
    assert "did you mean" not in finding.message
    assert list(checkpoint.decode_pods([checkpoint.encode_pod(kube_pod)])) == [kube_pod]


def test_no_key_that_the_controller_writes_on_a_pod_is_reported():
    assert near_misses([HEAVY_LABEL, SELF_TEST_LABEL], []) == ()


@pytest.mark.parametrize(
    ("name", "intended"),
    [("egress-mbps", "koordinator.sh/egress-bandwidth"), ("mode", None), ("project", None)],
)
def test_a_name_that_belongs_elsewhere_is_reported_on_a_pod(name, intended):
    (miss,) = near_misses([], [f"{OWN}/{name}"])
    assert miss.intended == intended


def test_correct_keys_are_silent_even_with_a_copy_in_the_other_map():
    both = (*LABELS, *ANNOTATIONS)
    assert near_misses(LABELS, ANNOTATIONS) == near_misses(both, both) == ()


def test_the_number_of_findings_per_pod_is_bounded():
    kube_pod = pod(annotations={f"{EGRESS}{number}": "x" for number in range(5000)})
    assert len(kube_pod.facts.findings) == len(kube_pod.facts.annotations) == MAX_POD_FINDINGS


@pytest.mark.parametrize(
    ("value", "limits", "codes"),
    [
        ({"IngressBpsLimit": "20M", "EgressBpsLimit": "10M"}, [10_000_000, 20_000_000], []),
        ({"egressbpslimit": "10M", "egressLimit": None}, [10_000_000], []),
        ({"EgressBpsLimit": "10M", "egressLimit": "10M"}, [10_000_000], []),
        ({"EgressBpsLimit": "10M", "egressLimit": "5M"}, [5_000_000], ["unknown-key"]),
        ({"EgressBpsLimit": "10Mbit"}, [None], ["invalid-limit"]),
    ],
)
def test_the_keys_of_the_proposal_are_aliases(value, limits, codes):
    parsed = parse_annotations({"koordinator.sh/networkQOS": json.dumps(value)}, {}, subject="pod")
    assert [candidate.amount for candidate in (*parsed.limits.tx, *parsed.limits.rx)] == limits
    assert [finding.code for finding in parsed.findings] == codes
