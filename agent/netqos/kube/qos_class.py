"""Compute a pod's Kubernetes QoS class from its spec, as the API server does.

Follows ComputePodQOS in pkg/apis/core/v1/helper/qos/qos.go (1.36). Only cpu and memory count, and zero equals absent.
Init containers (and so sidecars) count, ephemeral ones do not, and pod-level resources replace those of the containers.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from fractions import Fraction

from netqos.model.inputs import KubernetesQos

_COUNTED = ("cpu", "memory")
_QUANTITY = re.compile(
    r"([+-]?)([0-9]{1,64}(?:\.[0-9]{0,64})?|\.[0-9]{1,64})([a-zA-Z]{1,2}|[eE][+-]?[0-9]{1,3})?"
)
_SUFFIXES = {
    "": Fraction(1),
    **{suffix: Fraction(1000) ** power for power, suffix in enumerate(("n", "u", "m"), start=-3)},
    **{suffix: Fraction(1000) ** power for power, suffix in enumerate("kMGTPE", start=1)},
    **{f"{suffix}i": Fraction(1024) ** power for power, suffix in enumerate("KMGTPE", start=1)},
}

Amounts = dict[str, Fraction]


def qos_of_name(name: object) -> KubernetesQos | None:
    """Return the QoS class with this name, or None."""
    return next((qos for qos in KubernetesQos if qos.value == name), None)


def qos_of_spec(spec: Mapping[str, object]) -> KubernetesQos:
    """Compute the QoS class of a pod spec. Malformed values count as absent."""
    pod_resources = spec.get("resources")
    holders = [spec] if isinstance(pod_resources, Mapping) else list(_containers(spec))
    requests: Amounts = {}
    limits: Amounts = {}
    is_guaranteed = True
    for holder in holders:
        _add(requests, _amounts(holder, "requests"))
        own = _amounts(holder, "limits")
        _add(limits, own)
        is_guaranteed = is_guaranteed and len(own) == len(_COUNTED)
    if not requests and not limits:
        return KubernetesQos.BEST_EFFORT
    if is_guaranteed and requests == limits:
        return KubernetesQos.GUARANTEED
    return KubernetesQos.BURSTABLE


def _containers(spec: Mapping[str, object]) -> Iterator[Mapping[str, object]]:
    for key in ("containers", "initContainers"):
        listed = spec.get(key)
        if isinstance(listed, list):
            yield from (container for container in listed if isinstance(container, Mapping))


def _amounts(holder: Mapping[str, object], kind: str) -> Amounts:
    resources = holder.get("resources")
    values = resources.get(kind) if isinstance(resources, Mapping) else None
    if not isinstance(values, Mapping):
        return {}
    read = {name: parse_quantity(values[name]) for name in _COUNTED if name in values}
    return {name: amount for name, amount in read.items() if amount > 0}


def _add(sums: Amounts, more: Amounts) -> None:
    for name, amount in more.items():
        sums[name] = sums.get(name, Fraction(0)) + amount


def parse_quantity(value: object) -> Fraction:
    """Parse a Kubernetes quantity; return 0 if it is invalid or negative."""
    if isinstance(value, int) and not isinstance(value, bool):
        return Fraction(value)
    match = _QUANTITY.fullmatch(value) if isinstance(value, str) else None
    if match is None or match[1] == "-":
        return Fraction(0)
    suffix = match[3] or ""
    scale = _SUFFIXES.get(suffix)
    if scale is None:
        scale = Fraction(10) ** int(suffix[1:]) if suffix[1:].lstrip("+-").isdigit() else Fraction(0)
    return Fraction(match[2].rstrip(".")) * scale
