"""The kernels on which no window is lowered. No PREEMPT_RT kernel runs here, so its `uname` stands in for it."""

import platform

import pytest

from netqos.host.windows import hazards

REAL_TIME = "#1 SMP PREEMPT_RT Debian 6.18.5-1 (2026-01-16)"
USUAL = "#1 SMP PREEMPT_DYNAMIC Debian 6.18.5-1 (2026-01-16)"


@pytest.mark.parametrize(
    ("release", "version", "is_hazard"),
    [
        ("6.18.5-rt-amd64", REAL_TIME, True),
        ("7.0.1", REAL_TIME, True),
        ("6.12.48-rt-amd64", REAL_TIME, False),
        ("6.18.5-amd64", USUAL, False),
        ("5.14.0-284.el9.x86_64", USUAL, False),
    ],
)
def test_a_hazard_names_its_cause(monkeypatch, release, version, is_hazard):
    monkeypatch.setattr(platform, "release", lambda: release)
    monkeypatch.setattr(platform, "version", lambda: version)
    hazard = hazards.find_hazard()
    assert "PREEMPT_RT" in hazard if is_hazard else not hazard
