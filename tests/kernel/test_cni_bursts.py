"""The burst of each kind of CNI limiter, as read from the kernel."""

from contextlib import closing

import pytest

from netqos.host.network.cni_limits import detect_cni_limits
from netqos.host.network.coexistence import CoexistenceScanner
from netqos.rig.node import Rig

LIMITERS = {
    "tbf": "qdisc add dev {0} root handle 1: tbf rate 8mbit burst 7000000 latency 25ms\n",
    "htb": "qdisc add dev {0} root handle 1: htb\n"
    "class add dev {0} parent 1: classid 1:30 htb rate 8mbit burst 9000000 cburst 7000000\n",
}


@pytest.mark.kernel("htb", "tbf")
@pytest.mark.parametrize("kind", LIMITERS)
def test_the_burst_is_read_in_seconds(kind):
    with Rig(("web",)) as rig:
        rig.node.run(["tc", "-batch", "-"], text=LIMITERS[kind].format(rig.pod("web").link))
        with rig.node.entered(), closing(CoexistenceScanner()) as scanner:
            limiters = detect_cni_limits(scanner.read(now_s=0), [])
    assert list(limiters.bursts_s.values()) == [pytest.approx(7, rel=0.001)]
