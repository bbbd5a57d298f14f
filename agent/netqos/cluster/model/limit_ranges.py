"""The container defaults of LimitRanges, which turn the pods of a BestEffort template into Burstable ones."""

from __future__ import annotations

from dataclasses import dataclass

from netqos.cluster.model.documents import dig, mapping, quantity, sequence, shared_text, text
from netqos.kube.qos_class import qos_of_spec
from netqos.model.inputs import KubernetesQos

ResourceFields = frozenset[str]
"""Fields under a container's `resources` that decide the QoS class, such as `requests.cpu`."""

NO_FIELDS: ResourceFields = frozenset()

_COUNTED = ("cpu", "memory")


@dataclass(frozen=True, slots=True, kw_only=True)
class LimitRange:
    """A LimitRange, and the fields to which it gives a default other than 0."""

    namespace: str
    defaulted: ResourceFields


def parse_limit_range(document: object) -> LimitRange:
    """Parse a LimitRange. The API server has already derived its defaults from `max` and `min`."""
    defaulted = frozenset(
        f"{field}.{name}"
        for limit in sequence(document, "spec", "limits")
        if text(limit, "type") == "Container"
        for field, key in (("requests", "defaultRequest"), ("limits", "default"))
        for name in _COUNTED
        if quantity(dig(limit, key, name)) > 0
    )
    return LimitRange(namespace=shared_text(document, "metadata", "namespace"), defaulted=defaulted)


def unset_fields(template: object) -> ResourceFields:
    """Return the fields in which a default would end a template's BestEffort class; none for another class."""
    spec = mapping(template, "spec")
    # Pod-level resources replace those of the containers in the QoS class.
    if isinstance(spec.get("resources"), dict) or qos_of_spec(spec) is not KubernetesQos.BEST_EFFORT:
        return NO_FIELDS
    unset = set()
    for container in (*sequence(spec, "containers"), *sequence(spec, "initContainers")):
        for name in _COUNTED - mapping(container, "resources", "limits").keys():
            unset.add(f"limits.{name}")
            # A request that is missing beside a limit is copied from that limit first.
            if name not in mapping(container, "resources", "requests"):
                unset.add(f"requests.{name}")
    return frozenset(unset)
