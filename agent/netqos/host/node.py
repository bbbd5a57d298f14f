"""Convert host observations to model inputs: `NodeFacts` for the node, and `PodFacts` for configured workloads.

A configured workload is treated as a pod. Until its cgroup or unit exists, it is listed with a finding.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import cast

from netqos.host.cgroups.lookup import Cgroup, Cgroups
from netqos.host.network import bypass, cni_limits
from netqos.host.network.coexistence import EMPTY_SCAN, ScanResult
from netqos.host.network.links import LinkReport
from netqos.model import ids
from netqos.model.health import Finding, Severity, error, info, warning
from netqos.model.ids import CgroupPath, workload_uid
from netqos.model.inputs import NodeFacts, PodFacts
from netqos.settings.values import Settings, WorkloadSettings


def node_name(settings: Settings, environ: Mapping[str, str] = os.environ) -> str:
    """Return the configured name, else $NODE_NAME, else the lower-case hostname, which the kubelet also uses."""
    return settings.node_name or environ.get("NODE_NAME", "").strip() or socket.gethostname().lower()


class NodeSurvey:
    """Builds `NodeFacts`, recomputing them only when an input changes."""

    def __init__(self, name: str) -> None:
        """Start with no uplinks."""
        self._inputs: tuple[object, ...] = ()
        self._facts = NodeFacts(name=name)

    def look(self, links: LinkReport, cgroups: Cgroups, seen: ScanResult = EMPTY_SCAN) -> NodeFacts:
        """Return the current facts, as the same object while the inputs are unchanged."""
        critical = cgroups.critical()
        cgroup_findings = cgroups.findings()
        previous = self._inputs
        self._inputs = (links, seen, critical, cgroup_findings)
        if self._inputs == previous:
            return self._facts
        indexes = [uplink.index for uplink in links.uplinks if uplink.present]
        held = cni_limits.detect_cni_limits(seen, indexes, pod_network=links.pod_network)
        self._facts = NodeFacts(
            name=self._facts.name,
            uplinks=tuple(
                replace(uplink, egress_program=bypass.egress_program(seen, uplink.index))
                for uplink in links.uplinks
            ),
            critical_cgroups=critical,
            held=held,
            routing=links.routing,
            pod_network=links.pod_network,
            egress_filter=seen.egress_filter,
            tunnels=tuple(
                replace(tunnel, egress_program=bypass.egress_program(seen, tunnel.index))
                for tunnel in links.tunnels
            ),
            findings=(
                *links.findings,
                *cgroup_findings,
                *cni_limits.findings(seen, held, indexes),
                *(
                    finding
                    for finding in bypass.findings(seen, indexes)
                    if finding.severity is not Severity.INFO
                ),
                *bypass.terway_filters(seen),
            ),
        )
        return self._facts


class WorkloadFacts:
    """Builds `PodFacts` for configured workloads. Those matched by address are cached until an input changes."""

    def __init__(self) -> None:
        """Start with no workloads."""
        self._inputs: tuple[Sequence[WorkloadSettings], frozenset[str]] = ((), frozenset())
        self._by_addresses: tuple[PodFacts | None, ...] = ()

    def look(
        self, workloads: Sequence[WorkloadSettings], cgroups: Cgroups, *, own_addresses: frozenset[str]
    ) -> tuple[PodFacts, ...]:
        """Return the workloads in their configured order. `own_addresses` are the node's addresses."""
        if self._inputs[0] is not workloads or self._inputs[1] != own_addresses:
            self._inputs = workloads, own_addresses
            by_addresses = tuple(
                None if _cgroup_selector(workload) else _by_addresses(workload, own_addresses)
                for workload in workloads
            )
            # Keep equal facts: the reader holds the old objects, and compares new ones field by field at every poll.
            if by_addresses != self._by_addresses:
                self._by_addresses = by_addresses
        if all(self._by_addresses):
            return cast("tuple[PodFacts, ...]", self._by_addresses)
        units = cgroups.units(
            workload.match.unit for workload in workloads if workload.match.unit is not None
        )
        known = zip(self._by_addresses, workloads, strict=True)
        return tuple(cached or _by_cgroup(workload, cgroups, units) for cached, workload in known)


def _cgroup_selector(workload: WorkloadSettings) -> str | None:
    """Return the configured unit or cgroup, or None for a workload that is matched by address."""
    return workload.match.unit or workload.match.cgroup


def _by_addresses(workload: WorkloadSettings, own_addresses: frozenset[str]) -> PodFacts:
    rejected = [
        address for address in workload.match.addresses if ids.canonical_address(address) in own_addresses
    ]
    accepted = tuple(address for address in workload.match.addresses if address not in rejected)
    return _facts(
        workload, addresses=accepted, findings=[_own_address(workload, address) for address in rejected]
    )


def _by_cgroup(workload: WorkloadSettings, cgroups: Cgroups, units: Mapping[str, CgroupPath]) -> PodFacts:
    path = units.get(workload.match.unit) if workload.match.unit is not None else workload.match.cgroup
    cgroup = cgroups.locate(path) if path is not None else None
    is_elsewhere = cgroup is not None and cgroups.is_elsewhere(cgroup.path)
    return _facts(
        workload,
        cgroup=cgroup or (Cgroup(path=workload.match.cgroup, id=None) if workload.match.cgroup else None),
        host_network=not is_elsewhere,
        findings=_cgroup_findings(workload, cgroups, cgroup, is_elsewhere=is_elsewhere),
    )


def _facts(
    workload: WorkloadSettings,
    *,
    addresses: tuple[str, ...] = (),
    cgroup: Cgroup | None = None,
    host_network: bool = False,
    findings: Iterable[Finding],
) -> PodFacts:
    return PodFacts(
        uid=workload_uid(workload.name),
        namespace="",
        name=workload.name,
        addresses=addresses,
        cgroup=cgroup.path if cgroup is not None else None,
        cgroup_id=cgroup.id if cgroup is not None else None,
        inner_cgroups=cgroup.inner if cgroup is not None else (),
        host_network=host_network,
        direct_level=workload.level,
        direct_limits=workload.limits,
        direct_packet_rates=workload.packet_rates,
        direct_bursts=workload.bursts,
        direct_rules=workload.rules,
        findings=tuple(findings),
    )


def _cgroup_findings(
    workload: WorkloadSettings, cgroups: Cgroups, cgroup: Cgroup | None, *, is_elsewhere: bool
) -> Iterator[Finding]:
    subject = f"workload {workload.name}"
    selector = _cgroup_selector(workload)
    if not cgroups.tells_packets():
        yield warning(
            "workload-not-enforced",
            subject,
            f"the workload is matched by {selector}, but this host cannot classify packets by cgroup (no cgroup v2)",
            hint="match it by its addresses",
        )
    elif cgroup is None:
        yield info(
            "workload-pending",
            subject,
            f"{selector} does not exist yet; its traffic is not classified until it runs",
            hint=f"start {selector}, or correct the name; `systemd-cgls` lists the running units",
        )
    elif is_elsewhere:
        yield warning(
            "workload-in-another-namespace",
            subject,
            f"the processes of {cgroup.path} are in another network namespace; their packets lose the cgroup "
            "when they leave it, so they are not classified as this workload",
            hint="match it by its addresses",
        )
    elif cgroups.is_hidden(cgroup.path):
        yield info(
            "workload-not-seen",
            subject,
            f"the processes of {cgroup.path} are not visible from this container, so netqos cannot check whether "
            "they are in another network namespace, where their packets would lose the cgroup",
            hint="match it by its addresses, or run netqosd with hostPID",
        )


def _own_address(workload: WorkloadSettings, address: str) -> Finding:
    return error(
        "address-of-node",
        f"workload {workload.name}",
        f"{address} is an address of this node and would also match the node's own traffic; it is ignored",
        hint="match it by unit or cgroup",
    )
