"""Lay out the ingress from NICs that are no uplinks. It counts towards no total, but the pods' limits hold.

HTB charges a packet to every parent of its leaf. So a limited pod gets a second leaf on the IFB, beside the total.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from netqos.backend.other_links import OtherLinks
from netqos.model.levels import Direction
from netqos_tc.classifier.arrivals import Arrivals
from netqos_tc.classifier.table import owner_of
from netqos_tc.htb import params
from netqos_tc.htb.leaves import Member, TreeParameters, class_spec, leaf_factory
from netqos_tc.htb.placement import Placement
from netqos_tc.model import handles
from netqos_tc.model.keys import OTHER_NIC_MAPS, ClassKey, ElementKey, Key, QueueKey
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.specs import ElementSpec, Spec


@dataclass(frozen=True, slots=True, kw_only=True)
class OtherNics:
    """The input of the table's rules, the leaves with their elements, and the pod's name for each leaf's minor."""

    arrivals: Arrivals = field(default_factory=Arrivals)
    specs: Mapping[Key, Spec] = field(default_factory=dict)
    names: Mapping[int, str] = field(default_factory=dict)


def build(links: OtherLinks, placed: Placement, ifb: TreeParameters, observed: TcObserved) -> OtherNics:
    """Compute the objects. With more limited pods than minors, the NICs count as uplinks, so that no limit is lost."""
    destinations = placed.destinations if links.nics else {}
    limited = {
        owner_of(placed.pods[leaf].uid): leaf
        for leaf in destinations
        if placed.pods[leaf].has_limit(Direction.RX)
    }
    minors = _assign(sorted(limited), observed) if limited else {}
    if not links.nics or len(minors) < len(limited):
        return OtherNics(arrivals=Arrivals(bridges=links.bridges))
    unshared = replace(ifb, total_bps=None, bands=None, long_queue_ms=None)
    nic_mtu = max(observed.devices[nic].mtu for nic in links.nics)
    specs: dict[Key, Spec] = {}
    if limited:
        unlimited = params.local_shape(mtu=ifb.mtu)
        specs[ClassKey(ifb.ifindex, handles.OTHER_NICS)] = class_spec(handles.KINDS.rx.root, unlimited)
    for owner, minor in minors.items():
        pod = placed.pods[limited[owner]]
        own = observed.devices.get(observed.routes.device(next(iter(destinations[limited[owner]]))) or 0)
        factory = leaf_factory(replace(unshared, uplink_mtu=min(nic_mtu, (own or ifb).mtu)), {}, ())
        leaf, specs[QueueKey(ifb.ifindex, minor)] = factory.member(Member.of(pod, Direction.RX))
        specs[ClassKey(ifb.ifindex, minor)] = replace(leaf, parent=factory.kind.class_id(handles.OTHER_NICS))
        for address in destinations[limited[owner]]:
            key = ElementKey(OTHER_NIC_MAPS[6 if ":" in address else 4], address)
            specs[key] = ElementSpec(minor=minor, owner=owner)
    return OtherNics(
        arrivals=Arrivals(nics=links.nics, bridges=links.bridges, kept=_limiting_classes(placed)),
        specs=specs,
        names={minor: placed.pods[limited[owner]].name for owner, minor in minors.items()},
    )


def _assign(owners: list[str], observed: TcObserved) -> dict[str, int]:
    """Keep each owner's minor, and give the others one that the kernel does not use, while there is any."""
    users = {
        spec.minor: spec.owner
        for spec in observed.elements.values()
        if spec.minor in handles.OTHER_NIC_LEAVES
    }
    existing = {owner: minor for minor, owner in users.items()}
    free = (
        minor
        for minor in handles.OTHER_NIC_LEAVES
        if minor not in users and ClassKey(handles.IFB_INDEX, minor) not in observed.specs
    )
    return {owner: minor for owner in owners if (minor := existing.get(owner) or next(free, 0))}


def _limiting_classes(placed: Placement) -> tuple[int, ...]:
    """Return the classes in which a pod's chain enforces a maximum or a packet rate."""
    rules = (rule for pod in placed.ruled for rule in pod.classes.rx.rule_classes)
    drop = [handles.DROP] if any(pod.packet_rates.rx for pod in placed.pods.values()) else []
    return (*drop, *sorted(rule.minor for rule in rules if rule.maximum_bps is not None))
