"""How a receiver's recent downloads are summed up."""

import pytest

from netqos.engine.usage.record import Interval, Use
from netqos.engine.windows.coverage import Coverage, step
from netqos.engine.windows.receivers import Receiver
from netqos.model.levels import Level, PerDirection
from netqos.model.windows import Treatment

MB = 1_000_000


def downloads_after(job, shaped_mb, seen_mb):
    """Step through intervals of a second, with the megabytes that the backend and the programs count in each."""
    coverage = Coverage()
    total_bytes = 0
    for second, (shaped, seen) in enumerate(zip(shaped_mb, seen_mb, strict=True)):
        uses = PerDirection(tx={}, rx={"job": Use(Level.L2, 8 * shaped * MB)})
        total_bytes += seen * MB
        counters = {("job", 7): {Treatment.BOUNDED: total_bytes}}
        coverage = step(
            coverage, Interval(start_s=second, end_s=second + 1, uses=uses), {"job": job}, counters
        )
    return coverage.downloads.get("job", {})


@pytest.mark.parametrize(
    ("shaped_mb", "seen_mb", "treatments"),
    [
        pytest.param([0, 100, 0], [0, 100, 0], {Treatment.BOUNDED}, id="a burst"),
        pytest.param(
            [0, 0, 100], [0, 100, 0], {Treatment.BOUNDED}, id="a burst that the backend counts later"
        ),
        pytest.param([100, 0], [0, 0], set(), id="a burst before the programs came"),
        pytest.param(
            [0, 50, 50], [0, 1, 1], {Treatment.BOUNDED, Treatment.UNSEEN}, id="a redirected download"
        ),
        pytest.param([0, 0.1], [0, 0.1], set(), id="a few requests"),
        pytest.param([0, 100, *[0] * 60], [0, 100, *[0] * 60], set(), id="a download a minute ago"),
    ],
)
def test_a_pods_recent_downloads_are_summed_by_treatment(shaped_mb, seen_mb, treatments):
    assert downloads_after(Receiver(Level.L2), shaped_mb, seen_mb).keys() == treatments


def test_a_pod_without_the_programs_has_its_own_reason():
    on_host = Receiver(Level.L2, Treatment.HOST)
    assert downloads_after(on_host, [0, 5], [0, 0]) == {Treatment.HOST: 5 * MB}
