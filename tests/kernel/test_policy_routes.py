"""Uplink discovery by routing rules and by name patterns, and each source's exit, on real network namespaces."""

from __future__ import annotations

import ipaddress
import json

import pytest

from netqos.model.ids import IfName
from netqos.model.levels import PerDirection
from netqos.model.routing import matching_rules
from netqos.settings.values import ConfiguredUplink
from tests.kernel import tracked_links
from tests.kernel.tracked_links import PAIR, codes, named, names

make_node = tracked_links.make_node

pytestmark = pytest.mark.kernel("veth")


MAIN = PAIR + "route add default via 198.18.0.1\n"
TABLE = "route add default via 198.18.1.1 dev up1 table 2\n"
POD = "10.88.0.11"


def halves(target, prefixes=("0.0.0.0/1", "128.0.0.0/1")):
    return "".join(f"route add {prefix} {target}\n" for prefix in prefixes)


def veth(name):
    return f"link add {name} type veth peer name p{name}\nlink set {name} up\nlink set p{name} up\n"


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        (TABLE + f"rule add from {POD} lookup 2", ["up0", "up1"]),
        (TABLE + "rule add fwmark 7 lookup 2", ["up0", "up1"]),
        ("route add default via 198.18.1.1 table 10001\nrule add iif far0 lookup 10001", ["up0", "up1"]),
        (TABLE + "route add default dev far1 table 2 metric 9\nrule add lookup 2", ["up0", "up1"]),
        ("nexthop add id 7 dev up1\nroute add default nhid 7 table 2\nrule add lookup 2", ["up0", "up1"]),
        (TABLE, ["up0"]),
        (TABLE + f"rule add from {POD} lookup 3", ["up0"]),
        (TABLE + "rule add lookup 2 suppress_prefixlength 0", ["up0"]),
        ("route add ::/0 via fd00:78::1 table 2\nrule add lookup 2", ["up0"]),
        ("route add default dev lo table 2\nrule add fwmark 7 lookup 2", ["up0"]),
        ("route add local default dev lo table 2\nrule add fwmark 7 lookup 2", ["up0"]),
        (veth("cilium_host") + "route add default dev cilium_host table 2\nrule add lookup 2", ["up0"]),
        (veth("eni0a1b2c3d4e5") + "route add default dev eni0a1b2c3d4e5 table 2\nrule add lookup 2", ["up0"]),
        (veth("veth0") + "route add default dev veth0 table 2\nrule add lookup 2", ["up0", "veth0"]),
    ],
)
def test_tables_that_a_rule_selects_give_uplinks(make_node, lines, expected):
    assert names(make_node(MAIN + lines).read()) == expected


@pytest.mark.parametrize(
    ("family", "source", "gateway"), [("-4", POD, "198.18.1.1"), ("-6", "fd00:88::11", "fd00:78::1")]
)
def test_rules_and_routes_may_come_and_go_in_any_order(make_node, family, source, gateway):
    node = make_node(MAIN)
    rule, route = f"rule {{}} from {source} lookup 2", f"route {{}} default via {gateway} table 2"
    assert names(node.read()) == ["up0"]
    for command, expected in [
        (rule.format("add"), ["up0"]),
        (route.format("add"), ["up0", "up1"]),
        (rule.format("del"), ["up0"]),
        (rule.format("add"), ["up0", "up1"]),
        (route.format("del"), ["up0"]),
    ]:
        node.namespace.run(["ip", family, *command.split()])
        assert names(node.read()) == expected, command


@pytest.mark.kernel("tun")
def test_a_tunnel_is_skipped_in_a_rules_table_and_leaves_by_the_main_table(make_node):
    tunnel = "tuntap add tun0 mode tun\nlink set tun0 up\n"
    node = make_node(MAIN + tunnel + "route add default dev tun0 table 9\nrule add not fwmark 9 lookup 9")
    assert names(node.read()) == ["up0"]
    node.ip("route replace default dev tun0\nroute add default via 198.18.0.1 dev up0 metric 50")
    node.ip(TABLE + f"rule add from {POD} lookup 2")
    assert names(node.read()) == ["up0", "up1"]


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        (halves("dev up1"), ["up1"]),
        (halves("dev up1", ("::/1", "8000::/1")), ["up1"]),
        ("route add default dev up0\n" + halves("dev up1 metric 900"), ["up1"]),
        ("route add default dev up0\n" + halves("dev up1", ("::/1", "8000::/1")), ["up0", "up1"]),
        ("route add default dev up0\n" + halves("dev up1 table 2") + "rule add lookup 2", ["up0", "up1"]),
        ("route add 0.0.0.0/1 dev up0\nroute add 128.0.0.0/1 dev up1 metric 7", ["up0", "up1"]),
        (halves("dev up0 metric 9") + halves("dev up1 metric 5"), ["up1"]),
        ("route add 0.0.0.0/1 dev up0\nroute add 8000::/1 dev up0", []),
        ("route add 0.0.0.0/1 dev up0\nroute add 128.0.0.0/1 dev up0 table 2\nrule add lookup 2", []),
    ],
)
def test_two_halves_are_a_default_route(make_node, lines, expected):
    assert names(make_node(PAIR + lines).read()) == expected


def test_halves_are_noticed_without_a_full_read(make_node):
    node = make_node(MAIN)
    assert names(node.read()) == ["up0"]
    node.ip(halves("dev up1"))
    assert names(node.read()) == ["up1"]
    node.ip("route del 128.0.0.0/1")
    assert names(node.read()) == ["up0"]


@pytest.mark.kernel("tun")
def test_a_vpn_tunnel_is_shaped_at_the_device_of_the_overridden_default_route(make_node):
    report = make_node(MAIN + "tuntap add tun0 mode tun\nlink set tun0 up\n" + halves("dev tun0")).read()
    assert names(report) == ["up0"]
    assert ("uplink-serves-another", "up0") in codes(report)


def exits(report, source, iif):
    rules = matching_rules(report.routing, version=4, source=ipaddress.ip_address(source), iif=iif)
    return [out.device for rule in rules for out in rule.exits]


@pytest.mark.parametrize(
    "rules",
    [
        f"rule add from {POD} lookup 2",
        "rule add from 10.88.0.12 lookup 2",
        "rule add from 10.88.0.0/16 lookup 2",
        "rule add not from 10.88.0.0/16 lookup 2",
        "rule add not from 10.99.0.0/16 lookup 2",
        "rule add iif far0 lookup 2",
        "rule add iif far1 lookup 2",
        "rule add iif lo lookup 2",
        "rule add oif up1 lookup 2",
        f"rule add pref 40000 from {POD} lookup 2",
        f"rule add pref 5 from {POD} lookup main\nrule add pref 6 lookup 2",
        "rule add pref 5 lookup main suppress_prefixlength 0\nrule add pref 6 lookup 2",
        "rule add pref 5 lookup 77\nrule add pref 6 lookup 2",
        halves("dev up1 metric 900"),
        halves("dev up1 table 3") + f"rule add from {POD} lookup 3",
        halves("dev up1 table 3") + "rule add lookup 3 suppress_prefixlength 0",
        halves("dev up1 table 3") + "rule add lookup 3 suppress_prefixlength 1",
        halves("dev up0 table 2") + "rule add lookup 2",
        "route add 0.0.0.0/1 dev up1 table 3\nrule add lookup 3",
    ],
)
def test_a_sources_exit_is_the_one_that_the_kernel_chooses(make_node, rules):
    node = make_node(MAIN + TABLE + "addr add 10.88.0.1/16 dev far0\n" + rules)
    node.namespace.set_sysctls({"net/ipv4/ip_forward": 1})
    asked = node.namespace.run(["ip", "-j", "route", "get", "198.19.9.9", "from", POD, "iif", "far0"])
    assert exits(node.read(named("up0")), POD, "far0") == [json.loads(asked.stdout)[0]["dev"]]


@pytest.mark.parametrize(
    "rules",
    [
        "rule add fwmark 7 lookup 2",
        f"rule add from {POD} to 10.0.0.0/8 lookup 2",
        "rule add ipproto tcp dport 443 lookup 2",
        "rule add pref 6 lookup 2\nrule add pref 5 fwmark 7 goto 32766",
    ],
)
def test_a_rule_that_takes_some_packets_adds_an_exit(make_node, rules):
    assert exits(make_node(MAIN + TABLE + rules).read(named("up0")), POD, "far0") == ["up1", "up0"]


@pytest.mark.kernel("macvlan")
def test_an_exit_is_shaped_by_the_uplink_below_it(make_node):
    part = "link add link up0 up0.7 type macvlan\nlink set up0.7 up\nroute add default dev up0.7"
    report = make_node(PAIR + part).read(named("up*"))
    assert names(report) == ["up0", "up1"]
    assert [(out.device, out.uplinks) for rule in report.routing for out in rule.exits] == [
        ("up0.7", ("up0",))
    ]


def test_a_pattern_follows_devices_and_skips_those_of_pods(make_node):
    node = make_node(PAIR + veth("eni0a1b2c3d4e5") + veth("ens5"))
    assert names(node.read(named("en*"))) == ["ens5"]
    node.ip(veth("ens6"))
    assert names(node.read(named("en*"))) == ["ens5", "ens6"]
    node.ip("link set ens5 down")
    assert names(node.read(named("en*"))) == ["ens6"]
    assert "lo" not in names(node.read(named("*")))


def test_a_name_comes_before_a_pattern_and_each_match_has_the_patterns_bandwidth(make_node):
    pattern_bandwidth, own = PerDirection(tx=10**9, rx=None), PerDirection(tx=10**8, rx=None)
    expected = (
        ConfiguredUplink(name=IfName("up[0-9]"), bandwidth=pattern_bandwidth),
        ConfiguredUplink(name=IfName("up1"), bandwidth=own),
    )
    report = make_node(PAIR + veth("up2")).read(expected)
    assert {uplink.name: uplink.configured for uplink in report.uplinks} == {
        "up0": pattern_bandwidth,
        "up1": own,
        "up2": pattern_bandwidth,
    }
    assert "uplinks-stacked" not in {finding.code for finding in report.findings}


def test_a_pattern_is_missing_only_when_no_entry_matches(make_node):
    node = make_node(PAIR)
    assert names(node.read(named("eth*", "up?"))) == ["up0", "up1"]
    assert [(uplink.name, uplink.present) for uplink in node.read(named("eth*")).uplinks] == [("eth*", False)]
