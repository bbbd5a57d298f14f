"""The egress hook of the interface through which a workload is reached (`netqos.linux.network.topology`).

Ingress is redirected on that interface: the workload's veth if the node routes to it, or every port if it is on a
bridge.

The redirect cannot be on the bridge device itself. A packet that br_netfilter DNATs to another pod on the same
bridge passes that device before its connection is confirmed, and mirred drops the conntrack entry (nf_reset_ct in
net/sched/act_mirred.c). The reply would keep the pod's own address and be rejected.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Hook:
    """The state of a device's tc egress hook, without the managed redirect.

    `has_block` means that the filters come from a shared block. `has_ingress` means that an `ingress` qdisc exists,
    which excludes clsact. `preferences` lists the foreign egress filters. `edits` pairs the preference of each
    filter that sets the packet priority with that priority, or None if it is computed. `is_managed` means that a filter
    of either backend records that netqos created the clsact qdisc. `ingress_preferences` lists the foreign filters of
    the ingress hook.
    """

    has_clsact: bool = False
    is_managed: bool = False
    has_ingress: bool = False
    has_block: bool = False
    preferences: tuple[int, ...] = ()
    ingress_preferences: tuple[int, ...] = ()
    edits: tuple[tuple[int, int | None], ...] = ()
