"""An upgrade that begins to lower receive windows, and its rollback, break no connection."""

import pytest

from netqos.rig.networks import Network
from netqos.rig.node import Rig
from testbed.namespaces.checked_download import checked_download
from testbed.waiting import wait_until, wait_until_applied
from tests.compat.release import WINDOWS_OFF_BY_DEFAULT
from tests.system.window_node import (
    CHART_RIGHTS,
    LEVELS,
    LOW_BYTES,
    daemon_on,
    lowered_download,
    on_both,
    on_both_hooks,
    wait_until_lowered,
    windows_of,
)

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
            wait_until_lowered(download)
            daemon.kill()
            daemon.start(env=released, timeout_s=120)
            wait_until_applied(daemon)
            wait_until(lambda: download.window_after() > LOW_BYTES)


@on_both_hooks
def test_a_download_that_the_release_has_bounded_is_bounded_again_after_the_upgrade(hook, tmp_path):
    with (
        Rig(tuple(LEVELS)) as rig,
        daemon_on(rig, "tc", hook, rights=CHART_RIGHTS, loop={"receiveWindows": True}) as daemon,
    ):
        daemon.start(env=WINDOWS_OFF_BY_DEFAULT.unpack(tmp_path), timeout_s=120)
        with lowered_download(rig) as download:
            daemon.kill()
            daemon.start(timeout_s=120)

            def is_bounded_again():
                return (
                    download.window_after() < LOW_BYTES and (windows_of(daemon)["bounded_share"] or 0) > 0.5
                )

            wait_until(is_bounded_again)
