"""A monitor that fails is reset, reported and tried again."""

import pytest

from netqos.model.health import warning
from netqos.runtime.monitors.base import Monitor
from tests.unit.runtime.fake_host import Host
from tests.unit.runtime.monitors.sources import sources


class FailsOnce(Monitor):
    checks = 0

    def reset(self):
        self.findings = ()

    async def check(self, _sources):
        self.checks += 1
        if self.checks == 2:
            raise KeyError("bug")
        self.findings = (warning("result", "node", ""),)
        return 50


async def test_a_failure_drops_the_results_and_is_reported_for_a_minute(agent_of, monkeypatch):
    daemon, seen = Host().start(), []
    agent_of(daemon)
    monitors, clock = daemon.monitors, daemon.host.clock

    async def pause(_monitor, seconds):
        seen.append(([finding.code for finding in monitors.findings()], seconds))
        clock.advance(seconds)
        if len(seen) == 4:
            raise EOFError

    monkeypatch.setattr(FailsOnce, "pause", pause)
    with pytest.raises(EOFError):
        await monitors._run("new", monitors._add("new", FailsOnce()), sources(clock, None))
    assert seen == [
        (["result"], 50),
        (["monitor-failed"], 10),
        (["result", "monitor-failed"], 50),
        (["result"], 50),
    ]


class CannotRead(FailsOnce):
    failing_checks = ()

    async def check(self, _sources):
        self.checks += 1
        if self.checks in self.failing_checks:
            raise OSError("no reply")
        self.findings = (warning("result", "node", ""),)
        return 40


@pytest.mark.parametrize(
    ("failing_checks", "last_codes"),
    [((2, 3, 7, 8), ["result"]), ((6, 7, 8), ["monitor-failed"]), ((4, 6, 8), ["monitor-failed"])],
    ids=["now and then", "lasting", "in every second check"],
)
async def test_an_error_of_the_kernel_is_a_failure_only_if_it_lasts(
    failing_checks, last_codes, agent_of, monkeypatch
):
    daemon, seen = Host().start(), []
    agent_of(daemon)
    monitors, clock = daemon.monitors, daemon.host.clock
    monitor = monitors._add("new", CannotRead())
    monitor.failing_checks = failing_checks

    async def pause(_monitor, seconds):
        seen.append([finding.code for finding in monitors.findings()])
        clock.advance(seconds)
        if len(seen) == 8:
            raise EOFError

    monkeypatch.setattr(FailsOnce, "pause", pause)
    with pytest.raises(EOFError):
        await monitors._run("new", monitor, sources(clock, None))
    assert seen == [*[["result"]] * 7, last_codes]
