"""The daemon exports the rate of a short burst, in both modes."""

import re
import urllib.request

import pytest

from netqos.model.levels import Level
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import Daemon, document
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic
from testbed.waiting import pause, wait_until

pytestmark = [pytest.mark.kernel("htb", "nft", "ifb", "bpf"), pytest.mark.serial]

LISTEN = "127.0.0.1:9436"
RATE_BPS = 30_000_000


def peaks_bps(rig):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with rig.node.entered(), opener.open(f"http://{LISTEN}/metrics") as response:
        pattern = r'netqos_pod_peak_bits_per_second{direction="(\w+)".*} (\S+)'
        return {direction: float(value) for direction, value in re.findall(pattern, response.read().decode())}


@pytest.mark.parametrize(("backend", "mode"), [("tc", "enforce"), ("ebpf", "enforce"), ("tc", "observe")])
def test_the_peak_outlasts_the_burst(backend, mode):
    with backend_sections(backend) as sections, Rig(pods=("web",)) as rig:
        config = document(rig, {"web": Level.L1}, metrics={"listen": LISTEN}, **sections)
        config["node"]["mode"] = mode
        daemon = Daemon(rig, config)
        daemon.start()
        with Traffic(rig) as traffic:
            traffic.udp("web", Datagrams(rate_bps=RATE_BPS)).start()
            wait_until(lambda: peaks_bps(rig).get("tx", 0) > 0.9 * RATE_BPS)
        pause(2.5)
        assert peaks_bps(rig) == pytest.approx({"tx": RATE_BPS, "rx": 0}, abs=0.2 * RATE_BPS)
        daemon.stop()
