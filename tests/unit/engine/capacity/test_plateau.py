import pytest

from netqos.engine import sustained
from netqos.engine.capacity.plateau import PlateauState, step, wants_losses
from netqos.engine.capacity.signals import WINDOW_S, Losses, Window
from netqos.model.levels import PerLevel

M = 10**6


class Link:
    def __init__(self, baseline_bps=None):
        self.state, self.now_s, self.baseline_bps = PlateauState(), 0.0, baseline_bps
        self.uplink, self.reached = sustained.Sustained(), ()

    def run(self, seconds, *mbps, losing_share=1.0, queued_share=0.0, loss_every_s=5, total_bps=1000 * M):
        """Cycle through the rates. Losses show only while they are counted."""
        for number in range(int(seconds / WINDOW_S)):
            self.now_s += WINDOW_S
            rate_bps = mbps[number % len(mbps)] * M
            share = losing_share if self.now_s % loss_every_s == 0 else 0
            losses = (
                Losses(
                    losing_bytes=int(share * rate_bps * WINDOW_S / 8),
                    queued_bytes=int(queued_share * rate_bps * WINDOW_S / 8),
                )
                if wants_losses(self.state)
                else None
            )
            window = Window(
                at_s=self.now_s,
                span_s=WINDOW_S,
                rates_bps=PerLevel(0, 0, rate_bps),
                backlog_share=0,
                losses=losses,
            )
            self.uplink = sustained.step(self.uplink, sustained.Interval(WINDOW_S, rate_bps * WINDOW_S))
            self.reached = sustained.note_reached(self.reached, self.uplink, self.now_s)
            self.state = step(
                self.state,
                window,
                total_bps=total_bps,
                baseline_bps=self.baseline_bps,
                was_faster=sustained.was_faster(self.reached, self.uplink),
            )
        return self.state.detected


@pytest.mark.parametrize(("loss_every_s", "within_s"), [(1, 21), (15, 31)])
def test_a_plateau_with_recurring_losses_is_found(loss_every_s, within_s):
    assert Link().run(15, 60, loss_every_s=loss_every_s) is None
    assert Link().run(within_s, 60, 59, 61, loss_every_s=loss_every_s).rate_bps == 60 * M


@pytest.mark.parametrize(
    ("mbps", "losing_share"),
    [((60,), 0), ((60,), 0.1), ((40, 60, 80), 1), ((960,), 1), ((8,), 1)],
    ids=["no losses", "stray losses", "unsteady", "near the total", "below any total"],
)
def test_other_traffic_is_not_reported(mbps, losing_share):
    assert Link().run(300, *mbps, losing_share=losing_share) is None


def test_a_pod_at_its_limit_beside_a_service_with_losses_is_not_reported():
    assert Link().run(300, 26, losing_share=0.22, queued_share=0.78) is None
    assert Link().run(300, 26, losing_share=0.78, queued_share=0.22)


@pytest.mark.parametrize("rest_mbps", [0, 1], ids=["idle", "a small service with losses"])
def test_the_end_of_a_transfer_at_its_limit_is_not_reported(rest_mbps):
    link = Link()
    link.run(25, 30, losing_share=0, queued_share=1)
    assert link.run(5, rest_mbps, loss_every_s=WINDOW_S) is None


def test_a_rate_counts_for_a_day_although_a_higher_one_expires():
    link = Link()
    link.run(7, 900)
    link.run(5, 0)
    link.now_s += 20 * 3600
    link.run(14, 700)
    link.run(5, 0)
    link.now_s += 20 * 3600
    assert link.run(60, 60) is None


def test_neither_a_short_burst_nor_a_rate_of_yesterday_hides_a_plateau():
    link = Link()
    link.run(3, 900)
    assert link.run(30, 60)
    link.run(6, 900)
    link.run(5, 0)
    link.now_s += 86_400
    assert link.run(40, 60)


@pytest.mark.parametrize("baseline_bps", [None, 62 * M])
def test_below_an_earlier_rate_only_the_baseline_is_reported(baseline_bps):
    link = Link(baseline_bps)
    link.run(6, 900)
    plateau = link.run(30, 60)
    assert (plateau and plateau.is_at_baseline) == (True if baseline_bps else None)


@pytest.mark.parametrize(
    "end",
    [
        {"seconds": 4, "mbps": 200},
        {"seconds": 1, "mbps": 60, "total_bps": 58 * M},
        {"seconds": 610, "mbps": 0},
    ],
)
def test_a_report_outlasts_the_traffic_until_a_higher_rate_a_new_total_or_its_expiry(end):
    link = Link()
    assert link.run(30, 60)
    assert link.run(2, 0)
    assert link.run(end["seconds"], end["mbps"], total_bps=end.get("total_bps", 1000 * M)) is None


def test_a_long_plateau_counts_losses_only_now_and_then():
    link = Link()
    link.run(60, 60, losing_share=0)
    counting = [link.run(WINDOW_S, 60, losing_share=0) or wants_losses(link.state) for _ in range(80)]
    assert 0.1 < sum(counting) / len(counting) < 0.3
