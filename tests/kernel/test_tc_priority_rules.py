"""Foreign rules that set the packet priority are reported, with their place and a hint, while they exist."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

import pytest

from netqos.model.health import Finding
from netqos.model.levels import Level
from netqos_tc.plan.priority_rules import CODE
from testbed.namespaces.tc_node import ShapedNode, shaped_node

pytestmark = pytest.mark.kernel(
    "htb", "nft", "u32", "nft-fib", "nft-socket", "clsact", "nft-egress", "nft-bridge"
)

BASE = "add table {table}\nadd chain {table} x {{ type filter hook {hook}; }}\n"


@pytest.fixture(scope="module")
def node() -> Iterator[ShapedNode]:
    with shaped_node("web", "batch") as node:
        yield node


@pytest.fixture(autouse=True)
def without_rest(monkeypatch: pytest.MonkeyPatch) -> None:
    """On a busy machine one slow scan would delay the following ones."""
    monkeypatch.setattr("netqos_tc.diagnostics.priority_scan._PAUSE_FACTOR", 0)


async def shaped(node: ShapedNode) -> ShapedNode:
    await node.apply_state(node.both(node.pod("web", Level.L0), node.pod("batch", Level.L2)))
    return node


async def reported(node: ShapedNode) -> list[Finding]:
    """Return the findings after the drift check that follows a change."""
    await node.backend.is_untouched()
    plan = node.backend.plan(node.desired, await node.backend.observe())
    assert not plan
    return [finding for finding in plan.findings if finding.code == CODE]


def severities(findings: list[Finding]) -> list[str]:
    return [finding.severity.value for finding in findings]


CASES = {
    "constant": ("ip shaper", "postrouting priority 0", "meta priority set {web}", "error"),
    "the same place as netqos": (
        "inet shaper",
        "forward priority -150",
        "ip saddr {batch} meta priority set {web}",
        "error",
    ),
    "host": ("ip6 shaper", "output priority 0", "meta priority set 4e51:10f", "error"),
    "past all": ("inet shaper", "postrouting priority 300", "meta priority set 4e51:0", "error"),
    "map": (
        "ip shaper",
        "postrouting priority -1",
        "meta priority set ip saddr map {{ {batch} : {web} }}",
        "error",
    ),
    "worked out for each packet": (
        "inet shaper",
        "postrouting priority 5",
        "meta priority set meta cgroup",
        "warning",
    ),
    "no managed class": ("inet shaper", "postrouting priority 5", "meta priority set 0:5", "warning"),
    "a level, which is no leaf": (
        "inet shaper",
        "postrouting priority 5",
        "meta priority set 4e51:10",
        "warning",
    ),
    "before netqos": ("inet shaper", "prerouting priority -200", "meta priority set {web}", "warning"),
    "a bridge": ("bridge shaper", "postrouting priority 0", "meta priority set {web}", "error"),
    "a device": ("netdev shaper", 'egress device "up0" priority 0', "meta priority set {web}", "error"),
    "before netqos, no managed class": (
        "inet shaper",
        "prerouting priority -200",
        "meta priority set 0:5",
        None,
    ),
    "what our chain clears": ("ip shaper", "output priority -150", "meta priority set {web}", None),
    "what the node takes in": ("ip shaper", "input priority 0", "meta priority set {web}", None),
    "a mark": ("ip shaper", "postrouting priority 0", "meta mark set 0x4e511000", None),
}


@pytest.mark.parametrize("case", CASES.values(), ids=CASES.keys())
async def test_a_rule_is_reported_if_it_can_change_a_class(
    node: ShapedNode, case: tuple[str, str, str, str | None]
) -> None:
    table, hook, text, severity = case
    await shaped(node)
    assert await reported(node) == []
    web = f"4e51:{await node.minor('web'):x}"
    rule = text.format(web=web, batch=node.rig.pod("batch").address)
    node.nft(BASE.format(table=table, hook=hook) + f"add rule {table} x {rule}\n")
    try:
        assert severity is None or not await node.backend.is_untouched()
        findings = await reported(node)
        assert severities(findings) == ([severity] if severity else [])
        for finding in findings:
            assert finding.subject.endswith(f" of chain x in table {table}")
            assert hook.split()[0] in finding.message
            if severity == "error" and "{web}" in text:
                assert f"{web} of ns/web, L0" in finding.message
            remove = finding.hint.split("`")[3]
            node.rig.node.run(remove.split())
            assert await reported(node) == []
    finally:
        node.nft(f"delete table {table}\n")
    assert await reported(node) == []


async def test_a_regular_chain_is_reported_at_the_hooks_of_its_callers(node: ShapedNode) -> None:
    await shaped(node)
    web = f"4e51:{await node.minor('web'):x}"
    begin = "add table ip shaper\nadd chain ip shaper deep\nadd chain ip shaper mid\nadd rule ip shaper mid jump deep\n"
    base = "add chain ip shaper x { type filter hook postrouting priority 0; }\n"
    try:
        node.nft(f"{begin}add rule ip shaper deep meta priority set {web}\n{base}")
        assert await reported(node) == [], "no rule jumps there"
        node.nft("add rule ip shaper x ip protocol vmap { udp : goto mid }\n")
        (finding,) = await reported(node)
        assert "postrouting, priority 0" in finding.message
        node.nft("add table ip shaper { flags dormant; }\n")
        assert await reported(node) == []
    finally:
        node.nft("delete table ip shaper\n")


@pytest.mark.kernel("xt-classify")
async def test_an_iptables_target_is_reported(node: ShapedNode) -> None:
    await shaped(node)
    web = f"4e51:{await node.minor('web'):x}"
    rule = ["POSTROUTING", "-p", "udp", "-j", "CLASSIFY", "--set-class", web]
    try:
        node.rig.node.run(["iptables-nft", "-t", "mangle", "-A", *rule])
        (finding,) = await reported(node)
        assert finding.severity.value == "error"
        assert f"{web} of ns/web, L0" in finding.message
        node.rig.node.run(["iptables-nft", "-t", "mangle", "-D", *rule])
        assert await reported(node) == []
    finally:
        node.nft("delete table ip mangle\n")


@pytest.mark.kernel("skbedit")
async def test_an_egress_filter_is_reported(node: ShapedNode) -> None:
    await shaped(node)
    web = f"4e51:{await node.minor('web'):x}"
    tc = partial(node.tc, "filter")
    try:
        node.tc("qdisc", "add", "dev", "up0", "clsact")
        tc(*f"add dev up0 egress pref 7 u32 match u32 0 0 action skbedit priority {web}".split())
        (finding,) = await reported(node)
        assert (finding.severity.value, finding.subject) == ("error", "filter 7 at the egress of up0")
        tc(*finding.hint.split("`")[3].split()[2:])
        assert await reported(node) == []
    finally:
        node.tc("qdisc", "del", "dev", "up0", "clsact")
