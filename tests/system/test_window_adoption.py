"""Connections that are older than the agent, or than their pod's level. User-Mode Linux cannot read their sockets."""

import contextlib

import pytest

from netqos.model.levels import Level
from netqos.rig.daemon import workload
from netqos.rig.networks import OUTSIDE, WIRE, Network
from netqos.rig.node import Rig
from testbed.namespaces.checked_download import checked_download
from testbed.setups.confined import RIGHTS
from testbed.waiting import wait_until
from tests.system.window_node import (
    CHART_RIGHTS,
    LEVELS,
    LOW_BYTES,
    daemon_on,
    expect_low_window,
    on_both,
    require_signatures,
    sign,
    wait_until_lowered,
    windows_of,
)

pytestmark = [pytest.mark.kernel("htb", "nft", "ifb", "tbf", "bpf", "bridge"), pytest.mark.real_clock]


@pytest.fixture
def rig():
    with Rig(tuple(LEVELS), network=Network(hop=True)) as built:
        yield built


def causes(daemon):
    return {part["cause"] for part in windows_of(daemon)["left_alone"]}


@on_both
def test_connections_that_are_older_than_the_agent_are_adopted(rig, backend):
    job = rig.pod("job")
    with daemon_on(rig, backend, rights=CHART_RIGHTS) as daemon, contextlib.ExitStack() as stack:
        downloads = []
        for family, own_address in zip((4, 6), rig.addresses("job"), strict=True):
            downloads.append(stack.enter_context(checked_download(job, rig.wire, WIRE.host(OUTSIDE, family))))
            downloads.append(
                stack.enter_context(checked_download(job, rig.wire, own_address, is_accepted=True))
            )
        local = stack.enter_context(checked_download(job, rig.pod("other"), rig.pod("other").address))
        assert min(download.window_after() for download in downloads) > LOW_BYTES
        daemon.start(timeout_s=120)
        expect_low_window(job, rig.wire, rig.wire.address)
        for download in downloads:
            wait_until(lambda download=download: download.window_after() < LOW_BYTES)
        assert local.window_after() > LOW_BYTES


def test_the_download_of_a_pod_that_moves_to_l2_is_adopted(rig):
    with daemon_on(rig, "tc", rights=CHART_RIGHTS) as daemon:
        promoted = [workload(rig, name, level) for name, level in (LEVELS | {"job": Level.L1}).items()]
        daemon.configure(daemon.settings | {"workloads": promoted, "loop": {"receiveWindows": "l2"}})
        daemon.start(timeout_s=120)
        with checked_download(rig.pod("job"), rig.wire, rig.wire.address) as download:
            assert download.window_after() > LOW_BYTES
            daemon.configure(daemon.settings)
            wait_until_lowered(download)


def test_an_adopted_connection_has_the_scale_and_segment_size_that_its_ends_agreed_on(rig):
    rig.pod("job").run(["ip", "link", "set", "eth0", "mtu", "9001"])
    rig.wire.set_sysctls({"net/ipv4/tcp_window_scaling": 0})
    with (
        daemon_on(rig, "tc", rights=CHART_RIGHTS) as daemon,
        checked_download(rig.pod("job"), rig.wire, rig.wire.address) as download,
    ):
        daemon.configure(daemon.settings | {"node": {"bandwidth": {"tx": "10M", "rx": "10M"}}})
        daemon.start(timeout_s=120)
        wait_until(lambda: 2 * 1460 <= download.window_after(200_000) < 8961)


@pytest.mark.parametrize("option", ["MD5", "no SACK"])
def test_the_exclusions_also_apply_to_older_connections(rig, option):
    if option == "MD5":
        require_signatures()
    else:
        rig.wire.set_sysctls({"net/ipv4/tcp_sack": 0})
    prepare = sign if option == "MD5" else lambda _end: None
    with (
        daemon_on(rig, "tc", rights=CHART_RIGHTS) as daemon,
        checked_download(rig.pod("job"), rig.wire, rig.wire.address, prepare=prepare) as download,
    ):
        daemon.start(timeout_s=120)

        def is_excluded():
            assert download.window_after() > LOW_BYTES
            return "options" in causes(daemon)

        wait_until(is_excluded)


def test_without_cap_perfmon_an_older_connection_is_left_alone_and_explain_says_why(rig):
    with (
        daemon_on(rig, "tc", rights=RIGHTS["tc"]) as daemon,
        checked_download(rig.pod("job"), rig.wire, rig.wire.address) as download,
    ):
        daemon.start(timeout_s=120)
        expect_low_window(rig.pod("job"), rig.wire, rig.wire.address)

        def is_explained():
            assert download.window_after() > LOW_BYTES
            return any("CAP_PERFMON" in part["text"] for part in windows_of(daemon)["left_alone"])

        wait_until(is_explained)
