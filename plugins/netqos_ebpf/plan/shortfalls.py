"""List where this backend would enforce less than tc, so that `auto` does not choose it there only for its speed.

Pods are left out: they come and go, and must not choose their node's backend.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace

from netqos.model.desired import DesiredState
from netqos.model.levels import Direction
from netqos_ebpf.kernel.values import DOMAINS, Mode
from netqos_ebpf.plan.levels import by_domain
from netqos_ebpf.plan.objects import Layout, Network, Observed
from netqos_ebpf.plan.options import Options
from netqos_ebpf.plan.queues import QueuePlanner


@dataclass(frozen=True, slots=True, kw_only=True)
class Host:
    """What the kernel offers. The sets hold the ifindexes of uplinks.

    `shared_ingress` have a foreign program on that hook, and `ingress_qdisc` have no room for clsact.
    """

    network: Network
    has_fq: bool = True
    has_bpffs: bool = True
    has_tcx: bool = True
    has_cgroup_v2: bool = True
    shared_ingress: frozenset[int] = frozenset()
    ingress_qdisc: frozenset[int] = frozenset()


def find(desired: DesiredState, host: Host, options: Options, *, has_cni: bool) -> list[str]:
    """Describe each shortfall once. A node that `has_cni` runs Kubernetes."""
    shortfalls = (
        *_of_queues(desired, host, options),
        *_of_totals(desired),
        *_of_hooks(desired, host, options),
        *_of_coverage(desired, host, has_cni=has_cni),
    )
    return list(dict.fromkeys(shortfalls))


def _of_queues(desired: DesiredState, host: Host, options: Options) -> Iterator[str]:
    if Mode.POLICE in {options.egress, options.ingress}:
        yield "backendOptions.ebpf selects police mode"
    # tc, which runs while the total is unknown, gives its root qdiscs up in a switch.
    roots = {ifindex: queues for ifindex, queues in host.network.queues.items() if queues.root.owner != "tc"}
    planner = QueuePlanner(
        layout=Layout(),
        observed=Observed(network=replace(host.network, queues=roots)),
        has_fq=host.has_fq,
        takeover=options.takeover,
    )
    devices = [ifindex for uplink in desired.uplinks for ifindex in planner.devices_for(uplink.index)]
    devices += [tunnel.index for tunnel in desired.tunnels]
    for ifindex in devices:
        if obstacle := planner.obstacle(ifindex):
            yield obstacle.reason


def _of_totals(desired: DesiredState) -> Iterator[str]:
    for direction in Direction:
        if len(by_domain(desired.uplinks, direction)) > DOMAINS:
            yield f"more than {DOMAINS} uplinks have a total of their own"
    for uplink in desired.uplinks:
        own_bps = uplink.total_bps.tx
        pool_bps = uplink.pool_bps.tx
        if own_bps is not None and pool_bps is not None and own_bps < pool_bps:
            yield f"{uplink.name} can fill up before the total that it shares"


def _of_hooks(desired: DesiredState, host: Host, options: Options) -> Iterator[str]:
    for uplink in desired.uplinks:
        if uplink.index in host.shared_ingress and (options.pod_namespaces is None or not host.has_tcx):
            yield f"a foreign program on the ingress of {uplink.name} may take packets past its programs"
        if not host.has_tcx and (uplink.egress_program or uplink.index in host.ingress_qdisc):
            yield f"without tcx, it cannot run first on the egress of {uplink.name}"


def _of_coverage(desired: DesiredState, host: Host, *, has_cni: bool) -> Iterator[str]:
    # Such a limit takes the place of clsact, and any pod can ask for one.
    if has_cni and not host.has_tcx:
        yield "without tcx, it cannot shape the ingress of a pod whose egress the CNI limits"
    if not host.has_bpffs:
        yield "it has no writable BPF file system"
    if not host.has_cgroup_v2:
        yield "it needs cgroup v2 to classify the host's workloads"
    if desired.limits_within_node:
        yield "limits.withinNode would not cover traffic with the host"
    if any(device.kind == "netkit" for device in host.network.devices.values()):
        yield "the node has netkit devices, whose programs run before its own"
