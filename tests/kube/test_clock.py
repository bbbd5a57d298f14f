"""Wall-clock jumps of several hours, in both directions, do not affect the Kubernetes sources."""

from __future__ import annotations

import json
import os
import time
from pathlib import Path

import pytest

from netqos.rig.daemon import replace_text
from testbed.apiserver.kube import Kube
from testbed.apiserver.launch import write_kubeconfig
from testbed.faults.replies import status
from testbed.waiting import wait_until
from tests.kube.kubenode import EGRESS, Node, fresh
from tests.kube.site import site

pytestmark = pytest.mark.kernel("htb", "nft")

HOUR_S = 3600.0
# Shift only the wall clock, as `date -s` would, and only in this process.
SITE = """
import datetime, time

real_time, real_datetime = time.time, datetime.datetime

def shift():
    with open({path!r}) as file:
        return float(file.read())

class Shifted(real_datetime):
    @classmethod
    def now(cls, tz=None):
        return real_datetime.now(tz) + datetime.timedelta(seconds=shift())

    @classmethod
    def utcnow(cls):
        return cls.now(datetime.timezone.utc).replace(tzinfo=None)

time.time = lambda: real_time() + shift()
time.time_ns = lambda: int(1e9 * time.time())
datetime.datetime = Shifted
"""


class WallClock:
    """The wall clock of one daemon."""

    def __init__(self, folder: Path) -> None:
        self._file = folder / "shift"
        self.shift(0)
        self.env = site(folder / "clock", SITE.format(path=str(self._file)))

    def shift(self, seconds: float) -> None:
        """Offset the clock from real time by this many seconds."""
        replace_text(self._file, str(seconds))


@pytest.fixture
def clock(node: Node, kube: Kube) -> WallClock:
    token = node.rig.folder / "token"
    token.write_text(kube.request_token("netqos"), encoding="ascii")
    kubeconfig = node.rig.folder / "kubeconfig"
    write_kubeconfig(kubeconfig, node.proxy.url, node.proxy.ca_file, tokenFile=str(token))
    kube.create_pod("web", ips=["10.88.0.11"], annotations={EGRESS: "11M"})
    clock = WallClock(node.rig.folder)
    node.daemon.start(env=clock.env)
    wait_until(lambda: fresh(node) and "ceil 11Mbit" in node.classes())
    return clock


def watches(node: Node) -> int:
    return sum(request.is_watch for request in node.proxy.requests)


def check_jumps_cause_no_new_requests_and_changes_still_arrive(
    node: Node, kube: Kube, clock: WallClock
) -> None:
    wait_until(lambda: watches(node) == 3)
    requested = len(node.proxy.requests)
    for hours in (5, -5):
        clock.shift(hours * HOUR_S)
        time.sleep(1.5)
        assert (len(node.proxy.requests), fresh(node)) == (requested, True)
        kube.annotate_pod("web", {EGRESS: f"{12 + hours}M"})
        wait_until(lambda hours=hours: f"ceil {12 + hours}Mbit" in node.classes())  # type: ignore[misc] # the loop's own
        assert node.status()["sources"]["pods"]["age_s"] < 60
        assert node.codes() == set()


def check_outage_age_and_recovery_ignore_jumps(node: Node, kube: Kube, clock: WallClock) -> None:
    node.proxy.refuse()
    node.proxy.reset()
    wait_until(lambda: node.sources()["pods"] == "stale")
    kube.annotate_pod("web", {EGRESS: "12M"})
    for hours in (5, -5):
        clock.shift(hours * HOUR_S)
        time.sleep(1.5)
        assert 1 < node.status()["sources"]["pods"]["age_s"] < 60
    assert "ceil 11Mbit" in node.classes()
    node.proxy.restore()
    wait_until(lambda: "ceil 12Mbit" in node.classes())
    wait_until(lambda: fresh(node))


def check_token_is_reloaded_on_401_whatever_the_clock(node: Node, kube: Kube, clock: WallClock) -> None:
    seen = len(node.proxy.requests)
    for hours in (5, -5):
        clock.shift(hours * HOUR_S)
        token = kube.request_token("netqos", seconds=7200 + hours)
        replace_text(node.rig.folder / "token", token)
        node.proxy.answer(status(401), times=3)
        node.proxy.reset()
        kube.annotate_pod("web", {EGRESS: f"{12 + hours}M"})
        wait_until(lambda hours=hours: f"ceil {12 + hours}Mbit" in node.classes())  # type: ignore[misc] # as above
        wait_until(lambda: fresh(node))
        assert node.proxy.requests[-1].headers["authorization"].endswith(token)
    assert len(node.proxy.requests) - seen < 40


def check_a_jump_never_lengthens_an_override(node: Node, clock: WallClock) -> None:
    uid = node.pods()["web"]["uid"]
    path = f"/v1/overrides/{uid}"
    node.daemon.client.put(path, {"egress": "7M", "ttl": "1h"})
    wait_until(lambda: "ceil 7Mbit" in node.classes())
    clock.shift(5 * HOUR_S)
    wait_until(lambda: "ceil 11Mbit" in node.classes())
    node.daemon.client.put(path, {"egress": "7M", "ttl": "4s"})
    clock.shift(-5 * HOUR_S)
    wait_until(lambda: "ceil 7Mbit" in node.classes())
    wait_until(lambda: "ceil 11Mbit" in node.classes())


def check_file_change_is_applied_after_a_jump(node: Node, clock: WallClock) -> None:
    clock.shift(5 * HOUR_S)
    path = node.daemon.paths.config
    document = json.loads(path.read_text(encoding="utf-8"))

    def ceiling() -> int:
        tx = node.status()["directions"]["tx"]
        return int(100 * tx["levels"]["L2"]["ceiling_bps"] / tx["total_bps"])

    for percent, moment in ((30, time.time() - 9 * HOUR_S), (40, time.time() + 9 * HOUR_S)):
        document["policy"]["levels"] = {"l2": {"txMax": f"{percent}%"}}
        fresh_file = path.with_suffix(".new")
        fresh_file.write_text(json.dumps(document), encoding="utf-8")
        os.utime(fresh_file, (moment, moment))
        fresh_file.rename(path)
        wait_until(lambda percent=percent: ceiling() == percent)  # type: ignore[misc] # as above


@pytest.mark.timeout(300)
def test_jumps_affect_nothing(node: Node, kube: Kube, clock: WallClock) -> None:
    """The checks share one daemon. Each begins at the real time, with a limit of 11M."""

    def start_over() -> None:
        clock.shift(0)
        kube.annotate_pod("web", {EGRESS: "11M"})
        wait_until(lambda: fresh(node) and "ceil 11Mbit" in node.classes())

    check_jumps_cause_no_new_requests_and_changes_still_arrive(node, kube, clock)
    start_over()
    check_a_jump_never_lengthens_an_override(node, clock)
    start_over()
    check_outage_age_and_recovery_ignore_jumps(node, kube, clock)
    start_over()
    check_token_is_reloaded_on_401_whatever_the_clock(node, kube, clock)
    start_over()
    check_file_change_is_applied_after_a_jump(node, clock)
