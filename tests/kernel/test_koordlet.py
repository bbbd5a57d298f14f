"""koordlet's feature gate TCNetworkQoS is detected, and status stops claiming the limits that it defeats."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from netqos.model.levels import Direction, Level
from netqos.rig.daemon import Daemon, workload
from netqos.rig.node import Rig
from netqos_tc.diagnostics import iptables_legacy
from netqos_tc.plan.koordlet import CODE
from testbed.namespaces.tc_node import shaped_node
from testbed.rates import about, at_least
from testbed.waiting import wait_until
from tests.kernel.flood import assert_flood

pytestmark = pytest.mark.kernel("veth", "htb", "nft", "nft-fib", "ifb", "clsact", "xt-classify")

LEGACY = pytest.param("iptables-legacy", marks=pytest.mark.kernel("iptables-legacy"))


@pytest.fixture
def rig() -> Iterator[Rig]:
    with Rig(pods=("batch",)) as rig:
        yield rig


@pytest.fixture
def daemon(rig: Rig) -> Iterator[Daemon]:
    batch = workload(rig, "batch", Level.L2, limits={"egress": "1M", "ingress": "2M"})
    node = {"bandwidth": {"tx": "100M", "rx": "100M"}}
    daemon = Daemon(rig, {"node": node, "policy": {"enable": True}, "workloads": [batch]})
    yield daemon
    daemon.stop()


def conflicts(daemon: Daemon) -> list[dict[str, Any]]:
    return [
        finding
        for finding in daemon.client.get("/v1/status")["backends"]["tc"]["findings"]
        if finding["code"] == CODE
    ]


def enforcers(daemon: Daemon) -> tuple[list[str], list[str]]:
    (pod,) = daemon.client.get("/v1/pods")["pods"]
    return pod["limits"]["egress"]["enforced_by"], pod["limits"]["ingress"]["enforced_by"]


@pytest.mark.serial
@pytest.mark.parametrize("program", ["iptables-nft", LEGACY])
def test_classify_rules_raise_an_error_until_they_are_deleted(rig: Rig, daemon: Daemon, program: str) -> None:
    daemon.start()
    assert (conflicts(daemon), enforcers(daemon)) == ([], (["tc"], ["tc"]))
    # koordlet selects the sources with an ipset for each class; the detection does not depend on the match.
    sources = {"1:2": "192.0.2.2", "1:3": "192.0.2.3", "1:4": rig.pod("batch").address}
    for classid, source in sources.items():
        rig.node.run(
            f"{program} -t mangle -A POSTROUTING -s {source} -j CLASSIFY --set-class {classid}".split()
        )

    wait_until(lambda: conflicts(daemon), timeout_s=30)
    (finding,) = conflicts(daemon)
    assert (finding["severity"], finding["subject"]) == ("error", "tx")
    assert "TCNetworkQoS" in finding["message"]
    assert enforcers(daemon) == ([], ["tc"])
    assert_flood(rig, "batch", {Direction.TX: at_least(1.5e6), Direction.RX: about(2e6)})

    rig.node.run(f"{program} -t mangle -F POSTROUTING".split())
    wait_until(lambda: not conflicts(daemon) and enforcers(daemon) == (["tc"], ["tc"]), timeout_s=30)


def test_koordlets_root_qdisc_raises_the_error_and_stays(rig: Rig, daemon: Daemon) -> None:
    rig.node.run(f"tc qdisc add dev {rig.uplink} root handle 1: htb default 2".split())
    daemon.start()

    (finding,) = conflicts(daemon)
    assert (finding["severity"], finding["subject"]) == ("error", rig.uplink)
    assert "TCNetworkQoS" in finding["message"]
    assert enforcers(daemon) == ([], ["tc"])
    assert "htb 1: root" in rig.node.run(["tc", "qdisc", "show", "dev", rig.uplink]).stdout

    rig.node.run(finding["hint"].split("`")[1].split())
    wait_until(lambda: not conflicts(daemon) and enforcers(daemon) == (["tc"], ["tc"]))


async def test_another_htb_is_not_blamed_on_koordlet() -> None:
    with shaped_node("web") as node:
        node.tc("qdisc", "add", "dev", "up0", "root", "handle", "1:", "htb", "default", "10")
        plan = node.backend.plan(node.node(node.pod("web")), await node.backend.observe())
        assert [finding.code for finding in plan.findings] == ["foreign-root-qdisc"]


@pytest.mark.parametrize(
    "program", [LEGACY, pytest.param("ip6tables-legacy", marks=pytest.mark.kernel("ip6tables-legacy"))]
)
async def test_other_legacy_rules_are_reported_where_packets_reach_them(program: str, monkeypatch) -> None:
    monkeypatch.setattr("netqos_tc.diagnostics.priority_scan._LEGACY_POLL_S", 0)
    with shaped_node("web") as node:
        await node.apply_state(node.node(node.pod("web")))
        for words in (
            "-N unused",
            "-A unused -j CLASSIFY --set-class 7:7",
            "-N inner",
            "-A inner -p tcp -j RETURN",
            "-A inner -p udp -j CLASSIFY --set-class 1:4",
            "-A POSTROUTING -j inner",
            "-A OUTPUT -j CLASSIFY --set-class 7:8",
        ):
            node.rig.node.run([program, "-t", "mangle", *words.split()])
        with node.rig.node.entered():
            assert not await node.backend.is_untouched()

        (finding,) = node.backend.plan(node.desired, await node.backend.observe()).findings
        assert finding.code == "class-set-by-others"
        assert finding.subject == f"rule 2 of chain inner in table mangle of {program}"
        node.rig.node.run(finding.hint.split("`")[3].split())
        assert not await node.backend.is_untouched()
        assert not node.backend.plan(node.desired, await node.backend.observe()).findings


@pytest.mark.kernel("iptables-legacy")
def test_reading_does_not_create_the_legacy_table(rig: Rig) -> None:
    with rig.node.entered():
        reader = iptables_legacy.MangleReader(iptables_legacy.FAMILIES[0])
    assert reader.read() is None
    reader.close()
    assert "mangle" not in rig.node.run(["cat", "/proc/net/ip_tables_names"]).stdout
