from __future__ import annotations

from dataclasses import replace

import pytest

from netqos.errors import Rejected
from netqos.model.ids import PodUid
from netqos.model.levels import Level, PerDirection
from netqos.sources.overrides import OverrideStore, make_override
from netqos.status.view import OverrideRequest
from netqos.testing.clock import FakeClock

WEB = PodUid("workload:web")


def test_override_is_active_until_it_expires() -> None:
    clock = FakeClock()
    override = make_override(
        WEB, OverrideRequest(egress="10M", ttl_s=600.0, reason="noisy", author_uid=0), clock
    )
    book = OverrideStore([override], clock)
    assert override.limits == PerDirection(tx=10_000_000, rx=None)
    assert book.active() == {WEB: override}
    assert book.next_expiry_s() == pytest.approx(600.0)
    clock.advance(599.0)
    assert book.active() == {WEB: override}
    clock.advance(1.0)
    assert book.active() == {}
    assert book.next_expiry_s() is None


def test_setting_the_wall_clock_back_does_not_extend_an_override() -> None:
    clock = FakeClock()
    override = make_override(WEB, OverrideRequest(level="l2", ttl_s=60.0), clock)
    clock.set_wall(clock.wall() - 3600.0)
    clock.advance(60.0)
    assert OverrideStore([override], clock).active() == {}


def test_setting_the_wall_clock_forward_may_shorten_an_override() -> None:
    clock = FakeClock()
    override = make_override(WEB, OverrideRequest(level="l2", ttl_s=60.0), clock)
    clock.set_wall(clock.wall() + 3600.0)
    assert OverrideStore([override], clock).active() == {}


def test_saved_override_longer_than_a_day_is_inactive() -> None:
    clock = FakeClock()
    override = make_override(WEB, OverrideRequest(level="l2", ttl_s=60.0), clock)
    endless = replace(override, expires_wall_s=clock.wall() + 1e6, expires_boot_s=clock.boot() + 1e6)
    assert OverrideStore([endless], clock).active() == {}


def test_override_from_an_earlier_boot_has_expired() -> None:
    clock = FakeClock()
    override = make_override(WEB, OverrideRequest(level="l2", ttl_s=60.0), clock)
    clock.reboot()
    assert OverrideStore([override], clock).active() == {}


def test_zero_means_unlimited_and_level_is_case_insensitive() -> None:
    override = make_override(WEB, OverrideRequest(ingress="0", level="L0", ttl_s=1.0), FakeClock())
    assert (override.limits.rx, override.level) == (0, Level.L0)


@pytest.mark.parametrize(
    ("request_", "words"),
    [
        (OverrideRequest(ttl_s=60.0), ["nothing to override"]),
        (
            OverrideRequest(egress="10Mbps", ingress="-1", level="l9", ttl_s=-1.0),
            ["egress", "ingress", "l9", "ttl"],
        ),
        (OverrideRequest(egress="10M", ttl_s=24 * 3600.0 + 1), ["24 h"]),
        (OverrideRequest(egress="10M", ttl_s=float("nan")), ["ttl"]),
        (OverrideRequest(egress="10M", ttl_s=float("inf")), ["ttl"]),
    ],
)
def test_invalid_request_is_rejected_with_every_problem(request_: OverrideRequest, words: list[str]) -> None:
    with pytest.raises(Rejected) as caught:
        make_override(WEB, request_, FakeClock())
    assert len(caught.value.problems) == len(words)
    assert all(any(word in problem for problem in caught.value.problems) for word in words)
