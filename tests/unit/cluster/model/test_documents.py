"""Times at the edges of the calendar."""

import pytest

from netqos.cluster.model.documents import format_time, parse_time


@pytest.mark.parametrize("text", ["0001-01-01T00:00:00+23:59", "9999-12-31T23:59:59-23:59"])
def test_a_time_outside_the_calendar_is_invalid(text):
    assert parse_time(text) is None


@pytest.mark.parametrize(
    ("text", "beyond_s"), [("0001-01-01T00:00:00Z", -1e18), ("9999-12-31T23:59:59Z", 1e18)]
)
def test_every_time_can_be_written(text, beyond_s):
    assert format_time(parse_time(text)) == format_time(beyond_s) == text
