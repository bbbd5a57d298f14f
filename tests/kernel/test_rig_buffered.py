"""The demo's flows do not depend on their process being on time."""

import os
import signal

import pytest

from netqos.model.levels import Direction
from netqos.rig.buffered import BufferedFlow
from netqos.rig.meter import Meter
from netqos.rig.node import CommandFailed, Rig
from netqos.rig.traffic import arriving
from testbed.namespaces.line import limit_line
from testbed.waiting import wait_until

pytestmark = pytest.mark.kernel("veth", "nft")


def test_a_flow_goes_on_while_its_process_is_stopped():
    with Rig(pods=("job",)) as rig, Meter(rig.wire, {"job": arriving(rig, "job", Direction.RX)}) as meter:

        def received_bytes():
            return max(meter.series().counts["job"], default=0)

        limit_line(rig.wire, "wire0", 20_000_000)
        flow = BufferedFlow(rig.wire, rig.pod("job"), streams=4)
        flow.start()
        wait_until(lambda: received_bytes() > 1_000_000)
        os.kill(flow.pid, signal.SIGSTOP)
        before_bytes = received_bytes()
        wait_until(lambda: received_bytes() > before_bytes + 6_000_000)


def test_a_flow_reports_that_its_process_died():
    with Rig(pods=("job",)) as rig:
        limit_line(rig.wire, "wire0", 20_000_000)
        flow = BufferedFlow(rig.wire, rig.pod("job"), streams=1)
        flow.start()
        flow.check()
        os.kill(flow.pid, signal.SIGKILL)
        os.waitid(os.P_PID, flow.pid, os.WEXITED | os.WNOWAIT)
        with pytest.raises(CommandFailed):
            flow.check()


def test_a_start_does_not_wait_for_handshakes_that_the_node_drops():
    with Rig(pods=("job",)) as rig:
        rig.node.run(["tc", "qdisc", "add", "dev", rig.uplink, "root", "pfifo", "limit", "0"])
        flow = BufferedFlow(rig.wire, rig.pod("job"), streams=1)
        flow.start(wait_s=0.1)
        wait_until(lambda: "SYN-SENT" in rig.pod("job").run(["ss", "--tcp"]).stdout)


def test_a_flow_has_the_chosen_congestion_control_and_buffers():
    with Rig(pods=("job",)) as rig, Meter(rig.wire, {"job": arriving(rig, "job", Direction.RX)}) as meter:
        limit_line(rig.wire, "wire0", 20_000_000)
        flow = BufferedFlow(rig.wire, rig.pod("job"), streams=2, congestion="reno", buffer_bytes=100_000)
        flow.start()
        wait_until(lambda: max(meter.series().counts["job"], default=0) > 1_000_000)
        assert rig.wire.run(["ss", "--tcp", "--info"]).stdout.count(" reno ") == 2
        for end, buffers in ((rig.wire, "tcp_wmem"), (rig.pod("job"), "tcp_rmem")):
            assert end.run(["cat", f"/proc/sys/net/ipv4/{buffers}"]).stdout.split()[1:] == ["100000"] * 2
