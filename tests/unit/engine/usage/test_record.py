"""The cause that each pod gets, and the notice of a crowded L1. Rates are bytes a second, of a total of 100."""

from dataclasses import replace

import pytest

from netqos.engine.usage import crowding, history
from netqos.engine.usage.record import Cause, Interval, Link, PodCounters, uses
from netqos.model.desired import NOTHING, Band, DesiredDirection, SharedLimit
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.model.weights import Sharer
from netqos.settings.loader import parse_documents
from netqos.status.enforcement import Enforcement
from netqos.status.presentation.held import describe
from netqos.status.view import LoopView
from netqos.testing import states
from tests.unit.status.sample import PODS, TX_CONTEXT, view

L0, L1, L2 = Level
TX = Direction.TX
BANDS = PerLevel(
    *(Band(guarantee_bps=8 * low, ceiling_bps=8 * high) for low, high in ((40, 50), (30, 100), (30, 100)))
)
LEVELS = DesiredDirection(total_bps=800, levels=BANDS)
FULL = Link(is_full=True)


def node(pods, link=FULL, shared=None):
    """Each pod is a level, a rate and perhaps a limit, and has a backlog."""
    limit = shared and SharedLimit(namespace="a", level=L1, bps=PerDirection(tx=8 * shared, rx=None))
    listed = [
        replace(
            states.pod(f"team{number}/pod", level, tx_bps=8 * own[0] if own else None), shared_limit=limit
        )
        for number, (level, _rate, *own) in enumerate(pods)
    ]
    desired = replace(NOTHING, pods=tuple(listed), directions=PerDirection(tx=LEVELS, rx=LEVELS))
    moved = {
        (pod.uid, TX): PodCounters(row[1], backlog_bytes=1) for pod, row in zip(listed, pods, strict=True)
    }
    return desired, uses(desired, TX, moved, 1.0, link=link)


def causes(*arguments, **options):
    return [use.cause for use in node(*arguments, **options)[1].values()]


@pytest.mark.parametrize(
    ("bulk", "others"),
    [
        pytest.param([(L2, 2)] * 50, [], id="many batch pods"),
        pytest.param([(L1, 49)] * 2, [(L1, 2)], id="a service in their level"),
        pytest.param([(L1, 12)] * 8, [(L1, 3)], id="a service beside eight jobs"),
        pytest.param([(L1, 30), *[(L1, 10)] * 7], [], id="one job ahead of the others"),
        pytest.param([(L2, 15)] * 4, [(L1, 40)], id="a service above its guarantee"),
        pytest.param([(L2, 80)], [(L0, 20)], id="a starved level"),
        pytest.param([(L0, 40), (L1, 30), (L2, 30)], [], id="three greedy levels"),
        pytest.param([(L2, 95), (L2, 5, 5)], [], id="a pod at its limit"),
        pytest.param([(L0, 50), (L2, 50)], [], id="a level at its ceiling"),
    ],
)
def test_bulk_pods_are_those_that_would_take_more(bulk, others):
    assert [use.is_bulk for use in node(bulk + others)[1].values()] == [True] * len(bulk) + [False] * len(
        others
    )


@pytest.mark.parametrize(("rate", "drops", "is_bulk"), [(25, 9, True), (25, 0, False), (5, 9, False)])
def test_a_job_that_drops_keep_below_its_share_is_not_light(rate, drops, is_bulk):
    desired, (slow, fast) = node([(L1, rate), (L1, 75)])
    moved = {(slow, TX): PodCounters(rate, drops=drops), (fast, TX): PodCounters(75)}
    assert uses(desired, TX, moved, 1.0, link=FULL)[slow].is_bulk == is_bulk


def test_on_a_link_with_room_only_its_ceiling_makes_a_level_the_cause():
    assert causes([(L0, 50), (L1, 35)], Link()) == [Cause.LEVEL, None]


@pytest.mark.parametrize(("rate", "cause"), [(10, Cause.LEVEL), (1, None)])
def test_the_host_counts_as_a_member_of_its_level(rate, cause):
    assert causes([(L0, rate), (L2, 50)], Link(is_full=True, level_bps=PerLevel(400, 0, 400)))[0] is cause


@pytest.mark.parametrize("level", Level)
def test_a_service_is_not_busy_because_its_levels_job_has_no_counters(level):
    """A job has none in the interval in which it changes its level or is deleted."""
    level_bps = PerLevel(*(800 * (own is level) for own in Level))
    assert causes([(level, 1)], Link(is_full=True, level_bps=level_bps)) == [None]


@pytest.mark.parametrize(("greedy", "cause"), [(17, Cause.SHARED_LIMIT), (10, None)])
def test_only_busy_pods_under_a_reached_limit_count_as_held(greedy, cause):
    assert causes([(L1, greedy), (L1, 0.1), (L1, 2, 2)], Link(), shared=20) == [cause, None, Cause.LIMIT]


def test_a_pod_at_two_equal_limits_keeps_its_throttled_time():
    (use,) = node([(L1, 20, 20)], Link(), shared=20)[1].values()
    assert (use.cause, use.is_at_limit) == (Cause.SHARED_LIMIT, True)


def test_while_observing_only_a_limit_that_is_exceeded_counts():
    full = Link(is_full=True, observed_bps=800)
    assert causes([(L1, 10, 10), (L1, 11, 10), (L1, 79)], full) == [None, Cause.LIMIT, None]
    assert causes([(L1, 30)], full, shared=20) == [Cause.SHARED_LIMIT]
    assert causes([(L1, 30)], Link(observed_bps=8), shared=20) == [None]


@pytest.mark.parametrize(
    ("jobs", "service", "weights", "shared"),
    [
        pytest.param({"a": [10] * 4}, ("a", 4), {}, 44, id="under a shared limit"),
        pytest.param({"a": [2] * 26, "b": [24] * 2}, ("c", 1), {"b": 12}, None, id="beside weighted pods"),
        pytest.param({"a": [4] * 20}, ("b", 20), {"b": 20}, None, id="with a weight that it does not use"),
        pytest.param({"b": [49] * 2}, ("a", 1), {"b": 10}, None, id="alone with a weight of 1"),
    ],
)
def test_a_service_beside_jobs_with_a_weight_or_shared_limit_is_not_one_of_them(
    jobs, service, weights, shared
):
    """As a bulk receiver, it would get no headroom."""
    rows = [*((namespace, rate) for namespace, rates in jobs.items() for rate in rates), service]
    desired, _ = node([(L1, rate) for _namespace, rate in rows], shared=shared)
    pods, moved = [], {}
    for pod, (namespace, rate) in zip(desired.pods, rows, strict=True):
        pods.append(replace(pod, name=f"{namespace}/{pod.uid}"))
        moved[pod.uid, TX] = PodCounters(rate)
    link = Link(
        is_full=not shared, weights={Sharer(pod.uid, L1): weights.get(pod.namespace, 1) for pod in pods}
    )
    found = uses(replace(desired, pods=tuple(pods)), TX, moved, 1.0, link=link)
    assert [use.is_bulk for use in found.values()] == [True] * (len(rows) - 1) + [False]


def test_a_starved_pod_under_a_shared_limit_is_held():
    assert causes([(L1, 17), (L1, 3)], Link(), shared=20) == [Cause.SHARED_LIMIT] * 2


@pytest.mark.parametrize(
    ("other", "signs", "held"),
    [
        pytest.param((L1, 38), {"delays": 3}, 0, id="empty tokens"),
        pytest.param((L1, 38), {"delays": 90}, 1, id="delayed by ebpf"),
        pytest.param((L2, 38), {"drops": 1, "backlog_bytes": 1}, 1, id="an overflow while L2 borrows"),
    ],
)
def test_what_shows_a_wait_for_the_level(other, signs, held):
    desired, (service, job) = node([(L1, 62, 200), other])
    moved = {(service, TX): PodCounters(62, 100, **signs), (job, TX): PodCounters(38)}
    use = uses(desired, TX, moved, 1.0, link=FULL)[service]
    assert (use.cause, use.held) == (Cause.LEVEL, held)


def sentence(*seconds, loop=None, weight=0, level_bps=FULL.level_bps, namespace="team0"):
    """Explain the first pod after these intervals."""
    usage = history.History()
    for start_s, pods in enumerate(seconds):
        desired, pod_uses = node(pods, FULL._replace(level_bps=level_bps))
        usage = history.step(
            usage,
            Interval(start_s=start_s, end_s=start_s + 1, uses=PerDirection(tx=pod_uses, rx={})),
            pod_uses.keys(),
        )
    desired = replace(desired, pods=tuple(replace(pod, weight=weight) for pod in desired.pods))
    first = desired.pods[0]
    snapshot = view(
        usage=usage, composition=replace(view().composition, desired=desired), loop=loop or LoopView()
    )
    return describe(
        Enforcement(snapshot), replace(PODS[0], uid=first.uid, level=first.level, namespace=namespace)
    )


@pytest.mark.parametrize(
    ("pods", "parts"),
    [
        ([(L1, 50), (L1, 50)], ["team1 uses 400 in L1", "if team1 runs batch jobs"]),
        ([(L2, 40), (L1, 60)], ["team1 uses 480 in L1", "guarantee"]),
        ([(L1, 70), (L2, 30)], ["team1 uses 240 in L2", "guarantee"]),
        ([(L0, 50), (L2, 50)], ["ceiling of 400"]),
        ([(L1, 100)], ["raise the total"]),
    ],
)
def test_explain_names_the_other_users_and_a_step_that_helps(pods, parts):
    text = sentence(pods)
    assert all(part in text for part in parts), text


def test_the_rate_of_a_pods_own_namespace_is_said_to_leave_that_pod_out():
    text = sentence([(L2, 33), (L2, 33), (L2, 34)], namespace="team1")
    assert "while team2 uses 272 in L2 and the rest of team1 uses 264 in L2" in text


def test_a_team_without_a_ceiling_learns_that_weights_decide_its_rate():
    text = sentence([(L2, 67), (L2, 33)], weight=1)
    assert "if team0 needs more, raise its weight" in text
    assert "equal share" not in text


def test_a_team_is_not_told_to_raise_its_weight_against_the_hosts_uploads():
    decision = replace(TX_CONTEXT.decision, rates_bps=PerLevel(480, 0, 320), at_s=0)
    loop = LoopView(newest={decision.unit: replace(TX_CONTEXT, decision=decision)})
    text = sentence([(L0, 30), (L2, 40)], loop=loop, weight=1, level_bps=decision.rates_bps)
    assert "in L0" in text
    assert "weight" not in text


def test_a_job_that_gives_up_the_headroom_is_not_told_to_raise_the_total():
    decision = replace(TX_CONTEXT.decision, headroom_bps=160, rates_bps=PerLevel(0, 0, 0), at_s=0)
    loop = LoopView(newest={decision.unit: replace(TX_CONTEXT, decision=decision)})
    assert "160 stays unused" in sentence([(L2, 100)], loop=loop)


def test_a_transfer_that_has_ended_is_not_held():
    assert sentence([(L1, 100)], [(L1, 0)]) == sentence([(L1, 0)])


def test_traffic_within_an_observing_node_does_not_hide_the_job():
    link = Link(True, PerLevel(0, 760, 0), observed_bps=760)
    desired, pod_uses = node([(L1, 2000), (L1, 95)], link)
    crowd = crowding.step(
        None, desired, TX, Interval(end_s=10, uses=PerDirection(tx=pod_uses, rx={})), link=link
    )
    assert ("team0" in crowd.finding.message, '["team1"]' in crowd.finding.hint) == (False, True)


def crowded_after(*periods):
    state, now_s = None, 0
    for seconds, pods in periods:
        level_bps = PerLevel(*(8 * sum(rate for own, rate in pods if own is level) for level in Level))
        link = Link(sum(level_bps) >= 720, level_bps)
        desired, pod_uses = node(pods, link)
        for _ in range(seconds):
            now_s += 1
            interval = Interval(start_s=now_s - 1, end_s=now_s, uses=PerDirection(tx=pod_uses, rx={}))
            state = crowding.step(state, desired, TX, interval, link=link)
    return state and state.finding


CROWD, CALM = [(L1, 14), (L1, 85), (L1, 1)], [(L1, 1)]


def test_a_crowded_l1_names_the_busiest_namespaces_and_a_valid_setting():
    finding = crowded_after((10, CROWD), (290, CALM))
    assert (finding.severity.value, finding.message.rpartition(": ")[2]) == ("info", "team1, team0")
    entry = finding.hint[finding.hint.index("{") : finding.hint.index("}") + 1]
    assert "team1" in str(parse_documents([("netqos.yaml", f"policy: {{namespaces: [{entry}]}}")]))


@pytest.mark.parametrize(
    "periods",
    [
        pytest.param([(8, CROWD), (5, CALM)] * 5, id="short bursts"),
        pytest.param([(60, [(L1, 100), (L1, 0)])], id="a job alone"),
        pytest.param([(60, [(L1, 35), (L1, 35), (L2, 30)])], id="the jobs are in L2"),
        pytest.param([(60, CROWD), (1, [(L1, 14), (L2, 85)])], id="a job has moved"),
        pytest.param([(60, CROWD), (310, CALM)], id="long ago"),
    ],
)
def test_no_other_node_is_crowded(periods):
    assert not crowded_after(*periods)


@pytest.mark.parametrize(
    ("pod", "shared", "link", "cause"),
    [
        ((L2, 98), None, FULL, Cause.LEVEL),
        ((L2, 20, 20), None, Link(), Cause.LIMIT),
        ((L1, 20), 20, Link(), Cause.SHARED_LIMIT),
        ((L2, 20), None, Link(), None),
    ],
)
def test_a_pod_that_only_its_windows_hold_back_is_throttled_by_the_true_cause(pod, shared, link, cause):
    desired, (uid,) = node([pod], link, shared)
    moved = {(uid, TX): PodCounters(pod[1], 100)}
    assert not uses(desired, TX, moved, 1.0, link=link)[uid].held
    use = uses(desired, TX, moved, 1.0, link=link._replace(held_by_windows=frozenset({uid})))[uid]
    assert (use.cause, use.held) == (cause, float(cause is not None))
