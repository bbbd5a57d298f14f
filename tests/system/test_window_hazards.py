"""No window is lowered on a kernel where that could do harm. tests/vm also runs this under Linux 5.10."""

import json

import pytest

from netqos.linux.bpf import kernel_version
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from testbed.features import find
from testbed.namespaces.checked_download import checked_download
from testbed.waiting import eventually
from tests.system.window_node import CHART_RIGHTS, LEVELS, LOW_BYTES, daemon_on, window_of, windows_of

pytestmark = pytest.mark.kernel("htb", "nft", "ifb", "tbf", "bpf")

LIBERAL = "net/netfilter/nf_conntrack_tcp_be_liberal"


def test_an_old_conntrack_must_be_liberal_before_a_window_is_lowered():
    """Before Linux 5.11, the maps also need the right that the chart grants with `memlock=true`."""
    needs_liberal = kernel_version() < (6, 1)
    with (
        Rig(tuple(LEVELS), network=Network(families=(4,), masquerade=True)) as rig,
        daemon_on(rig, "tc", rights=f"{CHART_RIGHTS},+sys_resource") as daemon,
        checked_download(rig.pod("job"), rig.wire, rig.wire.address) as download,
    ):
        daemon.start(timeout_s=120)
        if find("netem").is_present:
            rig.wire.run(
                ["tc", "qdisc", "add", "dev", "wire0", "root", "netem", "delay", "20ms", "reorder", "99%"]
            )
        for is_liberal in (False, True, False):
            rig.node.set_sysctls({LIBERAL: int(is_liberal)})
            is_safe = is_liberal or not needs_liberal

            def has_followed(is_safe=is_safe):
                is_lowered = download.window_after(300_000) < LOW_BYTES
                windows = daemon.client.get("/v1/status")["receive_windows"]
                return is_lowered == is_safe and ("be_liberal" in windows["reason"]) != is_safe

            assert eventually(has_followed, 60), (is_liberal, windows_of(daemon))
            window_of(
                rig.pod("job"), rig.wire, rig.wire.address
            )  # conntrack has seen only this one's low windows
            assert rig.node.run(["cat", f"/proc/sys/{LIBERAL}"]).stdout.strip() == str(int(is_liberal))
        # With netem, 1% of the packets have arrived 20 ms late.
        counters = json.loads(rig.node.run(["nstat", "-asjz", "TcpOutRsts"]).stdout)
        assert counters["kernel"] == {"TcpOutRsts": 0}
