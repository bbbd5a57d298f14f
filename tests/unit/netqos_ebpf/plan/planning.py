"""Plan for a sample node with the ebpf backend."""

from __future__ import annotations

import ipaddress
from dataclasses import replace

from netqos.linux.network.topology import Device, Route, Routes
from netqos.linux.traffic_control.root_qdisc import Root
from netqos.model.rules import IpMatch, Rule
from netqos.testing import states
from netqos.testing.states import M
from netqos_ebpf.plan import options
from netqos_ebpf.plan.desired import make_layout
from netqos_ebpf.plan.diff import after_operations, make_operations
from netqos_ebpf.plan.objects import (
    Network,
    Observed,
    Queues,
)

UPLINK = 2
VETHS = {n: Device(name=f"pod{n}", kind="veth", peer_namespace=n) for n in (10, 11, 12)}
RULE = Rule(matches=(IpMatch(networks=("10.0.0.0/8",)),), maximum_bps=M)


def routes(table):
    networks = {ipaddress.ip_network(text): device for text, device in table.items()}
    return Routes.of(Route(n.version, n.prefixlen, int(n.network_address), 0, d) for n, d in networks.items())


ROUTED = Network(
    devices={UPLINK: Device(name="up0"), **VETHS},
    routes=routes({f"10.88.0.{n}": n for n in VETHS} | {f"fd00:88::{n}": n for n in VETHS}),
)
NODE = states.node()


def layout(desired=NODE, network=ROUTED, *, has_fq=True, observed=None, **given):
    return make_layout(desired, observed or Observed(network=network), options.parse(given), has_fq=has_fq)


def step(desired, observed):
    """Plan once, and return the operations, the deferred ones and the resulting state."""
    now, later = make_operations(desired, layout(desired, observed=observed), observed)
    after = after_operations(observed, now)
    return now, later, replace(after, expected=after.specs)


def codes(made):
    return sorted((finding.code, finding.subject) for finding in made.findings)


def with_root(kind, handle, flow_limit=None):
    return replace(
        ROUTED, queues={UPLINK: Queues(root=Root(kind=kind, handle=handle), flow_limit=flow_limit)}
    )


def crowd(count):
    return [states.pod(f"a/p{n}", addresses=(f"10.88.{1 + n // 250}.{n % 250}",)) for n in range(count)]
