"""How often the delay's monitor probes, on virtual time."""

from itertools import pairwise
from types import SimpleNamespace

import pytest

from netqos.engine.delay.round_trips import NoTime
from netqos.host.checkpoints import AgentCheckpoints
from netqos.host.state import StateFolder
from netqos.model.levels import Direction
from netqos.model.link_delay import Peer
from netqos.runtime.monitors import delay
from netqos.runtime.monitors.delay_candidates import Candidates
from netqos.runtime.monitors.sustained import UplinkBytes
from netqos.settings.values import Settings
from netqos.testing.clock import FakeClock
from netqos.testing.states import M

OWN, PEER = "198.18.0.2", "198.18.0.1"


class Agent:
    """A monitor whose handshakes are only recorded. Each takes the time, or has the problem, in `handshake`."""

    def __init__(self, folder, monkeypatch):
        self.clock, self.sent_s, self.addresses, self.handshake = FakeClock(), [], set(), 0.001
        self.settings = SimpleNamespace(value=Settings(delay_peers=(Peer(OWN), Peer(PEER))))
        self.mode = SimpleNamespace(is_observing=True, is_enforcing=False)
        self.direction = SimpleNamespace(total_bps=100 * M, uncut_total_bps=100 * M)
        self.has_uplink = True
        self._uplinks = SimpleNamespace(latest=None)
        self._checkpoint = AgentCheckpoints(StateFolder(folder)).observed_delays
        monkeypatch.setattr(delay, "time_handshakes", self._time_handshakes)
        self.restart()

    def restart(self):
        candidates = Candidates(None, lambda: frozenset({OWN}))
        self.monitor = delay.DelayMonitor(self._uplinks, candidates, self._checkpoint, lambda *_: None)

    async def _time_handshakes(self, peers):
        self.sent_s.append(self.clock.monotonic())
        self.addresses.update(peers)
        return dict.fromkeys(peers, self.handshake)

    async def run(self, seconds, rx_bps=0, *, tx_bytes=200):
        """Return the pauses between the probes."""
        node = SimpleNamespace(value=SimpleNamespace(name="own"))
        reconciler = SimpleNamespace(
            inputs=SimpleNamespace(
                settings=self.settings, node=node, node_labels=SimpleNamespace(value=None)
            ),
            mode=self.mode,
            composition=SimpleNamespace(
                desired=SimpleNamespace(directions=dict.fromkeys(Direction, self.direction))
            ),
        )
        self.sent_s.clear()
        read_s, end_s = 0, self.clock.monotonic() + seconds
        while (now_s := self.clock.monotonic()) < end_s:
            if not self.has_uplink:
                self._uplinks.latest = None
            elif int(now_s) != read_s:
                read_s = int(now_s)
                self._uplinks.latest = UplinkBytes(
                    1, {Direction.TX: {2: tx_bytes}, Direction.RX: {2: rx_bps // 8}}
                )
            sources = SimpleNamespace(reconciler=reconciler, clock=self.clock)
            self.clock.advance(await self.monitor.check(sources))
        return [later - earlier for earlier, later in pairwise(self.sent_s)]

    @property
    def ingress(self):
        return self.monitor.delays[Direction.RX]


@pytest.fixture
async def agent(tmp_path, monkeypatch):
    started = Agent(tmp_path, monkeypatch)
    await started.run(10)
    return started


async def test_twice_a_minute_while_idle_and_at_most_twice_a_second_while_busy(agent):
    assert all(25 <= pause_s <= 36 for pause_s in await agent.run(600))
    assert 16 <= len(agent.sent_s) <= 24
    assert all(0.5 <= pause_s <= 0.6 for pause_s in await agent.run(60, 60 * M))
    assert agent.ingress.probes >= 95
    await agent.run(6)
    assert min(await agent.run(600)) >= 25


async def test_the_sliver_of_a_slow_counters_first_update_is_no_idle_link(tmp_path, monkeypatch):
    agent = Agent(tmp_path, monkeypatch)
    agent.handshake = 0.051
    await agent.run(8, tx_bytes=0)
    await agent.run(1, M // 4)
    await agent.run(5, 60 * M)
    assert "has not been idle" in agent.ingress.not_measured


async def test_the_node_itself_is_skipped_and_the_port_is_the_agents(agent):
    assert agent.addresses == {Peer(PEER, 9469)}


async def test_a_filtered_port_gets_no_quick_probes_and_makes_no_link_slow(agent):
    agent.handshake = NoTime.UNANSWERED
    await agent.run(10, 60 * M)
    assert min(await agent.run(600, 60 * M)) >= 25
    assert (agent.ingress.total_slow_s, "does not answer" in agent.ingress.not_measured) == (0, True)


@pytest.mark.parametrize("peers", [(), "auto", (Peer(OWN),)])
async def test_without_peers_nothing_is_sent(agent, peers):
    agent.settings.value = Settings(delay_peers=peers)
    await agent.run(600, 60 * M)
    assert (agent.sent_s, agent.ingress.peers) == ([], ())
    assert agent.ingress.not_measured.startswith("node.delayPeers")


async def test_a_new_total_begins_the_five_minutes_again(agent):
    agent.handshake = 0.051
    await agent.run(20, 60 * M)
    agent.direction.uncut_total_bps = 57 * M
    await agent.run(2)
    assert (agent.ingress.slow_s, agent.ingress.total_slow_s > 15) == (0, True)


async def test_a_link_is_no_longer_slow_when_its_uplink_has_gone(agent):
    agent.handshake = 0.051
    await agent.run(20, 60 * M)
    agent.has_uplink = False
    await agent.run(400)
    assert (agent.ingress.is_slow, agent.ingress.p95_s) == (False, None)


async def test_the_figure_from_observing_outlasts_a_crash_but_not_the_next_observation(agent):
    agent.handshake = 0.051
    await agent.run(20, 60 * M)
    assert agent.ingress.observed_p95_s is None
    agent.handshake = 0.001
    for is_observing, expected in ((False, pytest.approx(0.05)), (True, None), (False, None)):
        agent.mode.is_observing, agent.mode.is_enforcing = is_observing, not is_observing
        await agent.run(3)
        agent.restart()
        await agent.run(3)
        assert agent.ingress.observed_p95_s == expected
