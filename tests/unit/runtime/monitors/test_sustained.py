"""The link's rates of the last day, across restarts with a real state folder."""

from types import SimpleNamespace

import pytest

from netqos.host.checkpoints import AgentCheckpoints
from netqos.host.state import StateFolder
from netqos.model.levels import Direction
from netqos.runtime.monitors.sustained import SustainedMonitor
from netqos.testing import states
from netqos.testing.clock import FakeClock
from netqos.testing.states import M

NODE = states.node((), uplinks=(states.uplink("up0", tx_bps=1000 * M, rx_bps=1000 * M),))


class Agent:
    def __init__(self, folder, clock):
        self.clock, self.sent_bytes, self.counters = clock, 0, self
        self.reconciler = SimpleNamespace(
            composition=SimpleNamespace(desired=NODE), mode=SimpleNamespace(is_observing=True)
        )
        self.checkpoint = AgentCheckpoints(StateFolder(folder)).link_rates
        self.monitor = SustainedMonitor(self.checkpoint.load())

    async def links(self, indexes):
        return dict.fromkeys(indexes, ((0, 0), (self.sent_bytes, self.sent_bytes // 1000)))

    async def send(self, mbps):
        """Send for ten seconds, and return whether the link was faster before."""
        for _ in range(10):
            self.clock.advance(1)
            self.sent_bytes += mbps * M // 8
            await self.monitor.check(self)
        self.checkpoint.save(self.monitor.reached)
        return self.monitor.was_faster(Direction.TX)


async def test_a_rate_outlasts_a_change_of_the_mode(tmp_path):
    agent = Agent(tmp_path, FakeClock())
    assert not await agent.send(900)
    agent.reconciler.mode.is_observing = False
    assert await agent.send(60)
    assert agent.monitor.links.tx.highest_bps == 60 * M
    assert not agent.monitor.was_faster(Direction.RX)


@pytest.mark.parametrize(("hours", "counts"), [(23, True), (24, False), (-0.1, True), (-1000, False)])
async def test_after_a_reboot_a_rate_counts_by_the_wall_clock(tmp_path, hours, counts):
    clock = FakeClock()
    await Agent(tmp_path, clock).send(900)
    clock.reboot()
    clock.set_wall(clock.wall() + hours * 3600)
    assert await Agent(tmp_path, clock).send(60) == counts


async def test_a_quiet_link_is_never_written_and_a_steady_one_once_an_hour(tmp_path):
    agent, path, contents = Agent(tmp_path, FakeClock()), tmp_path / "link-rates.json", set()
    await agent.send(5)
    assert not path.exists()
    for number in range(500):
        await agent.send(900 + number % 10)
        contents.add(path.read_text())
    assert len(contents) == 2


@pytest.mark.parametrize("rate", [{"bps": 1}, {"bps": "9" * 400, "wall_s": 1}, {"bps": 1, "wall_s": "nan"}])
async def test_a_damaged_file_is_set_aside(tmp_path, rate):
    StateFolder(tmp_path).save("link-rates", {"tx": [rate]})
    assert not await Agent(tmp_path, FakeClock()).send(60)
    assert (tmp_path / "link-rates.json.set-aside").exists()
