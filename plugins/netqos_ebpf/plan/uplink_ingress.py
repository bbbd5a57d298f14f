"""Lay out the ingress that passes no pod device, and so is shaped on the uplinks.

The host's workloads and downloads are found by connection, and ipvlan and macvlan pods by address. An uplink's programs
make each kind of lookup only while something needs it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import cast

from netqos.backend.coverage import downloads_not_shaped
from netqos.backend.identity import subject_of
from netqos.backend.takeover import Obstacle
from netqos.linux.network.link_kinds import SIBLING_KINDS
from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.health import Finding, info, warning
from netqos.model.host_ingress import DOWNLOADS_SUBJECT, DOWNLOADS_UID, downloads_level
from netqos.model.inputs import NO_LIMITS
from netqos.model.levels import Direction
from netqos_ebpf.kernel.values import Downloads, Mode, Program, Slot, Uplink
from netqos_ebpf.plan.locations import Locations
from netqos_ebpf.plan.objects import (
    DOWNLOADS,
    PRESENT,
    HookKey,
    IngressPlace,
    Observed,
    SiblingKey,
    SlotKey,
    UplinkKey,
)
from netqos_ebpf.plan.queues import QueuePlanner
from netqos_ebpf.plan.slots import is_shaped_by_flow


def add_uplink_ingress(desired: DesiredState, locations: Locations, queues: QueuePlanner) -> None:
    """Add the host's downloads and the siblings to a layout that has its uplinks and pods, and turn on the lookups."""
    layout = queues.layout
    observed = queues.observed
    by_flow = [slot for slot, pod in layout.pods.items() if is_shaped_by_flow(pod, desired)]
    layout.ingress_places |= dict.fromkeys(by_flow, IngressPlace.FLOW)
    subjects = [subject_of(layout.pods[slot]) for slot in (*by_flow, *locations.siblings)]
    has_downloads = _add_downloads(desired, queues)
    has_pulls = has_downloads and desired.has_only_pulls
    if has_downloads and not has_pulls:
        subjects.append(DOWNLOADS_SUBJECT)
    _add_siblings(desired, locations, queues)
    has_flows = bool(subjects)
    has_siblings = bool(locations.siblings)
    if not desired.complete:  # what a missing source may still ask for stays shaped
        if DOWNLOADS in observed.specs and not has_downloads:
            has_pulls = any(isinstance(spec, Uplink) and spec.has_pulls for spec in observed.specs.values())
            has_flows |= not has_pulls
        has_flows |= any(slot.by_flow for slot in observed.slots.values())
        has_siblings |= any(isinstance(key, SiblingKey) for key in observed.specs)
    concerns = [*subjects, DOWNLOADS_SUBJECT] if has_pulls else subjects
    for key in map(UplinkKey, layout.uplinks):
        uplink = cast("Uplink", layout.specs[key])
        layout.add(
            key,
            replace(uplink, has_flows=has_flows, has_siblings=has_siblings, has_pulls=has_pulls),
            *concerns,
        )
    if subjects:
        layout.findings += (
            warning(
                "not-enforced-guarantees",
                Direction.RX.value,
                f"guarantees are not enforced against the host and the ipvlan and macvlan pods on {name}, because "
                f"{obstacle.reason}",
                hint=obstacle.hint,
            )
            for name, obstacle in _without_fq(desired, queues)
        )


def _add_downloads(desired: DesiredState, queues: QueuePlanner) -> bool:
    """Add the slot of the host's downloads if they are shaped, and return whether they are."""
    if (level := downloads_level(desired)) is None:
        return False
    obstacle = next((obstacle for _name, obstacle in _without_fq(desired, queues)), None)
    if obstacle and desired.has_only_pulls:
        queues.layout.findings += downloads_not_shaped(desired, obstacle.reason, obstacle.hint)
        return False
    downloads = Downloads(level=level, is_overloading=DOWNLOADS_UID in desired.overloading)
    queues.layout.add(DOWNLOADS, downloads, DOWNLOADS_SUBJECT)
    return True


def _add_siblings(desired: DesiredState, locations: Locations, queues: QueuePlanner) -> None:
    layout = queues.layout
    observed = queues.observed
    spoofable: set[int] = set()
    for slot, routes in locations.siblings.items():
        pod = layout.pods[slot]
        layout.ingress_places.setdefault(slot, IngressPlace.ADDRESS)
        # With ipvlan in L3S mode, a masqueraded connection's packets have the pod's address on no hook.
        layout.add(SlotKey(slot), replace(cast("Slot", layout.specs[SlotKey(slot)]), by_flow=True))
        for address, routed in routes.items():
            layout.add(SiblingKey(address), slot, subject_of(pod))
            # The host's own ipvlan or macvlan device carries the packets that get the pod's address through DNAT.
            if routed not in layout.uplinks and observed.network.devices[routed].kind in SIBLING_KINDS:
                layout.add(HookKey(routed, Program.TO_SIBLING), PRESENT, subject_of(pod))
        if observed.seen_siblings.isdisjoint(routes):
            layout.findings.append(_not_seen(pod, routes, observed))
            continue
        spoofable.update(routes.values())
        if desired.limits_within_node and pod.limits_bps != NO_LIMITS:
            layout.findings.append(
                warning(
                    "within-node-not-limited",
                    subject_of(pod),
                    "its limits cover only traffic through an uplink: it has no device of its own on the host",
                    hint="use a pod network with veth pairs, see docs/networks.md",
                )
            )
    layout.findings += [
        info(
            "source-not-verified",
            observed.network.device_name(ifindex),
            "its ipvlan and macvlan pods are identified by address; one that sends from another address escapes its "
            "level and limits",
            hint="drop CAP_NET_RAW and CAP_NET_ADMIN from untrusted containers",
        )
        for ifindex in sorted(spoofable)
    ]


def _not_seen(pod: DesiredPod, routes: Mapping[str, int], observed: Observed) -> Finding:
    """Report a pod that may not use an uplink at all. The routes cannot tell macvlan from SR-IOV, but a packet can."""
    address, routed = next(iter(routes.items()))
    return warning(
        "not-enforced-bypass",
        subject_of(pod),
        f"not enforced so far: this node reaches {address} by {observed.network.device_name(routed)}, so the pod has "
        "no device of its own on the host, and none of its packets has passed an uplink",
        hint="with ipvlan or macvlan, list the parent device in node.uplinks; the pod is then shaped from its first "
        "packet on. SR-IOV and dedicated NICs cannot be shaped",
    )


def _without_fq(desired: DesiredState, queues: QueuePlanner) -> Iterator[tuple[str, Obstacle]]:
    """Yield the uplinks that cannot hold ACKs. In the other modes, that already decides the mode."""
    layout = queues.layout
    if layout.modes[Direction.RX] is not Mode.EDT or desired.directions.rx.levels is None:
        return
    for ifindex, name in layout.uplinks.items():
        if obstacle := queues.obstacle(ifindex):
            yield name, obstacle
