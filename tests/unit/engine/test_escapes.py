"""The detection of pods that escape their limit, on recorded and on constructed counters.

tests/data/escapes.json was recorded on the rig with netqos 0.1.0, which lets these escapes happen. A pod with an egress
limit of 1M sends UDP at 5M. Each row has the time, the uplink's bytes, the bytes and packets of the pod's device, and
the bytes and drops of its classes.
"""

import json

import pytest

from netqos.engine import escapes
from netqos.engine.escapes import EscapeState, PodClasses, PodDevice, Reading
from netqos.model.levels import Direction
from testbed.environment import ROOT

M = 1_000_000
RECORDED = json.loads((ROOT / "tests" / "data" / "escapes.json").read_text())
HARMLESS = {"within-node", "flood-beside-host"}


def replay(readings):
    """Return the pod's escape, or None, after each reading."""
    state, pod_escapes = EscapeState(), []
    for reading in readings:
        state = escapes.step(state, reading)
        pod_escapes.append(state.escapes.get("pod"))
    return pod_escapes


def recorded(case):
    return [
        Reading(
            at_s=at_s,
            uplink_bytes=uplink,
            devices={"pod": PodDevice(M, sent, packets)},
            classes={"pod": PodClasses(counted, drops)},
        )
        for at_s, uplink, sent, packets, counted, drops in RECORDED[case]
    ]


@pytest.mark.parametrize("case", sorted(RECORDED.keys() - HARMLESS))
def test_a_recorded_escape_is_reported_after_30_seconds(case):
    pod_escapes = replay(recorded(case))
    assert pod_escapes[:5] == [None] * 5
    assert all(pod_escapes[5:])
    assert pod_escapes[-1].rate_bps == pytest.approx(5 * M, rel=0.2)
    assert pod_escapes[-1].counted_bps < 0.01 * M


@pytest.mark.parametrize("case", sorted(HARMLESS))
def test_harmless_recorded_traffic_is_not_reported(case):
    assert not any(replay(recorded(case)))


def interval(*, limit=10, device=44, counted=0, host=44, others=0):
    """Describe six seconds in Mbit/s. `others` is the shaped traffic of another pod."""
    return limit, device, counted, host, others


def constructed(*intervals):
    totals = [0] * 4
    for number, (limit, *rates) in enumerate([intervals[0], *intervals]):
        sent, counted, host, others = totals = [
            old + round(new * M * 6 / 8) for old, new in zip(totals, rates, strict=True)
        ]
        yield Reading(
            at_s=6.0 * number,
            uplink_bytes=counted + host + others,
            devices={"pod": PodDevice(limit * M, sent, sent // 1500)},
            classes={"pod": PodClasses(counted, 0), "other": PodClasses(others, 0)},
        )


ESCAPING, IDLE = interval(), interval(device=0, host=0)


@pytest.mark.parametrize(
    ("intervals", "is_reported"),
    [
        ([interval(device=12.1, counted=10, host=2.1)] * 5, True),
        ([interval(device=11.9, counted=10, host=50)] * 9, False),
        ([interval(host=30)] * 9, False),
        ([interval(host=0, others=900)] * 9, False),
        ([interval(device=20, counted=20)] * 9, False),
        ([*[ESCAPING] * 4, IDLE, *[ESCAPING] * 4], False),
        ([interval(device=5000, host=5000), *[IDLE] * 8], False),
        ([*[ESCAPING] * 4, *[interval(limit=5)] * 5], False),
    ],
    ids=["21%", "19%", "little-host-traffic", "other-pods", "two-uplinks", "pause", "burst", "changed-limit"],
)
def test_thresholds(intervals, is_reported):
    assert any(replay(constructed(*intervals))) is is_reported


def test_the_warning_names_both_rates_and_does_not_change_with_noise():
    *_, first, second = replay(constructed(*[ESCAPING] * 5, interval(device=45, host=45)))
    finding = first.finding("pod shop/web", Direction.TX)
    assert (finding.code, finding.subject) == ("limit-escaped", "pod shop/web")
    assert {"44M", "10M:"} <= set(finding.message.split())
    assert second == first


@pytest.mark.parametrize(
    ("later", "expected"),
    [([IDLE, ESCAPING], [True, True]), ([IDLE, IDLE], [True, False]), ([interval(limit=5)], [False])],
)
def test_the_warning_outlasts_a_pause_but_not_its_cause(later, expected):
    assert [bool(escape) for escape in replay(constructed(*[ESCAPING] * 5, *later))[6:]] == expected


@pytest.mark.parametrize(("shown_until_s", "is_reported"), [(26, False), (100, True)])
def test_a_finished_job_that_a_slow_counter_still_shows_is_no_escape(shown_until_s, is_reported):
    readings = [
        Reading(
            at_s=at_s,
            uplink_bytes=100 * M * min(at_s, shown_until_s),
            devices={"pod": PodDevice(M, M * at_s, 1000 * at_s)},
            classes={"pod": PodClasses(0, 0), "job": PodClasses(100 * M * min(at_s, 7), 0)},
            uplink_period_s=10 if at_s < shown_until_s else 0,
        )
        for at_s in range(0, 80, 8)
    ]
    assert any(replay(readings)) == is_reported
