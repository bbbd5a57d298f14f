"""The start and the end of L1's long queues. Rows are as in `test_estimator`, under guarantees of 50, 30 and 20%."""

import pytest

from netqos.engine.capacity.l1_overload import L1Overload, step
from netqos.engine.capacity.signals import WINDOW_S
from netqos.model.desired import Band, DesiredDirection
from netqos.model.levels import PerLevel
from tests.unit.engine.capacity.windows import M, window

CONFIGURED = DesiredDirection(
    total_bps=200 * M,
    levels=PerLevel(100, 60, 40).map(lambda mbps: Band(guarantee_bps=mbps * M, ceiling_bps=200 * M)),
)
STARVING_L0 = ((24, 162, 0), 1.0, (30, 0, 0), (1000, 0, 0))
SHARING = ((93, 93, 0), 1.0, None, None)
BESIDE_LIGHT_L0 = ((1, 185, 0), 1.0, (0, 0, 0), (40, 0, 0))
BESIDE_STEADY_L0 = ((60, 126, 0), 1.0, None, None)


class Path:
    def __init__(self, lowered_bps=186 * M, *, can_count_losses=True):
        self.state, self.lowered_bps, self._now_s = L1Overload(), lowered_bps, 0
        self._can_count = can_count_losses

    def overloads_after(self, seconds, row):
        for _ in range(round(seconds / WINDOW_S)):
            self._now_s += WINDOW_S
            self.state = step(
                self.state,
                window(row, self._now_s),
                CONFIGURED,
                lowered_bps=self.lowered_bps,
                can_count_losses=self._can_count,
            )
        return bool(self.state.victims)


@pytest.mark.parametrize(
    "row",
    [((0, 186, 0), 1.0, None, None), BESIDE_LIGHT_L0, ((24, 10, 152), 1.0, (30, 9, 0), (1000, 400, 0))],
    ids=["alone", "beside a light level", "L2 overloads"],
)
def test_downloads_in_l1_that_starve_no_level_keep_short_queues(row):
    assert not Path().overloads_after(30, row)


def test_losses_are_counted_only_while_they_can_show_a_victim():
    path = Path()
    path.overloads_after(2, BESIDE_LIGHT_L0)
    assert path.state.wants_losses
    path.overloads_after(2, SHARING)
    assert not path.state.wants_losses


@pytest.mark.parametrize("last_row", [BESIDE_LIGHT_L0, ((186, 1, 0), 1.0, None, None)], ids=["victim", "L1"])
def test_an_overload_ends_a_minute_after_the_downloads_of_either_level(last_row):
    path = Path()
    assert path.overloads_after(2, STARVING_L0)
    assert path.overloads_after(300, SHARING)
    assert path.overloads_after(55, last_row)
    assert not path.overloads_after(10, last_row)


def test_without_loss_counts_any_level_below_its_guarantee_is_a_victim():
    assert Path(can_count_losses=False).overloads_after(2, ((24, 162, 0), 1.0, None, None))


@pytest.mark.parametrize(
    "before", [((24, 170, 0), 0.0, None, None), STARVING_L0], ids=["deep queue", "losses"]
)
def test_long_queues_last_through_a_probe_and_stay_only_if_the_other_level_recovers(before):
    for after, stays in ((SHARING, True), (BESIDE_LIGHT_L0, False), (BESIDE_STEADY_L0, False)):
        path = Path(lowered_bps=None)
        assert path.overloads_after(2, before)
        path.lowered_bps = 186 * M
        assert path.overloads_after(5, after)
        assert path.overloads_after(8, after) is stays
