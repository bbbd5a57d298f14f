"""The handshake that the delay's probes time, and what it leaves behind."""

import asyncio
import json
import select
import time

import pytest

from netqos.engine.delay.round_trips import NoTime
from netqos.host.network.handshake import time_handshakes
from netqos.model.link_delay import AGENT_PORT, Peer
from netqos.rig.node import Rig
from testbed.namespaces.delay_peers import listen

pytestmark = pytest.mark.kernel("veth", "nft")


@pytest.fixture
def rig():
    with Rig() as built:
        yield built


def handshakes(rig, peers, *, stall_s=0, during_stall=lambda: None):
    """Probe from the node. The process stalls right after it has sent the SYNs."""

    def stall():
        during_stall()
        time.sleep(stall_s)

    async def probe():
        asyncio.get_running_loop().call_soon(stall)
        return await time_handshakes(peers)

    return rig.node.call(lambda: asyncio.run(probe()))


def on_arrival(rig, rule):
    rig.wire.run(["nft", f"table inet test {{ chain in {{ type filter hook input priority 0; {rule}; }}; }}"])


def arrived(rig):
    items = json.loads(rig.wire.run(["nft", "--json", "list", "ruleset"]).stdout)["nftables"]
    return items[-1]["rule"]["expr"][-1]["counter"]["packets"]


@pytest.mark.serial
@pytest.mark.parametrize("family", ["address", "address6"])
@pytest.mark.real_clock  # a handshake takes no virtual time
def test_a_probe_is_a_syn_and_a_rst_and_leaves_no_connection(rig, family):
    peer = Peer(getattr(rig.wire, family), AGENT_PORT)
    on_arrival(rig, f"tcp dport {AGENT_PORT} counter")
    with listen(rig.wire, peer.address) as listener:
        assert 0 < handshakes(rig, [peer])[peer] < 0.9
        assert (arrived(rig), select.select([listener], [], [], 0.3)[0]) == (2, [])
        for namespace in (rig.node, rig.wire):
            assert namespace.run(["ss", "-Htn", "state", "connected"]).stdout == ""


def test_the_time_excludes_a_stall_of_the_process(rig):
    peer = Peer(rig.wire.address, AGENT_PORT)
    with listen(rig.wire, peer.address):
        assert 0 < handshakes(rig, [peer], stall_s=2)[peer] < 0.9


def test_each_problem_is_told_apart_and_does_not_affect_the_other_peers(rig):
    answering, refusing, filtered = (Peer(rig.wire.address, port) for port in (1001, 1002, 1003))
    unrouted = Peer(rig.wire.address6, 1001)
    rig.node.run(["ip", "route", "add", "unreachable", unrouted.address])
    on_arrival(rig, "tcp dport 1003 drop")
    with listen(rig.wire, *answering):
        results = handshakes(rig, [answering, refusing, filtered, unrouted])
    assert results.pop(answering) > 0
    assert results == {refusing: NoTime.REFUSED, filtered: NoTime.UNANSWERED, unrouted: NoTime.FAILED}


def test_an_answer_to_a_repeated_syn_is_a_loss_and_no_time(rig):
    peer = Peer(rig.wire.address, AGENT_PORT)
    on_arrival(rig, f"tcp dport {AGENT_PORT} drop")
    with listen(rig.wire, peer.address) as listener:
        results = handshakes(
            rig, [peer], stall_s=4, during_stall=lambda: rig.wire.run(["nft", "flush", "ruleset"])
        )
        assert select.select([listener], [], [], 0)[0], "the repeated SYN was answered"
    assert results == {peer: NoTime.UNANSWERED}
