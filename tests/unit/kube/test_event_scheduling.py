from __future__ import annotations

import pytest

from netqos.kube import events
from netqos.kube.events import (
    BURST,
    EVERY_S,
    FIRST_RETRY_S,
    MAX_RETRY_S,
    Backoff,
    EventScheduler,
    TokenBucket,
)
from netqos.model.composed import PodView
from tests.unit.status.podviews import rejected, view


def turns() -> EventScheduler:
    return EventScheduler(lambda: 1.0)


def names(scheduler: EventScheduler, pods: tuple[PodView, ...], count: int) -> list[str]:
    """Send up to `count` pending rejections and return their owners."""
    reported = []
    for _ in range(count):
        rejection, _ = scheduler.next(pods, 0.0)
        if rejection is None:
            break
        scheduler.sent(rejection)
        reported.append(rejection[0].name)
    return reported


def test_each_rejection_is_sent_once() -> None:
    scheduler, pods = turns(), (view(rejected("a"), rejected("b")), view(rejected("a"), uid="u-2", name="db"))
    assert sorted(names(scheduler, pods, 9)) == ["db", "web", "web"]
    assert scheduler.next(pods, 0.0) == (None, None)


def test_namespaces_and_pods_are_served_round_robin() -> None:
    noisy = view(*(rejected(str(number)) for number in range(50)), uid="u-1", namespace="noisy", name="noisy")
    beside = view(rejected(), uid="u-2", namespace="noisy", name="beside")
    victim = view(rejected(), uid="u-3", namespace="calm", name="victim")
    assert set(names(turns(), (noisy, beside, victim), 4)) == {"noisy", "beside", "victim"}


def test_repeatedly_changed_pod_does_not_starve_others() -> None:
    scheduler = turns()
    victim = view(rejected(), uid="u-2", namespace="calm", name="victim")
    for number in range(100):
        assert names(scheduler, (view(rejected(str(number)), name="noisy"),), 1) == ["noisy"]
    assert names(scheduler, (view(rejected("new"), name="noisy"), victim), 1) == ["victim"]


def test_failed_namespace_backs_off_alone() -> None:
    scheduler = turns()
    bad = view(rejected(), uid="u-1", namespace="going", name="bad")
    good = view(rejected(), uid="u-2", namespace="shop", name="good")
    scheduler.failed((bad, bad.findings[0]), 10.0)
    assert names(scheduler, (bad, good), 2) == ["good"]
    assert scheduler.next((bad, good), 10.0) == (None, FIRST_RETRY_S)
    assert scheduler.next((bad, good), 10.0 + FIRST_RETRY_S)[0] == (bad, bad.findings[0])
    scheduler.failed((bad, bad.findings[0]), 11.0)
    assert scheduler.next((bad, good), 11.0) == (None, 2 * FIRST_RETRY_S)


def test_old_rejections_are_forgotten_above_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(events, "MAX_TRACKED", 10)
    scheduler, kept = turns(), view(rejected("kept"), uid="kept")
    names(scheduler, (kept,), 1)
    for number in range(100):
        names(scheduler, (kept, view(rejected(), uid=f"u-{number}")), 1)
    assert len(scheduler._sent) <= 12
    assert len(scheduler._turns) <= 12
    assert scheduler.next((kept,), 0.0) == (None, None)


def test_the_rate_is_bounded() -> None:
    bucket = TokenBucket()
    assert [bucket.wait_s(0.0) for _ in range(BURST)] == [0.0] * BURST
    assert bucket.wait_s(0.0) == EVERY_S
    assert bucket.wait_s(EVERY_S) == 0.0
    assert bucket.wait_s(EVERY_S) > 0
    bucket.give_back()
    assert bucket.wait_s(EVERY_S) == 0.0
    assert bucket.wait_s(10_000.0) == 0.0


def test_backoff_doubles_to_a_limit_honours_retry_after_and_resets() -> None:
    backoff = Backoff(lambda: 1.0)
    waits = []
    for _ in range(12):
        backoff.failed(0.0)
        waits.append(backoff.until_s)
    assert waits[:3] == [1.0, 2.0, 4.0]
    assert waits[-1] == MAX_RETRY_S
    backoff.works()
    assert backoff.until_s == 0.0
    backoff.failed(5.0, retry_after_s=30.0)
    assert backoff.until_s == 35.0
