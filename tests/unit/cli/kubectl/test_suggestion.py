"""The limit that kubectl netqos recommend chooses."""

import re
import uuid

import pytest

from netqos.cli.kubectl.commands.recommend import bursts
from netqos.cli.kubectl.commands.recommend.suggestion import suggest
from netqos.cli.kubectl.commands.recommend.usage import BATCH_RATES, RATE_S, PodUse, Use, batches, combined
from netqos.settings.values import NamespaceRule, Settings

M, DAY_S = 1_000_000, 86_400


@pytest.mark.parametrize(
    ("p95", "peak", "limit", "throttled_s", "expected"),
    [
        (10 * M, 11 * M, None, 0, (15 * M, "set")),
        (10 * M, 101 * M, 500 * M, 0, (130 * M, "lower")),
        (10 * M, 11 * M, 16 * M, 0, (16 * M, "keep")),
        (10 * M, 11 * M, 12 * M, 0, (15 * M, "raise")),
        (9000, 50_000, None, 0, (None, "keep")),
        (0, 0, 5 * M, 0, (M, "lower")),
        (M, M, 500 * M, 1, (500 * M, "keep")),
        (M, M, None, 1, (None, "keep")),
    ],
)
def test_suggestion(p95, peak, limit, throttled_s, *, expected):
    use = Use([PodUse(p95, peak, 1)], periods=set(range(24)), throttled_s=throttled_s)
    assert suggest(use, limit, 7 * DAY_S, keeps_bursts=False)[:2] == expected


@pytest.mark.parametrize(
    ("bursts", "limit", "expected"),
    [
        ([30] * 24, None, (36 * M, "set")),
        ([30] * 24, 100 * M, (36 * M, "lower")),
        ([30] * 24, 29 * M, (36 * M, "raise")),
        ([30] + [2] * 23, None, (36 * M, "set")),
        (([30] + [2] * 23) * 3, None, (36 * M, "set")),
        ([900] * 2 + [30] * 166, None, (36 * M, "set")),
        ([30] * 23, None, (None, "keep")),
        ([], 100 * M, (100 * M, "keep")),
        ([], 2 * M, (3 * M, "raise")),
    ],
)
def test_a_service_keeps_its_regular_bursts(bursts, limit, expected):
    use = Use([PodUse(2 * M, 2 * M, 1)], periods=set(range(168)))
    use.add_bursts(enumerate(mbit * M for mbit in bursts))
    assert suggest(use, limit, 7 * DAY_S, keeps_bursts=True)[:2] == expected


@pytest.mark.parametrize(
    ("periods", "window_s", "bps"),
    [
        (23, 7 * DAY_S, None),
        (23, 31 * DAY_S, None),
        (24, 31 * DAY_S, 3 * M),
        (5, 3600, None),
        (6, 3600, 3 * M),
    ],
)
def test_a_suggestion_needs_a_day_or_half_of_the_window(periods, window_s, bps):
    assert (
        suggest(
            Use([PodUse(2 * M, 2 * M, 1)], periods=set(range(periods))), None, window_s, keeps_bursts=False
        ).bps
        == bps
    )


@pytest.mark.parametrize(("samples", "p95"), [(4, M), (6, 9 * M)])
def test_a_busy_pod_sets_the_p95_only_if_it_ran_long_enough(samples, p95):
    use = Use([PodUse(M, M, 100 - samples), PodUse(9 * M, 9 * M, samples)])
    assert (use.p95_bps, use.peak_bps) == (p95, 9 * M)


def measured(mean_bps, burst_bps):
    use = Use([PodUse(mean_bps, mean_bps, 1)], periods=set(range(24)))
    use.add_bursts((hour, burst_bps) for hour in range(24))
    return use


@pytest.mark.parametrize(
    ("settings", "burst_bytes", "words"),
    [
        (Settings(), 260_000, []),
        (Settings(namespaces=(NamespaceRule(match=("sh*",), burst=False),)), None, ["forbids", "654 ms"]),
        (Settings(backends=("terway",)), None, ["terway", "654 ms"]),
    ],
)
def test_a_services_limit_comes_with_a_burst_or_with_its_cost(settings, burst_bytes, words):
    use = measured(1_700_000, 1_700_000)  # 200 kB once a second, with headers
    limit = suggest(use, None, 7 * DAY_S, keeps_bursts=True)
    suggestion = bursts.with_burst(
        limit, use, current_bytes=0, ruled_out=bursts.obstacle(settings, "shop"), is_cni_limit=False
    )
    assert (suggestion.bps, suggestion.burst_bytes) == (2_600_000, burst_bytes)
    assert [word for word in words if word in suggestion.reason] == words
    assert bool(suggestion.reason) == bool(words)


@pytest.mark.parametrize(("current_bytes", "has_note"), [(0, True), (250_000, False)])
def test_a_limit_that_stays_names_its_missing_burst(current_bytes, has_note):
    use = measured(1_700_000, 1_700_000)
    limit = suggest(use, 2_600_000, 7 * DAY_S, keeps_bursts=True)
    suggestion = bursts.with_burst(limit, use, current_bytes=current_bytes, ruled_out="", is_cni_limit=False)
    assert (suggestion.verdict, suggestion.burst_bytes, "260k" in suggestion.reason) == (
        "keep",
        None,
        has_note,
    )


@pytest.mark.parametrize(
    ("burst_mbps", "limit", "expected"),
    [
        (12, None, (None, "keep")),
        (12, 100 * M, (100 * M, "keep")),
        (12, 10 * M, (18 * M, "raise")),
        (90, None, (None, "keep")),
    ],
)
def test_the_acks_of_an_upload_give_no_ingress_limit(burst_mbps, limit, expected):
    ingress, egress = measured(12 * M, burst_mbps * M), measured(500 * M, 500 * M)
    assert suggest(ingress, limit, 7 * DAY_S, keeps_bursts=False, opposite=egress)[:2] == expected


def test_jobs_within_one_hour_count_as_one_hour_of_data():
    assert combined([Use(periods={3600}), Use(periods={3600, 7200})]).observed_s(7 * DAY_S) == 7200


def test_each_pod_is_in_one_batch_of_bounded_size():
    uids = [*(str(uuid.uuid5(uuid.NAMESPACE_URL, str(number))) for number in range(5000)), "(|x"]
    uids_by_batch = [list(filter(re.compile(batch).fullmatch, uids)) for batch in batches(uids, 31 * DAY_S)]
    assert sorted(uid for batch in uids_by_batch for uid in batch) == sorted(uids)
    assert max(map(len, uids_by_batch)) * 2 * 31 * DAY_S / RATE_S < 2 * BATCH_RATES
