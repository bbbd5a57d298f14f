"""The kernels on which no window is lowered. No PREEMPT_RT kernel runs here, so its `uname` stands in for it."""

import platform

import pytest

from netqos.host.windows import hazards

REAL_TIME = "#1 SMP PREEMPT_RT Debian 6.18.5-1 (2026-01-16)"
USUAL = "#1 SMP PREEMPT_DYNAMIC Debian 6.18.5-1 (2026-01-16)"


@pytest.mark.parametrize(
    ("release", "version", "liberal", "named"),
    [
        ("6.18.5-rt-amd64", REAL_TIME, "0", "PREEMPT_RT"),
        ("7.0.1", REAL_TIME, "1", "PREEMPT_RT"),
        ("6.12.48-rt-amd64", REAL_TIME, "0", None),
        ("6.18.5-amd64", USUAL, "0", None),
        ("6.1.0-28-amd64", USUAL, "0", None),
        ("6.0.19", USUAL, "0", "be_liberal"),
        ("5.14.0-284.el9.x86_64", USUAL, None, "be_liberal"),
        ("5.10.0-33-amd64", USUAL, "1", None),
    ],
)
def test_a_hazard_names_its_cause(monkeypatch, tmp_path, *, release, version, liberal, named):
    monkeypatch.setattr(platform, "release", lambda: release)
    monkeypatch.setattr(platform, "version", lambda: version)
    monkeypatch.setattr(hazards, "LIBERAL_SYSCTL", tmp_path / "liberal")
    if liberal is not None:
        hazards.LIBERAL_SYSCTL.write_text(f"{liberal}\n")
    hazard = hazards.find_hazard()
    assert named in hazard if named else not hazard
