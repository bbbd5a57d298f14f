"""Counters and histograms of events."""

from concurrent.futures import ThreadPoolExecutor

from netqos.model.health import error, warning
from netqos.parsing.issues import OTHER, REASONS
from netqos.telemetry.metrics import LATENCY_BUCKETS_S, TICK_BUCKETS_S, Recorder

REJECTION = warning("invalid-limit", "pod a/b", "10Mbps is not a quantity")


def samples(recorder):
    return [sample for family in recorder.registry.collect() for sample in family.samples]


def value(recorder, name):
    return recorder.registry.get_sample_value(f"netqos_{name}")


def by_label(recorder, name, label):
    return {
        sample.labels[label]: sample.value for sample in samples(recorder) if sample.name == f"netqos_{name}"
    }


def rejections(recorder):
    return by_label(recorder, "rejected_inputs_total", "reason")


def test_every_series_starts_at_zero_and_none_is_a_creation_time():
    recorder = Recorder()
    assert rejections(recorder) == dict.fromkeys(REASONS, 0)
    assert {sample.value for sample in samples(recorder)} == {0}
    assert [sample.name for sample in samples(recorder) if sample.name.endswith("_created")] == []


def test_histograms_have_their_bucket_labels():
    for name, bounds in (
        ("tick_lateness", TICK_BUCKETS_S),
        ("tick_duration", TICK_BUCKETS_S),
        ("reconcile_duration", LATENCY_BUCKETS_S),
        ("event_to_applied", LATENCY_BUCKETS_S),
    ):
        assert list(by_label(Recorder(), f"{name}_seconds_bucket", "le")) == [*map(repr, bounds), "+Inf"]


def test_concurrent_threads_lose_no_observation():
    recorder = Recorder()

    def work(_):
        for _ in range(2_000):
            recorder.tick(late_s=0.001, took_s=0.5)
            recorder.rejected("invalid-level")

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(work, range(6)))
    assert value(recorder, "tick_lateness_seconds_count") == 12_000
    assert value(recorder, "tick_duration_seconds_count") == 12_000
    assert value(recorder, "tick_duration_seconds_sum") == 6_000.0
    assert rejections(recorder)["invalid-level"] == 12_000


def test_a_reconcile_without_an_event_records_no_latency():
    recorder = Recorder()
    recorder.reconciled(took_s=0.2)
    recorder.reconciled(took_s=0.3, event_to_applied_s=0.04)
    assert value(recorder, "reconcile_duration_seconds_count") == 2
    assert value(recorder, "event_to_applied_seconds_count") == 1
    assert value(recorder, "event_to_applied_seconds_sum") == 0.04


def test_a_rejection_is_counted_each_time_it_appears():
    recorder = Recorder()
    unrelated = error("direct-packets", "up0", "12 packets")
    for findings in ([REJECTION], [REJECTION], [REJECTION, unrelated], [], [REJECTION]):
        recorder.observe_findings(findings)
    assert rejections(recorder) == {**dict.fromkeys(REASONS, 0), "invalid-limit": 2}


def test_an_unknown_reason_counts_as_other():
    recorder = Recorder()
    recorder.rejected("unknown")
    assert rejections(recorder)[OTHER] == 1
