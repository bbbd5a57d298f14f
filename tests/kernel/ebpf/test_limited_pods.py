"""Real traffic of limited pods, and beside them, on a data centre's line."""

import contextlib
import socket
import struct
import time

import pytest

from bench.service.latency import pod_bits, total_for
from bench.service.shapers import EBPF, Setup, shaped
from netqos.model.levels import Direction, Level
from netqos.rig.buffered import duplex_flow
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from netqos.rig.processes import Call
from netqos.testing.states import M
from testbed.namespaces.batch_jobs import Job, batch_job
from testbed.namespaces.hop_line import add_line
from testbed.namespaces.thin_flows import Exchange, thin_flow
from testbed.rates import assert_rates, at_least
from testbed.waiting import pause

pytestmark = [pytest.mark.kernel("virtual-time"), pytest.mark.serial]

LINE_BPS = 1000 * M
LIMIT_BPS = 50 * M
UPLOADS = Job(4, is_upload=True)
TCP_INFO = struct.Struct("=120xQ112xH")  # tcpi_bytes_acked and tcpi_total_rto


@contextlib.contextmanager
def node(levels, limits_bps):
    with Rig(tuple(levels), network=Network(hop=True)) as rig:
        add_line(rig, LINE_BPS, delay_ms=1)
        with shaped(rig, EBPF, Setup(total_bps=total_for(LINE_BPS), levels=levels, limits_bps=limits_bps)):
            yield rig


def send_small_frames(rig, pods):
    """Send 2M of 100-byte frames from each pod, for ten seconds."""
    senders = []
    for pod in pods:
        with rig.pod(pod).entered():
            senders.append(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
    for _ in range(1000):
        for sender in senders * 25:
            sender.sendto(bytes(58), (rig.wire.address, 9))
        time.sleep(0.01)


@pytest.mark.parametrize("level", [Level.L1, Level.L2])
def test_small_frames_that_wait_for_low_limits_in_l1_leave_another_pod_the_idle_line(level):
    limits_bps = {f"limited{number}": M for number in range(10)}
    levels = dict.fromkeys(limits_bps, Level.L1) | {"batch": level}
    with node(levels, limits_bps) as rig, contextlib.ExitStack() as stack:
        stack.callback(Call(lambda: send_small_frames(rig, limits_bps)).kill)
        stack.enter_context(batch_job(UPLOADS, [rig.pod("batch")], rig.wire))
        assert_rates(
            lambda: {"line": pod_bits(rig, Direction.TX) / 8}, {"line": at_least(960 * M)}, settle_s=1.5
        )


def acked_bytes_and_timeouts(connection):
    return TCP_INFO.unpack(connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCP_INFO.size))


def test_a_connection_that_sends_both_ways_keeps_its_part_of_its_pods_limit():
    """Its peer discards data that ACKs have overtaken by more than a window, and sends a challenge ACK."""
    with (
        node({"pod": Level.L1}, {"pod": LIMIT_BPS}) as rig,
        batch_job(UPLOADS, [rig.pod("pod")], rig.wire),
        duplex_flow(rig.pod("pod"), rig.wire, receive_buffer_bytes=100_000) as connection,
    ):
        pause(2)  # five slow starts overflow the limit's queue, as they would any other
        _, start_timeouts = acked_bytes_and_timeouts(connection)
        pause(28)
        acked_bytes, timeouts = acked_bytes_and_timeouts(connection)
        assert "Challenge" not in rig.wire.run(["nstat", "--ignore", "--noupdate"]).stdout
    assert 8 * acked_bytes / 30 > 0.6 * LIMIT_BPS / 5
    assert timeouts == start_timeouts


def test_a_download_that_sends_small_requests_does_not_wait_behind_its_pods_uploads():
    """As over HTTP/2. The line takes 9 ms for a response, and the uploads wait 30 ms or more."""
    fetch = Exchange(socket.SOCK_STREAM, 100, 1_000_000, 0.001)
    with (
        node({"pod": Level.L1}, {"pod": LIMIT_BPS}) as rig,
        batch_job(UPLOADS, [rig.pod("pod")], rig.wire),
        thin_flow(rig.pod("pod"), rig.wire, rig.wire.address, fetch) as ask,
    ):
        pause(1)
        assert ask(1).result().percentile_s(90) < 0.015
