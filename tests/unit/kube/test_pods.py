from __future__ import annotations

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos.engine.pods import resolve
from netqos.engine.pods.resolve import PodContext, resolve_pod
from netqos.koordinator.annotations import CALICO_BURSTS, EXTRA_ANNOTATIONS, L2_NOT_GRANTED, parse_annotations
from netqos.kube.nodes import ParsedNode, parse_node, parse_slo
from netqos.kube.pods import ANNOTATIONS, NETWORK_STATUS, KubePod, parse_pod
from netqos.model.composed import EMPTY_LAST_GOOD
from netqos.model.ids import PodUid
from netqos.model.inputs import KubernetesQos, PodFacts
from netqos.model.levels import PerDirection
from netqos.model.texts import MAX_ANNOTATION_LENGTH
from netqos.settings.values import Settings
from tests.unit.kube.json_values import JSON
from tests.unit.kube.pod_objects import HASH, pod, read


def facts(**more: Any) -> PodFacts:
    return read(pod(**more)).facts


def test_typical_pod() -> None:
    document = pod(
        annotations={"koordinator.sh/egress-bandwidth": "10M", "kubectl/last-applied": "x" * 9000},
        labels={"koordinator.sh/qosClass": "LS", "app": "web"},
    )
    assert read(document) == KubePod(
        facts=PodFacts(
            uid=PodUid("u-1"),
            namespace="shop",
            name="web-0",
            addresses=("10.88.0.7", "fd00::7"),
            labels={"koordinator.sh/qosClass": "LS"},
            annotations={"koordinator.sh/egress-bandwidth": "10M"},
            kubernetes_qos=KubernetesQos.BEST_EFFORT,
        ),
        created="2026-01-02T03:04:05Z",
        is_running=True,
        is_terminating=False,
        cgroup_uid=PodUid("u-1"),
    )


def test_every_key_that_the_engine_reads_is_kept() -> None:
    assert set(ANNOTATIONS) == {
        *resolve._ANNOTATION_KEYS,
        *EXTRA_ANNOTATIONS,
        CALICO_BURSTS.tx,
        CALICO_BURSTS.rx,
        L2_NOT_GRANTED,
    }


def test_pod_without_a_status_has_no_address() -> None:
    document = pod()
    del document["status"]
    kube_pod = read(document)
    assert (kube_pod.facts.addresses, kube_pod.is_running) == ((), False)
    assert kube_pod.facts.kubernetes_qos is KubernetesQos.BEST_EFFORT


@pytest.mark.parametrize("phase", ["Succeeded", "Failed"])
def test_finished_pod_is_dropped(phase: str) -> None:
    assert parse_pod(pod(status={"phase": phase, "podIP": "10.88.0.7"})) == ("u-1", None)


def test_a_terminating_pod_stays() -> None:
    kube_pod = read(pod(deletionTimestamp="2026-01-02T03:05:00Z"))
    assert (kube_pod.is_terminating, kube_pod.facts.addresses) == (True, ("10.88.0.7", "fd00::7"))


@pytest.mark.parametrize(
    ("status", "addresses"),
    [
        ({"podIP": "10.0.0.1"}, ("10.0.0.1",)),
        ({"podIPs": [{"ip": "10.0.0.1"}, {"ip": "10.0.0.1"}], "podIP": "10.0.0.1"}, ("10.0.0.1",)),
        ({"podIPs": [{"ip": "::ffff:10.0.0.1"}, {}, None, {"ip": 7}, "x"]}, ("10.0.0.1",)),
        ({"podIPs": "10.0.0.1"}, ()),
        ({"podIPs": [{"ip": "not an address"}]}, ("not an address",)),
        ({"podIPs": [{"ip": f"10.0.0.{n}"} for n in range(200)]}, tuple(f"10.0.0.{n}" for n in range(16))),
    ],
)
def test_addresses(status: dict[str, Any], addresses: tuple[str, ...]) -> None:
    assert facts(status=status).addresses == addresses


def test_a_host_network_pod() -> None:
    assert facts(spec={"hostNetwork": True}).host_network
    assert not facts(spec={"hostNetwork": "true"}).host_network


@pytest.mark.parametrize("name", ["system-node-critical", "system-cluster-critical"])
def test_system_critical_by_its_priority_class(name: str) -> None:
    assert facts(spec={"priorityClassName": name}).system_critical


@pytest.mark.parametrize("name", [None, 7, "", "System-node-critical", "high"])
def test_not_system_critical(name: object) -> None:
    assert not facts(spec={"priorityClassName": name}).system_critical


def test_a_mirror_pod_is_system_critical_and_has_the_cgroup_of_its_static_pod() -> None:
    kube_pod = read(
        pod(
            annotations={
                "kubernetes.io/config.mirror": HASH,
                "kubernetes.io/config.hash": HASH,
                "kubernetes.io/config.source": "file",
            }
        )
    )
    assert (kube_pod.facts.system_critical, kube_pod.facts.uid, kube_pod.cgroup_uid) == (True, "u-1", HASH)


def test_a_static_pod_from_the_kubelet() -> None:
    kube_pod = read(pod(uid=HASH, annotations={"kubernetes.io/config.source": "file"}))
    assert (kube_pod.facts.system_critical, kube_pod.cgroup_uid) == (True, HASH)
    assert not facts(annotations={"kubernetes.io/config.source": "api"}).system_critical


@pytest.mark.parametrize("hostile", ["../../x", "", 7, None, "a/b"])
def test_mirror_with_an_invalid_hash_keeps_its_own_uid(hostile: object) -> None:
    mirror = {"kubernetes.io/config.mirror": hostile, "kubernetes.io/config.hash": hostile}
    assert read(pod(annotations=mirror)).cgroup_uid == "u-1"


def test_qos_class_in_the_status_wins_over_the_spec() -> None:
    assert facts(status={"qosClass": "Guaranteed"}).kubernetes_qos is KubernetesQos.GUARANTEED
    assert facts(status={"qosClass": "Best"}).kubernetes_qos is KubernetesQos.BEST_EFFORT


@pytest.mark.parametrize(
    ("key", "text", "more"),
    [
        ("koordinator.sh/networkQOS", '{"EgressLimit": "50M"}', " " * 66_000 + "GARBAGE"),
        ("koordinator.sh/networkQOS", '{"EgressLimit": "50M", "x": "', "x" * 70_000 + '"}'),
        ("koordinator.sh/qos-config", "[", " " * 70_000 + "]"),
        ("koordinator.sh/egress-bandwidth", "5M", "0" * 250_000),
        ("koordinator.sh/net-qos-class", "L1", " " * 70_000),
    ],
)
def test_overlong_value_is_rejected_instead_of_parsed_truncated(key: str, text: str, more: str) -> None:
    kept = facts(annotations={key: text + more}).annotations
    inputs = parse_annotations(kept, {}, subject="pod x")
    assert ["longer than 64 KiB" in finding.message for finding in inputs.findings]
    assert all("longer than 64 KiB" in finding.message for finding in inputs.findings)
    assert [candidate.amount for candidate in inputs.limits.tx if candidate.amount is not None] == []


def test_huge_annotation_is_truncated_and_then_rejected() -> None:
    huge = facts(
        annotations={"koordinator.sh/qos-config": "[" * 250_000, "koordinator.sh/egress-bandwidth": "5M"}
    )
    assert len(huge.annotations["koordinator.sh/qos-config"]) == MAX_ANNOTATION_LENGTH + 1
    context = PodContext(
        settings=Settings(), total_bps=PerDirection(tx=None, rx=None), last_good=EMPTY_LAST_GOOD, overrides={}
    )
    resolved = resolve_pod(huge, context)
    assert resolved.findings
    assert resolved.limits.tx.applied.bps == 5_000_000


def test_invalid_unicode_is_replaced() -> None:
    pod_facts = facts(name="\ud800x", annotations={"koordinator.sh/net-qos-class": "\udfff"})
    assert pod_facts.name.encode()
    assert pod_facts.annotations["koordinator.sh/net-qos-class"].encode()


@pytest.mark.parametrize(
    "document",
    [
        None,
        7,
        [],
        {},
        {"metadata": {}},
        {"metadata": {"uid": "u", "name": "n"}},
        {"metadata": {"uid": 7}},
        "x",
    ],
)
def test_object_without_uid_or_name_is_unparsable(document: object) -> None:
    assert parse_pod(document) is None


@given(JSON)
def test_any_json_is_read_without_an_error(document: object) -> None:
    parse_pod(document)
    parse_node(document)
    parse_slo(document)


@given(
    st.fixed_dictionaries(
        {
            "metadata": st.fixed_dictionaries(
                {"uid": st.text(min_size=1), "name": st.text(min_size=1), "namespace": st.text(min_size=1)},
                optional={
                    "annotations": JSON,
                    "labels": JSON,
                    "deletionTimestamp": JSON,
                    "creationTimestamp": JSON,
                },
            )
        },
        optional={
            "spec": JSON
            | st.fixed_dictionaries(
                {},
                optional={
                    "containers": st.lists(JSON),
                    "resources": JSON,
                    "hostNetwork": JSON,
                    "priorityClassName": JSON,
                },
            ),
            "status": JSON
            | st.fixed_dictionaries(
                {}, optional={"podIPs": st.lists(JSON), "podIP": JSON, "phase": JSON, "qosClass": JSON}
            ),
        },
    )
)
def test_any_pod_is_read_without_an_error(document: object) -> None:
    assert parse_pod(document) is not None


def test_node_bandwidth_annotation() -> None:
    key = "node.koordinator.sh/network-bandwidth"
    node = {"metadata": {"uid": "n", "name": "n1", "annotations": {key: "10G", "x": "y"}}}
    assert parse_node(node) == ("n", ParsedNode(bandwidth="10G"))
    assert parse_node({"metadata": {"uid": "n"}}) == ("n", ParsedNode(bandwidth=None))
    assert parse_node({"metadata": {"uid": "n", "annotations": {key: 7}}}) == (
        "n",
        ParsedNode(bandwidth=None),
    )


def test_a_nodeslo_with_its_findings() -> None:
    parsed = parse_slo(
        {
            "metadata": {"uid": "s", "name": "n1"},
            "spec": {
                "resourceQOSStrategy": {"beClass": {"networkQOS": {"enable": True, "egressRequest": "x"}}}
            },
        }
    )
    assert parsed is not None
    assert parsed[1] is not None
    assert parsed[1].policy.source == "nodeslo"
    assert [finding.subject for finding in parsed[1].findings] == ["nodeslo n1"]


def test_secondary_network_is_reported_and_its_address_ignored() -> None:
    own = {"name": "cbr0", "ips": ["10.88.0.7"], "default": True}
    storage = {"name": "shop/storage", "interface": "net1", "ips": ["10.90.0.7"]}
    assert read(pod(annotations={NETWORK_STATUS: json.dumps([own])})) == read(pod())
    facts = read(pod(annotations={NETWORK_STATUS: json.dumps([own, storage])})).facts
    assert facts.addresses == read(pod()).facts.addresses
    (reported,) = facts.findings
    assert (reported.code, reported.subject) == ("secondary-network", facts.subject)
    assert "shop/storage" in reported.message


@given(st.text() | JSON.map(json.dumps) | st.just(json.dumps([{"name": "\ud800\x1b" * 200}] * 20)))
def test_secondary_network_message_is_always_short_and_printable(status: str) -> None:
    for reported in read(pod(annotations={NETWORK_STATUS: status})).facts.findings:
        assert reported.message.isprintable()
        assert len(reported.message) < 1500
