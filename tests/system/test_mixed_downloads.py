"""Several kinds of download at once, and a download beside light connections. The clock is simulated."""

import contextlib
import itertools
import socket
import time

import pytest

from bench.downloads import mixed
from bench.downloads.mixed import POD_IN_L1, POD_IN_L2, VOLUME
from bench.service.shapers import BACKENDS
from netqos.model.levels import Direction, Level
from netqos.rig import devices
from netqos.rig.processes import Call
from netqos.testing.states import M
from testbed.namespaces import open_loop
from testbed.namespaces.batch_jobs import Job, batch_job, batch_jobs
from testbed.namespaces.rack_lines import set_path
from testbed.waiting import pause
from tests.system.download_node import node, serve
from tests.system.window_node import windows_of

pytestmark = [pytest.mark.kernel("virtual-time"), pytest.mark.serial]

on_both = pytest.mark.parametrize("backend", BACKENDS.values())

TOTAL_BPS = 100 * M
GUARANTEE_PERCENT = 0.98 * 30


@pytest.mark.parametrize("shaper", BACKENDS)
@pytest.mark.parametrize(
    "pods",
    [[POD_IN_L1], [POD_IN_L1.distant()], [POD_IN_L2.distant()], [POD_IN_L1, POD_IN_L2]],
    ids=lambda pods: " and ".join(map(str, pods)),
)
def test_a_service_stays_fast_beside_a_volume_and_pods_which_all_keep_their_guarantee(pods, shaper):
    (run,) = mixed.measure([VOLUME, *pods], shaper, seeds=1)
    print(run)
    assert run.p95_ms <= 5
    service_percent = 1 if pods[0].level is Level.L1 else 0  # of the same guarantee
    assert min(run.job_percents) + service_percent >= 0.95 * GUARANTEE_PERCENT
    assert sum(run.job_percents) >= 88


@contextlib.contextmanager
def light_connections(receiver, sender, count):
    """Keep connections that have each received one large answer, and then get 1 kB ten times a second."""

    def run():
        with sender.entered():
            listener = socket.create_server((sender.address, 0))
        pairs = []
        for _ in range(count):
            with receiver.entered():
                client = socket.create_connection(listener.getsockname())
            server, _address = listener.accept()
            server.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            server.sendall(bytes(50_000))
            client.recv(50_000, socket.MSG_WAITALL)
            client.setblocking(False)
            pairs.append((client, server))
        for number, (client, server) in enumerate(itertools.cycle(pairs)):
            with contextlib.suppress(BlockingIOError):
                client.recv(50_000)
            server.send(bytes(1000))
            if number % 4 == 0:
                time.sleep(0.4 / count)

    call = Call(run)
    try:
        yield
    finally:
        call.kill()


@on_both
@pytest.mark.parametrize("is_host", [False, True], ids=["a pod", "the host"])
def test_a_distant_download_keeps_its_rate_beside_the_light_connections_of_its_receiver(backend, is_host):
    """The light connections take 17M. Without netqos, the download gets all the rest."""
    with node(backend, TOTAL_BPS) as (rig, _):
        receiver = rig.node if is_host else rig.pod("job")
        set_path(rig, 8443, to_server="delay 40ms")
        with light_connections(receiver, rig.wire, 200):
            serve(rig, 3)
            with batch_jobs([(Job(1, port=8443), [receiver])], rig.wire) as received_bytes:
                serve(rig, 2)
                bytes_before, start_s = received_bytes(), time.monotonic()
                p95_s = serve(rig, 3).percentile_s(95)
                download_bps = 8 * (received_bytes() - bytes_before) / (time.monotonic() - start_s)
    print(f"{download_bps / M:.0f}M, p95 {1000 * p95_s:.1f} ms")
    assert download_bps >= 0.9 * 80 * M
    assert p95_s <= 0.005


@on_both
def test_all_downloads_are_covered_again_after_the_link_was_slow(backend):
    def set_link(rate_bps):
        queue = f"limit {TOTAL_BPS // 200}"
        for port in (devices.NEAR, devices.FAR):
            devices.set_tbf(rig.hop, port, rate_bps, burst_bytes=72 << 10, options=queue, handle="1:")

    requests = open_loop.Demand(direction=Direction.RX, rate_bps=M, sizes={open_loop.SMALL_BYTES: 1})
    with (
        node(backend, TOTAL_BPS) as (rig, daemon),
        open_loop.serving(requests, [rig.pod("service")], rig.wire, seed=0, seconds=90),
        batch_job(Job(16), [rig.pod("job")], rig.wire),
    ):
        pause(4)
        set_link(TOTAL_BPS // 4)
        pause(8)
        set_link(TOTAL_BPS * 102 // 100)
        pause(60)  # the report forgets a tenth of its bytes in a second
        assert windows_of(daemon)["bounded_share"] >= 0.99
