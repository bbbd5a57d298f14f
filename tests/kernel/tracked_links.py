"""A namespace whose devices a link tracker follows."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest

from netqos.host.network.links import Configured, LinkReport, LinkTracker
from netqos.model.ids import IfName
from netqos.rig.namespaces import Namespace
from netqos.rig.processes import run_tool
from netqos.settings.values import ConfiguredUplink
from testbed.waiting import wait_until

# Two devices with a carrier; addresses for the gateways.
PAIR = """
link add up0 address 02:00:00:00:00:01 mtu 1400 type veth peer name far0
link add up1 address 02:00:00:00:00:02 type veth peer name far1
link set up0 up
link set far0 up
link set up1 up
link set far1 up
addr add 198.18.0.2/24 dev up0
addr add 198.18.1.2/24 dev up1
addr add fd00:77::2/64 dev up0 nodad
addr add fd00:78::2/64 dev up1 nodad
"""


class Node:
    """A namespace with a link tracker and a manual clock."""

    def __init__(self, namespace: Namespace, links: LinkTracker) -> None:
        self.namespace = namespace
        self.links = links
        self.now_s = 0.0

    def ip(self, lines: str) -> None:
        run_tool(["ip", "-n", self.namespace.name, "-batch", "-"], text=lines.strip() + "\n")

    def settle(self) -> None:
        """Wait for the events of carriers and global IPv6 addresses, which the kernel sends from work queues."""

        def is_settled() -> bool:
            links = json.loads(self.namespace.run(["ip", "-json", "address", "show", "type", "veth"]).stdout)
            addresses = [
                address for link in links for address in link["addr_info"] if address["scope"] == "global"
            ]
            is_up = all(link["operstate"] == "UP" for link in links)
            return is_up and not any(address.get("tentative") for address in addresses)

        wait_until(is_settled)
        self.ip("link set lo up")  # takes the RTNL lock, which the work holds until it has sent its event

    def read(self, configured: Configured = None) -> LinkReport:
        self.now_s += 1.0
        with self.namespace.entered():
            return self.links.read(configured, now_s=self.now_s)


@pytest.fixture
def make_node() -> Iterator[Callable[[str], Node]]:
    with ExitStack() as stack:

        def make(lines: str) -> Node:
            namespace = Namespace("links")
            stack.callback(namespace.remove)
            with namespace.entered():
                node = Node(namespace, LinkTracker())
            stack.callback(node.links.close)
            node.ip(lines)
            return node

        yield make


def named(*names: str) -> tuple[ConfiguredUplink, ...]:
    return tuple(ConfiguredUplink(name=IfName(name)) for name in names)


def names(report: LinkReport) -> list[str]:
    return [uplink.name for uplink in report.uplinks]


def codes(report: LinkReport) -> set[tuple[str, str]]:
    """Return the findings, except the one about /sys, which belongs to the test's own namespace."""
    return {
        (finding.code, finding.subject)
        for finding in report.findings
        if finding.code != "sysfs-of-another-namespace"
    }
