"""An upgrade and its rollback break no connection whose receive windows are lowered."""

import pytest

from netqos.rig.networks import Network
from netqos.rig.node import Rig
from testbed.waiting import wait_until
from tests.compat.release import LATEST
from tests.system.edgenode import NEEDS
from tests.system.window_node import (
    CHART_RIGHTS,
    LEVELS,
    LOW_BYTES,
    daemon_on,
    lowered_download,
    windows_of,
)

pytestmark = [pytest.mark.kernel("htb", "nft", "ifb", "tbf", "bpf"), pytest.mark.real_clock]


@pytest.mark.parametrize(
    ("backend", "hook"),
    [
        pytest.param("tc", "tcx", marks=pytest.mark.kernel("tcx")),
        ("tc", "clsact"),
        pytest.param("ebpf", "clsact", marks=NEEDS["ebpf"]),
    ],
)
def test_a_bounded_download_survives_an_upgrade_and_a_rollback(backend, hook, tmp_path):
    """The transfer checks its bytes, and that no window is taken back."""
    released = LATEST.unpack(tmp_path)

    def is_bounded():
        return download.window_after() < LOW_BYTES and (windows_of(daemon)["bounded_share"] or 0) > 0.5

    with (
        Rig(tuple(LEVELS), network=Network(families=(4,), masquerade=True)) as rig,
        daemon_on(rig, backend, hook, rights=CHART_RIGHTS) as daemon,
    ):
        daemon.start(env=released)
        with lowered_download(rig) as download:
            for environment in (None, released):
                daemon.kill()
                daemon.start(env=environment)
                wait_until(is_bounded)
