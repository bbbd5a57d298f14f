from xml.etree import ElementTree as ET

import pytest

from bench import __main__ as bench
from bench.service.timeline import WITH, WITHOUT, curve, draw
from netqos.rig.probes import Delays


def test_a_curve_counts_from_the_jobs_start_and_has_no_point_without_a_request():
    delays = Delays(seconds=(9, 0.001, 0.5, 0.02), sent_at_s=(90, 99.9, 100.1, 100.6))
    assert curve(delays, 100) == [(-0.125, 1), (0.125, 500), (0.625, 20)]


@pytest.mark.parametrize("peak_ms", [0.4, 24, 3000])
def test_every_point_is_inside_the_picture_and_a_longer_time_is_higher(peak_ms):
    curves = {WITHOUT: [(-2.9, 0.1), (11.9, peak_ms)], WITH: [(-2.9, 0.1), (11.9, 0.2)]}
    svg = ET.fromstring(draw(curves))
    fast, slow = (
        [tuple(map(int, point.split(","))) for point in line.get("points").split()]
        for line in svg.findall("{*}polyline")
    )
    assert all(0 < x < int(svg.get("width")) and 0 < y < int(svg.get("height")) for x, y in fast + slow)
    assert slow[-1][1] < fast[-1][1]


@pytest.mark.parametrize("command", ["timeline", "picture"])
def test_an_unwritable_file_is_rejected_before_measuring(command, tmp_path, capsys):
    assert bench.main([command, str(tmp_path / "missing/delay.svg")]) == 2
    assert "cannot be written" in capsys.readouterr().err
