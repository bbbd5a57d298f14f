"""A pod's packet rate and burst reach the kernel from a real API server, and survive an invalid edit."""

import pytest

from testbed.waiting import wait_until
from tests.system.packet_rates import RATE, assert_limited

pytestmark = pytest.mark.kernel("htb", "nft", "ifb", "tbf")

PACKET_RATE, BURST = "netqos.koordinator.sh/egress-packet-rate", "netqos.koordinator.sh/ingress-burst"


def test_the_annotations_apply_and_keep_their_last_good_values(node, kube):
    pod = node.rig.pod("web")
    annotations = {PACKET_RATE: str(RATE), "koordinator.sh/ingress-bandwidth": "10M", BURST: "2M"}
    kube.create_pod("web", ips=[pod.address], annotations=annotations)
    node.daemon.start()
    wait_until(lambda: "web" in node.pods() and node.pods()["web"]["limits"]["ingress"]["enforced_by"])
    kube.annotate_pod("web", {PACKET_RATE: "fast", BURST: "-1"})
    wait_until(lambda: all(key in str(node.pods()["web"]["findings"]) for key in (PACKET_RATE, BURST)))
    assert_limited(node.daemon, f"{kube.namespace}/web", pod, node.rig.wire)
    assert node.pods()["web"]["limits"]["ingress"]["burst_bytes"] == 2_000_000
