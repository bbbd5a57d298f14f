from __future__ import annotations

import json
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos.kube.pods import ANNOTATIONS, KubePod, parse_pod
from netqos.model.ids import PodUid
from netqos.model.inputs import KubernetesQos, PodFacts
from netqos.sources import checkpoint
from netqos.sources.checkpoint import decode_pods, encode_pod, size_bytes, trim_to_limits
from tests.unit.kube.json_values import JSON
from tests.unit.kube.pod_objects import HASH, pod

WORDS = st.text(st.characters(codec="utf-8"), min_size=1, max_size=20)
UIDS = st.from_regex(r"[a-f0-9]{1,8}-[a-f0-9]{1,8}", fullmatch=True)


@st.composite
def kube_pods(draw: st.DrawFn) -> KubePod:
    uid = draw(UIDS)
    mirror = draw(st.one_of(st.just(uid), UIDS))
    facts = PodFacts(
        uid=PodUid(uid),
        namespace=draw(WORDS),
        name=draw(WORDS),
        addresses=tuple(draw(st.lists(st.ip_addresses().map(str), max_size=3, unique=True))),
        host_network=draw(st.booleans()),
        labels=draw(st.dictionaries(st.just("koordinator.sh/qosClass"), st.text(max_size=5))),
        annotations=draw(st.dictionaries(st.sampled_from(ANNOTATIONS), st.text(max_size=30))),
        kubernetes_qos=draw(st.sampled_from(KubernetesQos)),
        system_critical=mirror != uid or draw(st.booleans()),
    )
    return KubePod(
        facts=facts,
        created=draw(st.sampled_from(["", "2026-01-02T03:04:05Z"])),
        is_running=mirror != uid or draw(st.booleans()),
        is_terminating=draw(st.booleans()),
        cgroup_uid=PodUid(mirror),
    )


def of(document: object) -> KubePod:
    parsed = parse_pod(document)
    assert parsed is not None
    assert parsed[1] is not None
    return parsed[1]


def back(pods: list[KubePod]) -> list[KubePod]:
    return list(decode_pods(json.loads(json.dumps([encode_pod(kube_pod) for kube_pod in pods]))))


MIRROR = {"kubernetes.io/config.mirror": HASH, "kubernetes.io/config.hash": HASH}


@pytest.mark.parametrize(
    "document",
    [
        pod(),
        pod(annotations={"koordinator.sh/egress-bandwidth": "10M"}, labels={"koordinator.sh/qosClass": "LS"}),
        pod(annotations=MIRROR),
        pod(spec={"hostNetwork": True, "priorityClassName": "system-cluster-critical"}),
        pod(status={"phase": "Pending"}, deletionTimestamp="2026-01-02T03:04:06Z"),
    ],
)
def test_pod_round_trips(document: object) -> None:
    assert back([of(document)]) == [of(document)]


@given(st.lists(kube_pods(), max_size=3))
def test_arbitrary_pods_round_trip(pods: list[KubePod]) -> None:
    normal = [of(encode_pod(kube_pod)) for kube_pod in pods]
    assert back(normal) == normal
    assert [kube_pod.cgroup_uid for kube_pod in normal] == [kube_pod.cgroup_uid for kube_pod in pods]


@given(JSON)
def test_arbitrary_documents_decode_without_error(document: object) -> None:
    assert all(isinstance(kube_pod, KubePod) for kube_pod in decode_pods(document))


EGRESS, CONFIG = "koordinator.sh/egress-bandwidth", "koordinator.sh/qos-config"


def with_texts(uid: str, **texts: str) -> KubePod:
    return of(pod(uid=uid, name=f"name-{uid}", annotations={EGRESS: "3M", **texts}))


@pytest.mark.parametrize("length", [63_000, 40_000])
def test_oversized_values_are_trimmed_only_from_their_own_pod(length: int) -> None:
    """The shorter values fit the limit of one pod, but together they exceed the total limit."""
    hostile = {CONFIG: "\x01" * length}
    quoted = with_texts("quoted", **{CONFIG: '"' * 60_000})
    pods = [with_texts("plain"), *(with_texts(f"bad-{number}", **hostile) for number in range(300)), quoted]
    kept = trim_to_limits(pods)
    assert [kube_pod.facts.uid for kube_pod in kept] == [kube_pod.facts.uid for kube_pod in pods]
    assert {kube_pod.facts.annotations[EGRESS] for kube_pod in kept} == {"3M"}
    assert (kept[0], kept[-1]) == (pods[0], quoted)
    assert sum(map(size_bytes, kept)) <= checkpoint.MAX_TOTAL_BYTES
    assert back(kept) == kept


def test_nothing_is_trimmed_within_the_limit() -> None:
    pods = [with_texts(str(number), **{CONFIG: "x" * 60_000}) for number in range(100)]
    assert all(kept is original for kept, original in zip(trim_to_limits(pods), pods, strict=True))
    assert trim_to_limits([]) == []


def test_largest_pods_are_trimmed_first(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(checkpoint, "MAX_TOTAL_BYTES", 3_200)
    lengths = {"a": 10, "b": 2_000, "c": 20, "d": 600}
    kept = trim_to_limits([with_texts(uid, **{CONFIG: "x" * length}) for uid, length in lengths.items()])
    assert [len(kube_pod.facts.annotations.get(CONFIG, "")) for kube_pod in kept] == [10, 0, 20, 600]


@given(st.lists(kube_pods(), max_size=6), st.integers(5_000, 20_000))
def test_trimming_keeps_every_pod_and_meets_the_limit(pods: list[KubePod], max_bytes: int) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(checkpoint, "MAX_TOTAL_BYTES", max_bytes)
        kept = trim_to_limits(pods)
    assert [kube_pod.facts.uid for kube_pod in kept] == [kube_pod.facts.uid for kube_pod in pods]
    bare = [replace(kube_pod, facts=replace(kube_pod.facts, labels={}, annotations={})) for kube_pod in pods]
    assert sum(map(size_bytes, kept)) <= max_bytes or max(map(size_bytes, bare)) > max_bytes // len(pods)
