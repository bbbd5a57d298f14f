"""Real downloads in every level: who gets the window programs, and beside whom they lower windows."""

import time

import pytest

from netqos.model.levels import Level
from testbed.namespaces.batch_jobs import Job, batch_job
from testbed.namespaces.checked_download import checked_download
from testbed.waiting import pause, wait_until
from tests.system.window_node import (
    CHART_RIGHTS,
    LEVELS,
    LOW_BYTES,
    expect_low_window,
    filters,
    lowered_download,
    node,
    on_both,
    wait_until_lowered,
    windows_of,
)

pytestmark = pytest.mark.kernel("htb", "nft", "ifb", "tbf", "bpf", "bridge")

A_TENTH = Job(1, object_bytes=75_000, every_s=0.2)
"""Large messages, each of which takes the link for 20 ms."""
BURSTS = Job(4, object_bytes=300_000, every_s=2)


def has_programs(rig, pod):
    return "0x4ec1" in filters(rig, pod)


def windows_for(download, seconds):
    end_s = time.monotonic() + seconds
    windows = []
    while time.monotonic() < end_s:
        windows.append(download.window_after(300_000))
    return windows


def state(daemon):
    return daemon.client.get("/v1/status")["receive_windows"]["state"]


@pytest.mark.parametrize("neighbour", ["service", "other"], ids=["a higher level", "its own level"])
def test_a_job_stays_bounded_beside_a_pod_that_receives_much(neighbour):
    with (
        node() as (rig, daemon),
        lowered_download(rig) as download,
        batch_job(Job(4), [rig.pod(neighbour)], rig.wire),
    ):
        daemon.service.kill()
        windows_for(download, 10)  # until the service's light traffic is forgotten
        assert {download.window_after(300_000) and state(daemon) for _ in range(20)} == {"active"}
        wait_until(lambda: download.window_after(300_000) < LOW_BYTES)


@on_both
@pytest.mark.real_clock
@pytest.mark.parametrize("level", [Level.L1, Level.L0])
def test_the_lasting_connection_of_a_heavy_pod_above_l2_is_adopted(backend, level):
    levels = dict.fromkeys(LEVELS, level)
    with (
        node(backend, "clsact", levels=levels, rights=CHART_RIGHTS) as (rig, daemon),
        checked_download(rig.pod("job"), rig.wire, rig.wire.address) as download,
    ):
        pause(2)
        assert not has_programs(rig, "job")
        wait_until_lowered(download)
        assert not has_programs(rig, "service")
        wait_until(lambda: download.window_after() and (windows_of(daemon) or {}).get("bounded_share"))
        assert windows_of(daemon, "service") is None


@on_both
def test_a_pod_in_l1_that_fills_the_link_in_bursts_gets_the_programs_and_keeps_them(backend):
    with node(backend, "clsact", levels=LEVELS | {"job": Level.L1}) as (rig, _):
        with batch_job(BURSTS, [rig.pod("job")], rig.wire):
            wait_until(lambda: has_programs(rig, "job"))
        pause(10)
        assert has_programs(rig, "job")
        assert not has_programs(rig, "service")


@on_both
@pytest.mark.parametrize("level", Level)
def test_a_busy_service_gets_no_programs_beside_a_job_that_starts_and_stops(backend, level):
    with (
        node(backend, "clsact", levels=LEVELS | {"job": level}) as (rig, _),
        batch_job(A_TENTH, [rig.pod("service")], rig.wire),
    ):
        for _ in range(3):
            with batch_job(Job(4), [rig.pod("job")], rig.wire):
                pause(3)
                wait_until(lambda: has_programs(rig, "job"))
            pause(1.5)
        assert not has_programs(rig, "service")


def test_a_lone_job_in_l1_gets_its_windows_back_while_an_idle_pod_stays_ready_for_it():
    with node(levels=LEVELS | {"job": Level.L1}) as (rig, daemon), lowered_download(rig) as download:
        daemon.service.kill()
        wait_until(lambda: download.window_after() > 5 * LOW_BYTES and state(daemon) == "standby")
        with checked_download(rig.pod("other"), rig.wire, rig.wire.address) as first:
            assert first.window_after(200_000) < LOW_BYTES


def test_the_setting_l2_takes_the_programs_from_l1_and_leaves_those_of_l2():
    with (
        node(hook="clsact", levels=LEVELS | {"job": Level.L1}) as (rig, daemon),
        lowered_download(rig) as download,
    ):
        daemon.configure(daemon.settings | {"loop": {"receiveWindows": "l2"}})
        wait_until(lambda: not has_programs(rig, "job"))
        download.window_after()
        assert min(windows_for(download, 4)) > LOW_BYTES
        expect_low_window(rig.pod("other"), rig.wire, rig.wire.address)


@pytest.mark.kernel("nft-egress", "nft-socket")
@pytest.mark.parametrize("port", [443, 2049], ids=["a pull", "a volume"])
def test_the_hosts_download_is_bounded_from_its_start_and_only_beside_a_service(port):
    with node() as (rig, daemon):
        daemon.configure(daemon.settings | {"node": daemon.settings["node"] | {"hostIngress": "auto"}})
        expect_low_window(rig.node, rig.wire, rig.wire.address, port=port)
        pause(7)  # until that download is forgotten
        with checked_download(rig.node, rig.wire, rig.wire.address, port=port) as download:
            windows = [download.window_after(100_000) for _ in range(7)]
            # On a busy machine this reader pauses, which can raise a volume's window again.
            assert (windows[-1] if port == 443 else min(windows)) < LOW_BYTES

            def is_explained():
                download.window_after()
                windows = daemon.client.get("/v1/explain/host:downloads")["receive_windows"]
                coverage = windows if port == 443 else windows["unshaped"]
                return coverage and (coverage["bounded_share"] or 0) > 0.8

            wait_until(is_explained)
            daemon.service.kill()
            wait_until(lambda: download.window_after() > 5 * LOW_BYTES and state(daemon) == "standby")
