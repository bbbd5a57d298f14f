"""An upgrade that begins to lower receive windows, and its rollback, break no connection."""

import pytest

from netqos.rig.networks import Network
from netqos.rig.node import Rig
from testbed.namespaces.checked_download import checked_download
from testbed.waiting import wait_until, wait_until_applied
from tests.compat.release import WINDOWS_OFF_BY_DEFAULT
from tests.system.window_node import CHART_RIGHTS, LEVELS, LOW_BYTES, daemon_on, on_both, on_both_hooks

pytestmark = [pytest.mark.kernel("htb", "nft", "ifb", "tbf", "bpf"), pytest.mark.needs_qemu]


@on_both
@on_both_hooks
def test_a_download_survives_an_upgrade_and_a_rollback(backend, hook, tmp_path):
    """Each transfer checks its bytes, and that no window is taken back."""
    released = WINDOWS_OFF_BY_DEFAULT.unpack(tmp_path)
    with (
        Rig(tuple(LEVELS), network=Network(families=(4,), masquerade=True)) as rig,
        daemon_on(rig, backend, hook, rights=CHART_RIGHTS) as daemon,
    ):
        daemon.start(env=released, timeout_s=120)
        wait_until_applied(daemon)
        with checked_download(rig.pod("job"), rig.wire, rig.wire.address) as download:
            assert download.window_after() > LOW_BYTES
            assert daemon.stop() == 0
            daemon.start(timeout_s=120)
            wait_until(lambda: download.window_after() < LOW_BYTES)
            assert daemon.stop() == 0
            daemon.start(env=released, timeout_s=120)
            wait_until_applied(daemon)
            assert download.window_after() > LOW_BYTES
            assert (
                "0x4ec1"
                not in rig.node.run(["tc", "filter", "show", "dev", rig.pod("job").link, "egress"]).stdout
            )
