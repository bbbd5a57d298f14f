"""Shaping follows the uplinks as they appear, change and disappear under a running daemon."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from netqos.model.levels import Level
from netqos.rig.daemon import Daemon, document, running, workload
from netqos.rig.namespaces import Namespace
from netqos.rig.networks import NETWORKS, NODE, OUTSIDE, SECOND_WIRE, WIRE, Network
from netqos.rig.node import Rig
from netqos.rig.probes import outward
from testbed.checks.exchange import Exchange, run_exchanges
from testbed.waiting import DEADLINE_S

pytestmark = pytest.mark.kernel("htb", "nft", "bridge")

FIRST, SECOND = WIRE.host(OUTSIDE, 4), SECOND_WIRE.host(OUTSIDE, 4)


@pytest.fixture
def rig() -> Iterator[Rig]:
    with Rig(pods=("web",), network=NETWORKS["second-uplink"]) as rig:
        rig.node.run(["ip", "-6", "route", "del", "default"])
        yield rig


@pytest.fixture
def start(rig: Rig) -> Iterator[Callable[..., Daemon]]:
    started: list[Daemon] = []

    def run(uplinks: list[Any] | None) -> Daemon:
        node = {"bandwidth": {"tx": "200M", "rx": "150M"}, "uplinks": uplinks}
        daemon = Daemon(
            rig, {"node": node, "policy": {"enable": True}, "workloads": [workload(rig, "web", Level.L0)]}
        )
        started.append(daemon)
        daemon.start()
        return daemon

    yield run
    for daemon in started:
        daemon.stop()


def ip(rig: Rig, *commands: str) -> None:
    for command in commands:
        rig.node.run(["ip", *command.split()])


def trees(rig: Rig) -> dict[str, str]:
    """Return the root class's ceiling for each device that has an egress tree."""
    ceilings = {}
    for line in rig.node.run(["tc", "qdisc", "show"]).stdout.splitlines():
        if line.startswith("qdisc htb 4e51: dev "):
            device = line.split()[4]
            shown = rig.node.run(
                ["tc", "class", "show", "dev", device, "classid", "4e51:1"], check=False
            ).stdout
            ceilings[device] = shown.split("ceil ")[1].split()[0] if "ceil " in shown else "?"
    return ceilings


def becomes(check: Callable[[], object], expected: object) -> bool:
    """Wait until `check` returns `expected`. On timeout, the assertion shows the actual value."""
    end_s = time.monotonic() + DEADLINE_S
    while time.monotonic() < end_s:
        if check() == expected:
            return True
        time.sleep(0.02)
    assert check() == expected
    return True


def findings(daemon: Daemon) -> set[str]:
    return {finding["code"] for finding in daemon.client.get("/v1/status")["findings"]}


def devices(daemon: Daemon) -> list[str]:
    return list(daemon.client.get("/v1/status")["directions"]["tx"]["devices"])


def test_tree_follows_the_default_route(rig: Rig, start: Callable[..., Daemon]) -> None:
    """A move never has both uplinks active. With a multipath route, both are shaped and share the total."""
    daemon = start(None)
    assert trees(rig) == {"up0": "200Mbit"}
    ip(rig, f"route replace default via {SECOND}")
    seen = []
    end_s = time.monotonic() + DEADLINE_S
    while trees(rig) != {"up1": "200Mbit"} and time.monotonic() < end_s:
        seen.append(devices(daemon))
    assert trees(rig) == {"up1": "200Mbit"}
    assert becomes(lambda: devices(daemon), ["up1"])
    assert [active_devices for active_devices in seen if len(active_devices) > 1] == []
    ip(rig, f"route replace default nexthop via {FIRST} nexthop via {SECOND}")
    assert becomes(lambda: trees(rig), {"up0": "100Mbit", "up1": "100Mbit"})
    assert "uplinks-share-total" in findings(daemon)
    ip(rig, f"route replace default via {FIRST} metric 0")
    assert becomes(lambda: trees(rig), {"up0": "200Mbit"})


def test_tree_is_kept_without_a_default_route(rig: Rig, start: Callable[..., Daemon]) -> None:
    """The daemon reports the missing route and waits for the next one."""
    daemon = start(None)
    ip(rig, "route del default")
    assert becomes(lambda: "no-uplink" in findings(daemon), expected=True)
    assert trees(rig) == {"up0": "200Mbit"}
    ip(rig, f"route add default via {SECOND}")
    assert becomes(lambda: trees(rig), {"up1": "200Mbit"})
    assert "no-uplink" not in findings(daemon)


def test_a_link_that_is_down_keeps_its_tree(rig: Rig, start: Callable[..., Daemon]) -> None:
    daemon = start(["up0"])
    rig.wire.run(["ip", "link", "set", "wire0", "down"])
    assert becomes(lambda: "uplink-down" in findings(daemon), expected=True)
    assert trees(rig) == {"up0": "200Mbit"}
    rig.wire.run(["ip", "link", "set", "wire0", "up"])
    assert becomes(lambda: "uplink-down" in findings(daemon), expected=False)
    assert trees(rig) == {"up0": "200Mbit"}
    assert daemon.client.get("/v1/status")["backends"]["tc"]["repairs"] == 0


def test_mtu_change_updates_the_classes_in_place(rig: Rig, start: Callable[..., Daemon]) -> None:
    start(["up0"])
    handle = rig.node.run(["tc", "qdisc", "show", "dev", "up0", "root"]).stdout

    def quanta() -> set[str]:
        shown = rig.node.run(["tc", "-d", "class", "show", "dev", "up0"]).stdout
        return {line.split("quantum ")[1].split()[0] for line in shown.splitlines() if "quantum " in line}

    before = quanta()
    ip(rig, "link set up0 mtu 30000")
    assert becomes(lambda: quanta() != before, expected=True)
    assert rig.node.run(["tc", "qdisc", "show", "dev", "up0", "root"]).stdout == handle


def test_renamed_uplink_is_followed_if_discovered_and_missing_if_configured(
    rig: Rig, start: Callable[..., Daemon]
) -> None:
    daemon = start(None)
    rename = ("link set up0 down", "link set up0 name wan0", "link set wan0 up")
    ip(
        rig,
        *rename,
        f"addr replace {WIRE.with_length(NODE, 4)} dev wan0",
        f"route replace default via {FIRST}",
    )
    assert becomes(lambda: devices(daemon), ["wan0"])
    assert becomes(lambda: trees(rig), {"wan0": "200Mbit"})
    daemon.stop()
    named = start(["up0"])
    assert "uplink-missing" in findings(named)
    assert becomes(lambda: trees(rig), {})
    ip(rig, "link set wan0 down", "link set wan0 name up0", "link set up0 up")
    assert becomes(lambda: trees(rig), {"up0": "200Mbit"})
    assert becomes(lambda: "uplink-missing" in findings(named), expected=False)


def test_recreated_or_returned_uplink_is_shaped_again(rig: Rig, start: Callable[..., Daemon]) -> None:
    """First the same name with a new ifindex, then the same device back from another namespace."""
    daemon = start(["up1"])
    assert trees(rig) == {"up1": "200Mbit"}
    ip(rig, "link del up1", "link add up1 type veth peer name far1", "link set up1 up", "link set far1 up")
    assert becomes(lambda: trees(rig), {"up1": "200Mbit"})
    away = Namespace("away")
    try:
        ip(rig, f"link set up1 netns {away.name}")
        assert becomes(lambda: "uplink-missing" in findings(daemon), expected=True)
        assert trees(rig) == {}
        away.run(["ip", "link", "set", "up1", "netns", rig.node.name])
        ip(rig, "link set up1 up")
        assert becomes(lambda: trees(rig), {"up1": "200Mbit"})
        assert becomes(lambda: "uplink-missing" in findings(daemon), expected=False)
    finally:
        away.remove()


def test_an_uplink_that_is_recreated_often_causes_no_backoff_or_log_flood(rig, start):
    daemon = start(["up1"])
    for _ in range(5):
        ip(rig, "link del up1")
        assert becomes(lambda: "uplink-missing" in findings(daemon), expected=True)
        ip(rig, "link add up1 type veth peer name far1", "link set up1 up", "link set far1 up")
        assert becomes(lambda: trees(rig), {"up1": "200Mbit"})
        assert becomes(lambda: "uplink-missing" in findings(daemon), expected=False)
    lines = daemon.paths.log.read_text(encoding="utf-8").splitlines()
    assert [line for line in lines if "repair-backoff" in line or '"code": "skipped"' in line] == []


def test_uplink_removed_from_the_configuration_is_restored(rig: Rig, start: Callable[..., Daemon]) -> None:
    daemon = start([{"name": "up0", "bandwidth": {"tx": "80M", "rx": "70M"}}, "up1"])
    assert becomes(lambda: trees(rig), {"up0": "80Mbit", "up1": "120Mbit"})
    daemon.configure(
        {
            "node": {"bandwidth": {"tx": "200M", "rx": "150M"}, "uplinks": ["up1"]},
            "policy": {"enable": True},
            "workloads": [workload(rig, "web", Level.L0)],
        }
    )
    assert becomes(lambda: trees(rig), {"up1": "200Mbit"})
    assert "noqueue" in rig.node.run(["tc", "qdisc", "show", "dev", "up0", "root"]).stdout


def test_replaced_uplink_is_restored_before_its_successor_exists(
    rig: Rig, start: Callable[..., Daemon]
) -> None:
    daemon = start(["up0"])
    assert becomes(lambda: trees(rig), {"up0": "200Mbit"})
    daemon.configure(
        {
            "node": {"bandwidth": {"tx": "200M", "rx": "150M"}, "uplinks": ["wan0"]},
            "policy": {"enable": True},
            "workloads": [workload(rig, "web", Level.L0)],
        }
    )
    assert becomes(lambda: "uplink-missing" in findings(daemon), expected=True)
    assert becomes(lambda: managed_objects(rig), "")
    assert "noqueue" in rig.node.run(["tc", "qdisc", "show", "dev", "up0", "root"]).stdout
    ip(rig, "link set up1 down", "link set up1 name wan0", "link set wan0 up")
    assert becomes(lambda: trees(rig), {"wan0": "200Mbit"})
    assert "netqos-ifb" in managed_objects(rig)


@pytest.mark.kernel("bond")
def test_the_total_of_a_bond_follows_its_members() -> None:
    """Each member has 10 Gbit/s. One loses its carrier, regains it, and is then removed from the bond."""
    with (
        Rig(pods=("web",), network=NETWORKS["bond"]) as rig,
        running(rig, document(rig, {"web": Level.L2}, node={"uplinks": None})),
    ):
        assert becomes(lambda: trees(rig), {"up0": "19600Mbit"})
        for state, total in (("down", "9800Mbit"), ("up", "19600Mbit")):
            rig.wire.run(["ip", "link", "set", "wire0b", state])
            assert becomes(lambda: trees(rig), {"up0": total})
        ip(rig, "link set up0a nomaster")
        assert becomes(lambda: trees(rig), {"up0": "9800Mbit"})


@pytest.mark.kernel("vlan")
def test_two_vlans_of_one_nic_are_shaped_and_counted_once_at_the_nic() -> None:
    node = {"uplinks": None, "bandwidth": {"tx": "200M", "rx": "150M"}}
    with (
        Rig(pods=("web",), network=Network(stack=("vlan",), families=(4,))) as rig,
        running(rig, document(rig, {"web": Level.L2}, node=node)),
    ):
        assert trees(rig) == {"up0": "200Mbit"}
        ip(rig, "link add link up0a name other up type vlan id 30", "-6 route add default dev other")
        assert becomes(lambda: trees(rig), {"up0a": "200Mbit"})
        run_exchanges([Exchange(path=outward(rig, "web")[0], count=40, question=958, answer=500)])
        l2 = rig.node.run(["tc", "-s", "class", "show", "dev", "up0a", "classid", "4e51:12"]).stdout
        assert "Sent 40000 bytes 40 pkt" in l2


def managed_objects(rig: Rig) -> str:
    """List the qdiscs, tables and links that have a netqos name or handle."""
    shown = [
        rig.node.run(command.split()).stdout
        for command in ("tc qdisc show", "nft list tables", "ip -br link show")
    ]
    lines = "".join(shown).splitlines()
    return "\n".join(line for line in lines if any(marker in line for marker in ("4e51:", "4e52:", "netqos")))
