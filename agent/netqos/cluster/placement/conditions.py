"""The conditions of a NetworkDomain that say how far its capacity holds in this cluster."""

from __future__ import annotations

from netqos.cluster.model.documents import Json
from netqos.cluster.model.kinds import Domain
from netqos.cluster.model.placement import Mode, Placement
from netqos.cluster.placement.room import capacity_of
from netqos.cluster.quota.ledger_resync import condition
from netqos.cluster.state.options import Options

ENFORCED, NEEDS_EXPANDER = TYPES = ("CapacityEnforced", "NeedsExpander")

_EXPANDER_OFF = (
    "the domain needs the expander: without it, the cluster autoscaler keeps adding empty nodes once the "
    "capacity is full; set controller.expander.enabled and the autoscaler's --expander=grpc"
)


def capacity_conditions(domain: Domain, placement: Placement, options: Options) -> list[Json]:
    """Return one condition of each of `TYPES`, or none for a domain without a capacity."""
    if not capacity_of(domain):
        return []
    if placement.mode is Mode.OFF:
        enforced = ("PlacementOff", f"claims are counted but may exceed the capacity: {placement}")
    elif not options.is_enforcing:
        enforced = ("WarnMode", "claims are counted but may exceed the capacity, because of --mode warn")
    else:
        enforced = ("Enforced", str(placement))
    if placement.mode is not Mode.AUTOSCALED:
        expander = ("NotAutoscaled", "")
    elif options.expander_listen is not None:
        expander = ("ExpanderOn", "")
    else:
        expander = ("ExpanderOff", _EXPANDER_OFF)
    return [
        condition(domain, ENFORCED, *enforced, is_true=enforced[0] == "Enforced"),
        condition(domain, NEEDS_EXPANDER, *expander, is_true=expander[0] == "ExpanderOff"),
    ]
