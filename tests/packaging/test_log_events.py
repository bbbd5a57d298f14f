"""Log events are spelled like finding codes, except the released ones with underscores."""

import re

from testbed.environment import ROOT

RELEASED = {
    "apply_failed",
    "backend_broken",
    "backend_failed",
    "connection_failed",
    "counters_failed",
    "drift_repaired",
    "file_not_removed",
    "kubernetes_inputs_failed",
    "metrics_not_served",
    "metrics_served",
    "path_lost",
    "request_failed",
    "request_timed_out",
    "restore_failed",
    "source_failed",
    "terway_cannot_count",
    "terway_steering_failed",
}
EVENT = re.compile(r'\.(?:log|debug|info|warning|error|exception|critical)\(\s*"(\w+_\w+)"')


def test_only_released_events_have_underscores():
    files = [file for folder in ("agent", "plugins") for file in (ROOT / folder).rglob("*.py")]
    assert {event for file in files for event in EVENT.findall(file.read_text())} == RELEASED
