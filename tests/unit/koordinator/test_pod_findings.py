"""Whatever a tenant writes into a pod's annotations, its findings, its memory and the parsers' work stay bounded."""

import cProfile
import gc
import json
import pstats
import tracemalloc

import pytest

from netqos.koordinator.annotations import NET_QOS_CLASS, NETWORK_QOS, QOS_CONFIG, parse_annotations
from netqos.kube.pods import parse_pod
from tests.unit.engine.given import M, codes, composed, only, pod
from tests.unit.kube.pod_objects import pod as pod_document


def keys(count):
    return {f"{number:x}": 0 for number in range(count)}


def compact(tree):
    return json.dumps(tree, separators=(",", ":"))


def items(item):
    return {"egress": [item] * 16, "ingress": [item] * 16}


SHAPES = {
    "unknown keys": lambda size: {NETWORK_QOS: keys(7 * size)},
    "unknown directions": lambda size: {QOS_CONFIG: keys(7 * size)},
    "matches": lambda size: {QOS_CONFIG: {"egress": [{"matchs": [{"k": 0}] * (7 * size)}]}},
    "actions": lambda size: {QOS_CONFIG: {"egress": [{"actions": [0] * (30 * size)}]}},
    "keys of matches": lambda size: {QOS_CONFIG: items({"matchs": [keys(8)] * (size // 30)})},
    "a long key": lambda size: {QOS_CONFIG: {"k" * 60 * size: 0}},
}


def annotations_of(shape, size):
    texts = {key: compact(tree) for key, tree in SHAPES[shape](size).items()}
    assert all(len(text) <= 64 << 10 for text in texts.values())
    return texts


def test_7000_unknown_keys_give_eight_findings_and_leave_the_limit():
    desired, view = only(
        composed([pod(annotations={NETWORK_QOS: compact(keys(7000) | {"egressLimit": "5M"})})])
    )
    assert codes(view.findings) == ["unknown-key"] * 8
    assert "further findings" in view.findings[-1].message
    assert desired.limits_bps.tx == 5 * M


def test_many_unknown_keys_hide_no_other_kind_of_finding():
    misspelt = {f"koordinator.sh/egress-bandwidth{number}": "1M" for number in range(9)}
    wrong = {
        NETWORK_QOS: compact(keys(100)),
        QOS_CONFIG: compact({"egress": 1} | keys(100)),
        NET_QOS_CLASS: "l9",
    }
    _, parsed = parse_pod(pod_document(annotations=misspelt | wrong))
    _, view = only(composed([parsed.facts]))
    assert len(view.findings) == 8
    assert set(codes(view.findings)) == {"unknown-key", "invalid-level", "invalid-rules"}


@pytest.mark.parametrize("shape", SHAPES)
def test_a_pod_keeps_no_more_memory_than_one_with_a_few_mistakes(shape):
    pods = [pod(annotations=annotations_of(shape, 1000))]
    composed(pods)  # fills the caches of the standard library
    tracemalloc.start()
    try:
        composition = composed(pods)
        gc.collect(1)
        kept_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert 1 <= len(composition.pods[0].findings) <= 8
    assert kept_bytes < 400_000  # mostly the interpreter's free lists; one finding per key took 3 MB
    assert sum(len(finding.message) for finding in composition.pods[0].findings) < 2000


@pytest.mark.parametrize("shape", SHAPES)
def test_work_is_linear_and_similarity_searches_are_bounded(shape):
    def count_calls(size):
        with cProfile.Profile() as profile:
            parse_annotations(annotations_of(shape, size), {}, subject="pod a/b")
        stats = pstats.Stats(profile)
        searches = sum(
            call_stats[0] for place, call_stats in stats.stats.items() if place[2] == "get_close_matches"
        )
        return stats.total_calls, searches

    (small, _), (large, searches) = count_calls(100), count_calls(1000)
    assert large <= 11 * small
    assert searches <= 256


@pytest.mark.parametrize("key", ["\x1b[2J", "a\nb", "\u202eevil", "\x9b", "\ud800"])
def test_unknown_keys_are_escaped(key):
    trees = {NETWORK_QOS: {key: 0}, QOS_CONFIG: {key: 0, "egress": [{key: 0, "matchs": [{key: 0}]}]}}
    findings = parse_annotations(
        {name: compact(tree) for name, tree in trees.items()}, {}, subject=""
    ).findings
    assert codes(findings).count("unknown-key") == 4
    assert all(finding.message.isprintable() for finding in findings)
