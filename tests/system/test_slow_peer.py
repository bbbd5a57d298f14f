"""An `auto` total beside an upload that loses packets at 70% of it."""

import time

import pytest

from netqos.model.levels import Direction
from netqos.rig.bpffs import backend_sections
from netqos.rig.buffered import BulkFlows
from netqos.rig.daemon import running
from netqos.rig.devices import set_tbf
from netqos.rig.node import Rig
from testbed.setups.bottleneck import PODS, TOTAL_BPS, document, path_of

pytestmark = pytest.mark.kernel("virtual-time", "bpf", "fq", "netem", "tbf")


@pytest.mark.parametrize("is_shared", [False, True], ids=["a slow peer", "a slow link"])
def test_the_total_falls_only_if_a_service_shares_the_bottleneck(is_shared):
    with (
        Rig(pods=tuple(PODS)) as rig,
        backend_sections("ebpf") as backend,
        running(rig, document(rig, auto=True) | backend) as daemon,
        BulkFlows() as upload,
        BulkFlows() as service,
    ):
        peer = rig.add_distant_peer()
        set_tbf(rig.wire, "wire2", TOTAL_BPS * 7 // 10, options="latency 5ms")
        rig.wire.run(["tc", "qdisc", "add", "dev", "wire0", "root", "netem", "delay", "1ms"])
        upload.open(rig.pod("batch"), peer, peer.address, streams=4)
        server = peer if is_shared else rig.wire
        service.open(rig.pod("api"), server, server.address)
        upload.start()
        service.start_bursts(30_000, every_s=0.05)
        time.sleep(24)  # two probes, of which the first takes several steps
        path = path_of(daemon, Direction.TX)
        assert path["steps"], "the light service looks as if it lacked bandwidth, which starts a probe"
        assert (path["limit_bps"] is not None) is is_shared, str(path["steps"])
