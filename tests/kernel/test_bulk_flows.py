"""The byte counts of `BulkFlows`, on which many tests of rates depend."""

import pytest

from netqos.rig.buffered import BulkFlows
from netqos.rig.node import Rig
from testbed.waiting import wait_until

pytestmark = pytest.mark.kernel("veth", "nft")

FRAME_BYTES = 1514
DROP_ALL_BUT_THE_SECOND_SEGMENT = """
add table inet loss
add chain inet loss in { type filter hook input priority 0; }
add rule inet loss in meta l4proto tcp meta length > 1000 numgen inc mod 100000 != 1 drop
"""


def test_a_segment_counts_although_an_earlier_one_is_lost():
    with Rig(["web"]) as rig, BulkFlows() as flows:
        rig.pod("web").run(["ip", "link", "set", "eth0", "gso_max_segs", "1"])
        rig.wire.run(["nft", "-f", "-"], text=DROP_ALL_BUT_THE_SECOND_SEGMENT)
        port = flows.open(rig.pod("web"), rig.wire, rig.wire.address)
        flows.start()
        wait_until(lambda: flows.received()[port] >= FRAME_BYTES)
        assert flows.received()[port] == pytest.approx(FRAME_BYTES, abs=2)  # the SYN counts as a byte
