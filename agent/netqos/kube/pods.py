"""One pod of the API server or the kubelet -> what the engine needs of it. Pure; never raises, whatever the object is.

Only what counts is kept, and of that a bounded amount: a node's pods fit into memory whatever stands in their
annotations. Who keeps which address, and where a pod's cgroup is, is decided in `podset` and by the host.

The Kubernetes QoS class of a pod's spec, as the API server computes it. Pure.

From ComputePodQOS in pkg/apis/core/v1/helper/qos/qos.go (1.36): cpu and memory count, zero is as good as absent, init
containers count (so sidecars do), ephemeral ones do not, and resources of the pod as a whole stand for all of them.

A pod's secondary interfaces, as Multus tells of them. Pure; never raises, whatever the text is.

Their addresses are told as not enforced, and never taken for the pod's: whoever may edit the pod may write that
annotation, and would hold somebody else's traffic to a limit of their own choice.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from fractions import Fraction

from netqos.errors import Rejected
from netqos.koordinator.annotations import (
    BANDWIDTHS,
    FOR_CNI,
    NET_QOS_CLASS,
    NETWORK_QOS,
    QOS_CLASS,
    QOS_CONFIG,
)
from netqos.koordinator.pod_keys import ANNOTATION, LABEL, near_misses
from netqos.model import ids
from netqos.model.health import Finding, info
from netqos.model.ids import PodUid
from netqos.model.inputs import KubernetesQos, PodFacts
from netqos.model.levels import Direction
from netqos.model.texts import LONGEST_TEXT, shown
from netqos.parsing.json import load_json

NETWORK_STATUS = "k8s.v1.cni.cncf.io/network-status"
_NAMED = 3


def findings(status: object, subject: str) -> tuple[Finding, ...]:
    """One finding for a pod with secondary networks; `status` is the value of its `NETWORK_STATUS`, if any."""
    names = _secondary(status) if isinstance(status, str) else []
    if not names:
        return ()
    more = f" and {len(names) - _NAMED} more" if len(names) > _NAMED else ""
    named = ", ".join(map(shown, names[:_NAMED]))
    return (
        info(
            "secondary-network",
            subject,
            f"not enforced: its level and limits on the secondary network {named}{more}",
            hint="where the node routes that network, give the pod's address in it to a workload of the configuration",
        ),
    )


def _secondary(status: str) -> list[str]:
    """The names of all networks but the cluster's own, which is marked as the default."""
    try:
        listed = load_json(status)
    except Rejected:
        return []
    networks = [one for one in listed if isinstance(one, dict)] if isinstance(listed, list) else []
    return [
        one["name"] for one in networks if isinstance(one.get("name"), str) and one.get("default") is not True
    ]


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
    """The class that a status names."""
    return next((one for one in KubernetesQos if one.value == name), None)


def qos_of_spec(spec: Mapping[str, object]) -> KubernetesQos:
    """The class that follows from the spec; what cannot be understood in it counts as absent."""
    whole = spec.get("resources")
    holders = [spec] if isinstance(whole, Mapping) else list(_containers(spec))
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
            yield from (one for one in listed if isinstance(one, Mapping))


def _amounts(holder: Mapping[str, object], kind: str) -> Amounts:
    resources = holder.get("resources")
    said = resources.get(kind) if isinstance(resources, Mapping) else None
    if not isinstance(said, Mapping):
        return {}
    read = {name: _quantity(said.get(name)) for name in _COUNTED}
    return {name: amount for name, amount in read.items() if amount > 0}


def _add(sums: Amounts, more: Amounts) -> None:
    for name, amount in more.items():
        sums[name] = sums.get(name, Fraction(0)) + amount


def _quantity(value: object) -> Fraction:
    """A quantity; 0 for what is none."""
    if isinstance(value, int) and not isinstance(value, bool):
        return Fraction(value)
    found = _QUANTITY.fullmatch(value) if isinstance(value, str) else None
    if found is None or found[1] == "-":
        return Fraction(0)
    suffix = found[3] or ""
    scale = _SUFFIXES.get(suffix)
    if scale is None:
        scale = Fraction(10) ** int(suffix[1:]) if suffix[1:].lstrip("+-").isdigit() else Fraction(0)
    return Fraction(found[2].rstrip(".")) * scale


LABELS = (QOS_CLASS,)
ANNOTATIONS = (
    NET_QOS_CLASS,
    NETWORK_QOS,
    QOS_CONFIG,
    *(BANDWIDTHS.format(domain="koordinator.sh", word=direction.pod_word) for direction in Direction),
    *sorted(FOR_CNI),
)
CRITICAL_CLASSES = ("system-node-critical", "system-cluster-critical")
FINISHED = ("Succeeded", "Failed")

MIRROR = "kubernetes.io/config.mirror"
HASH = "kubernetes.io/config.hash"
_SOURCE = "kubernetes.io/config.source"
_LONGEST_NAME = 253
_MOST_ADDRESSES = 16


@dataclass(frozen=True, slots=True, kw_only=True)
class KubePod:
    """`created` is its time of creation as the API writes it, which sorts as text.

    `cgroup_uid` names its cgroup: of a static pod, which the API server knows by its mirror, the uid that the kubelet
    gave it.
    """

    facts: PodFacts
    created: str
    is_running: bool
    is_ending: bool
    cgroup_uid: PodUid


def parse_pod(document: object) -> tuple[str, KubePod | None] | None:
    """(uid, pod) as a source's parser gives it.

    The pod is None when it is finished: its address may be somebody else's already. None instead of the pair: an
    object without uid or name.
    """
    metadata, spec, status = (_map(document, key) for key in ("metadata", "spec", "status"))
    uid, name = (_text(metadata.get(key), _LONGEST_NAME) for key in ("uid", "name"))
    namespace = _text(metadata.get("namespace"), _LONGEST_NAME)
    if not uid or not name or not namespace:
        return None
    phase = status.get("phase")
    if phase in FINISHED:
        return uid, None
    labels, annotations = _map(metadata, "labels"), _map(metadata, "annotations")
    subject = f"pod {namespace}/{name}"
    missed = near_misses(labels, annotations)
    facts = PodFacts(
        uid=PodUid(uid),
        namespace=sys.intern(namespace),
        name=name,
        addresses=tuple(_addresses(status)),
        host_network=spec.get("hostNetwork") is True,
        labels=_kept(labels, LABELS, [one.key for one in missed if one.kind == LABEL]),
        annotations=_kept(annotations, ANNOTATIONS, [one.key for one in missed if one.kind == ANNOTATION]),
        kubernetes_qos=_qos(spec, status),
        system_critical=is_static(annotations) or spec.get("priorityClassName") in CRITICAL_CLASSES,
        findings=(
            *findings(annotations.get(NETWORK_STATUS), subject),
            *(one.finding(subject) for one in missed),
        ),
    )
    return uid, KubePod(
        facts=facts,
        created=_text(metadata.get("creationTimestamp"), 40),
        is_running=phase == "Running",
        is_ending=metadata.get("deletionTimestamp") is not None,
        cgroup_uid=PodUid(_cgroup_uid(annotations) or uid),
    )


def is_static(annotations: Mapping[str, object]) -> bool:
    """Whether the kubelet has the pod from somewhere else than the API server."""
    source = annotations.get(_SOURCE)
    return MIRROR in annotations or (isinstance(source, str) and source not in {"", "api"})


def _cgroup_uid(annotations: Mapping[str, object]) -> str:
    found = _text(annotations.get(HASH), _LONGEST_NAME) if MIRROR in annotations else ""
    return found if found.replace("-", "").isalnum() else ""


def _qos(spec: Mapping[str, object], status: Mapping[str, object]) -> KubernetesQos | None:
    told = qos_of_name(status.get("qosClass"))
    return told if told is not None else qos_of_spec(spec)


def _addresses(status: Mapping[str, object]) -> Iterator[str]:
    """The pod's addresses in the order given, each once and in its shortest form."""
    listed = status.get("podIPs")
    said = [_map({"one": one}, "one").get("ip") for one in listed] if isinstance(listed, list) else []
    found: dict[str, None] = {}
    for value in (*said[:_MOST_ADDRESSES], status.get("podIP")):
        text = _text(value, 64)
        if text:
            found.setdefault(ids.plain(text))
    yield from found


def _kept(texts: Mapping[str, object], wanted: tuple[str, ...], missed: list[str]) -> Mapping[str, str]:
    """Keep the `wanted` entries, and the `missed` keys without values so that a saved pod gives the same findings."""
    found = {key: texts[key] for key in wanted if key in texts}
    kept = {key: _text(value, LONGEST_TEXT + 1) for key, value in found.items() if isinstance(value, str)}
    return (kept | dict.fromkeys(missed, "")) or _NOTHING


_NOTHING: Mapping[str, str] = {}


def _map(document: object, key: str) -> Mapping[str, object]:
    value = document.get(key) if isinstance(document, Mapping) else None
    return value if isinstance(value, Mapping) else {}


def _text(value: object, longest: int) -> str:
    """A text that can be written as UTF-8; empty for anything else."""
    if not isinstance(value, str):
        return ""
    text = value[:longest]
    return text if text.isascii() else text.encode("utf-8", "replace").decode()
