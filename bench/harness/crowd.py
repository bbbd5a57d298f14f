"""Simulate hundreds of workloads in one pod's namespace; a namespace for each would take half a minute to build.

With `add_devices`, netqosd does the same work as for separate pods. With `add_addresses` they share one veth, which
leaves out the cost of their redirects and verdicts.
"""

from __future__ import annotations

import itertools
import socket
import time
from collections.abc import Callable, Sequence

from netqos.model.levels import Level
from netqos.rig.daemon import Document
from netqos.rig.devices import batch
from netqos.rig.node import Rig

NAME = "crowd"
_MAC = "02:00:00:00:00:01"
_SUBNET = "10.77.0.0/16"
_DISCARD_PORT = 9


def addresses(count: int) -> list[str]:
    """Return the workloads' addresses."""
    return [f"10.77.{1 + number // 250}.{1 + number % 250}" for number in range(count)]


def add_addresses(rig: Rig, count: int) -> None:
    """Add `count` addresses to the rig's pod `crowd` and route them from the node and the wire."""
    pod = rig.pod(NAME)
    lines = [f"addr add {address}/32 dev eth0" for address in addresses(count)]
    pod.run(["ip", "-batch", "-"], text="\n".join(lines) + "\n")
    rig.node.run(["ip", "route", "add", _SUBNET, "dev", pod.link, "scope", "link"])
    rig.wire.run(["ip", "route", "add", _SUBNET, "via", rig.node.address])


def add_devices(rig: Rig, count: int) -> None:
    """Give each workload a veth pair. Each answers UDP with an ICMP error, which makes its egress."""
    pod = rig.pod(NAME)
    on_node = []
    in_pod = []
    for namespace in (pod, rig.node):
        namespace.set_sysctls({"net/ipv6/conf/default/disable_ipv6": 1, "net/ipv4/icmp_ratemask": 0})
    for number, address in enumerate(addresses(count)):
        peer = f"peer name end{number} address {_MAC} netns {pod.path}"
        on_node += [
            f"link add many{number} address {_MAC} up type veth {peer}",
            f"route add {address} dev many{number}",
            f"neigh add {address} lladdr {_MAC} dev many{number}",
        ]
        in_pod += [
            f"link set end{number} up",
            f"addr add {address} dev end{number}",
            f"neigh add 169.254.9.1 lladdr {_MAC} dev end{number}",
            f"route add default via 169.254.9.1 dev end{number} onlink table {1000 + number}",
            f"rule add from {address} table {1000 + number}",
        ]
    batch(rig.node, on_node)
    batch(pod, in_pod)
    batch(rig.wire, [f"route add {address} via {rig.node.address}" for address in addresses(count)])


def send_datagrams(count: int, *, until_s: float) -> None:
    """Send about 4 Mbit/s to `count` workloads of `add_devices` in turn, until a monotonic time. As much comes back."""
    targets = itertools.cycle(addresses(count))
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        while time.monotonic() < until_s:
            for address in itertools.islice(targets, 5):
                sender.sendto(bytes(450), (address, _DISCARD_PORT))
            time.sleep(0.005)


def workloads(
    count: int,
    *,
    level: Callable[[int], Level] = lambda number: Level(number % 3),
    limit: Callable[[int], str | None] = lambda _number: None,
) -> list[Document]:
    """Build the `workloads` entries. `limit` gives the egress limit; the ingress limit is twice that."""
    return [
        _workload(number, address, level(number), limit(number))
        for number, address in enumerate(addresses(count))
    ]


def _workload(number: int, address: str, level: Level, limit: str | None) -> Document:
    entry: Document = {
        "name": f"w{number}",
        "match": {"addresses": [address]},
        "level": level.name.lower(),
    }
    if limit is not None:
        entry["limits"] = {"egress": f"{limit}", "ingress": _twice(limit)}
    return entry


def _twice(limit: str) -> str:
    return f"{2 * int(limit[:-1])}{limit[-1]}"


def config(workloads: Sequence[Document], *, total: str = "10G", rx: str = "8G") -> Document:
    """Build a configuration with the default levels."""
    return {
        "node": {"bandwidth": {"tx": total, "rx": rx}},
        "policy": {"enable": True},
        "workloads": list(workloads),
    }
