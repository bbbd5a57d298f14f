"""Decode the autoscaler's BestOptions request, in both of its wire formats, and encode the response. No I/O.

Autoscaler 1.34.2 replaced the embedded Pod and Node messages by bytes under new field numbers. An embedded message and
bytes look the same on the wire, so one schema that declares both as bytes reads every version. The schema lists only
the fields that the expander needs, and is built at import, so the wheel needs neither protoc nor generated code.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import chain
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import DecodeError

from netqos.cluster.expander import pod_sets
from netqos.cluster.model.claims import claim_of
from netqos.errors import Rejected
from netqos.model.levels import PerDirection
from netqos.settings.values import Settings

SERVICE = "grpcplugin.Expander"
METHOD = "BestOptions"

# Each field is (type, name, number), as in a .proto file. A map is a repeated entry on the wire.
_SCHEMA = {
    "Request": (
        ("repeated Option", "options", 1),
        ("repeated Template", "old_templates", 2),
        ("repeated Template", "templates", 3),
    ),
    "Response": (("repeated Option", "options", 1),),
    "Option": (
        ("string", "group", 1),
        ("int32", "count", 2),
        ("repeated bytes", "old_pods", 4),
        ("repeated bytes", "pods", 5),
    ),
    "Template": (("string", "group", 1), ("bytes", "node", 2)),
    "Object": (("Metadata", "metadata", 1),),
    "Metadata": (
        ("string", "name", 1),
        ("string", "namespace", 3),
        ("string", "uid", 5),
        ("string", "resource_version", 6),
        ("repeated Entry", "labels", 11),
        ("repeated Entry", "annotations", 12),
    ),
    "Entry": (("string", "key", 1), ("string", "value", 2)),
}


def _message_classes() -> dict[str, Any]:
    field = descriptor_pb2.FieldDescriptorProto
    scalars = {"string": field.TYPE_STRING, "bytes": field.TYPE_BYTES, "int32": field.TYPE_INT32}
    file = descriptor_pb2.FileDescriptorProto(name="expander.proto", package="netqos", syntax="proto3")
    for message, fields in _SCHEMA.items():
        added = file.message_type.add(name=message)
        for declared, name, number in fields:
            kind = declared.removeprefix("repeated ")
            added.field.add(
                name=name,
                number=number,
                label=field.LABEL_OPTIONAL if kind == declared else field.LABEL_REPEATED,
                type=scalars.get(kind, field.TYPE_MESSAGE),
                type_name=None if kind in scalars else f".netqos.{kind}",
            )
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return {
        name: message_factory.GetMessageClass(pool.FindMessageTypeByName(f"netqos.{name}"))
        for name in _SCHEMA
    }


_MESSAGES = _message_classes()
_FIELD_HEADER = re.compile(rb"[\x0a\x12\x1a]([\x80-\xff]{0,4}[\x00-\x7f])")
"""The tag of an option or a template, and its length as a varint."""

_COPIED_POD = ("podtype", "fakepod")
"""Marks the copies of --enable-proactive-scaleup. Pods invented from a template have no resourceVersion instead."""

MAX_GROUPS = 5000
"""The most options, and the most templates, in a request. A cluster has fewer node groups than nodes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Option:
    """A node group that the autoscaler could grow by `count` nodes.

    `labels` are those of the group's template Node, None if the request has none. `claims_bps` counts the pods
    that would fit there by their claim. `pods` has the digests of the real ones, and `invented_pods` counts those
    that only the autoscaler knows.
    """

    group: str
    count: int
    labels: Mapping[str, str] | None
    claims_bps: Mapping[PerDirection[int], int]
    pods: frozenset[bytes]
    invented_pods: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class _Pod:
    digest: bytes
    is_invented: bool
    claim_bps: PerDirection[int]


def decode_request(body: bytes, settings: Settings) -> list[Option]:
    """Decode a request, or raise `Rejected`."""
    pods = _Pods(settings)
    options: list[Option] = []
    templates: dict[str, bytes] = {}
    template_count = 0
    try:
        for part in _parts(body):
            template_count += len(part.old_templates) + len(part.templates)
            if max(len(options) + len(part.options), template_count) > MAX_GROUPS:
                raise Rejected(f"the request has more than {MAX_GROUPS} options or templates")
            options += (pods.option(option_message) for option_message in part.options)
            templates |= {
                template.group: template.node for template in (*part.old_templates, *part.templates)
            }
        labels = {group: _texts(_metadata(node).labels) for group, node in templates.items()}
    except DecodeError as problem:
        raise Rejected(f"the request is not a {SERVICE} BestOptionsRequest: {problem}") from None
    return [replace(option, labels=labels.get(option.group)) for option in options]


def encode_response(options: Iterable[Option]) -> bytes:
    """Encode the chosen options. The autoscaler reads only their group ids."""
    response = _MESSAGES["Response"](
        options=[{"group": option.group, "count": option.count} for option in options]
    )
    return bytes(response.SerializeToString())


def _parts(body: bytes) -> Iterator[Any]:
    """Yield a request for each leading option or template, then one with all other fields.

    A message is the concatenation of its fields. Parsed at once, a request of 100 MB would be copied whole, while the
    interpreter's lock keeps the webhooks waiting.
    """
    rest = memoryview(body)
    while (header := _FIELD_HEADER.match(rest)) is not None:
        end = header.end() + sum((byte & 0x7F) << 7 * index for index, byte in enumerate(header[1]))
        yield _MESSAGES["Request"].FromString(rest[:end])
        rest = rest[end:]
    yield _MESSAGES["Request"].FromString(rest)


class _Pods:
    """The pods of one request. Each is decoded once, however many options list it."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._pods: dict[bytes, _Pod] = {}

    def option(self, message: Any) -> Option:
        """Convert an option, without its labels."""
        pods = [
            self._pods.get(encoded_pod) or self._decode(encoded_pod)
            for encoded_pod in chain(message.old_pods, message.pods)
        ]
        return Option(
            group=message.group,
            count=max(message.count, 0),
            labels=None,
            claims_bps=Counter(pod.claim_bps for pod in pods),
            pods=frozenset(pod.digest for pod in pods if not pod.is_invented),
            invented_pods=sum(pod.is_invented for pod in pods),
        )

    def _decode(self, encoded: bytes) -> _Pod:
        metadata = _metadata(encoded)
        annotations = _texts(metadata.annotations)
        pod = {"metadata": {"labels": _texts(metadata.labels), "annotations": annotations}}
        claim = claim_of(pod, metadata.namespace or "default", self._settings)
        self._pods[encoded] = _Pod(
            digest=pod_sets.digest(namespace=metadata.namespace, name=metadata.name, uid=metadata.uid),
            is_invented=not metadata.resource_version or _COPIED_POD in annotations.items(),
            claim_bps=claim.limit_bps,
        )
        return self._pods[encoded]


def _metadata(encoded: bytes) -> Any:
    return _MESSAGES["Object"].FromString(encoded).metadata


def _texts(entries: Iterable[Any]) -> dict[str, str]:
    return {entry.key: entry.value for entry in entries}
