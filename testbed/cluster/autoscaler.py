"""A stand-in for the cluster autoscaler: a real gRPC client that sends objects as the API server encodes them.

The wire format is written by hand here, independently of the controller's schema.
"""

from __future__ import annotations

import base64
import ssl
import urllib.request
from collections.abc import Iterator, Mapping, Sequence

import grpc

from testbed.cluster.plane import NAMESPACE, Plane

OLD, NEW = (4, 2), (5, 3)
"""The field numbers of an option's pods and of the request's nodes, up to autoscaler 1.34.1 and after it."""

Options = Sequence[tuple[str, int, Sequence[bytes]]]
"""Node group, node count and encoded pods."""


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def field(number: int, value: int | bytes) -> bytes:
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    return varint(number << 3 | 2) + varint(len(value)) + value


def fields(message: bytes) -> Iterator[tuple[int, int | bytes]]:
    at = 0

    def read() -> int:
        nonlocal at
        at += 1
        byte = message[at - 1]
        return byte if byte < 128 else byte & 127 | read() << 7

    while at < len(message):
        tag = read()
        value = read()
        if tag & 7 == 2:
            at += value
            value = message[at - value : at]
        yield tag >> 3, value


def encode_request(options: Options, nodes: Mapping[str, bytes], numbers: tuple[int, int] = NEW) -> bytes:
    def option(group: str, count: int, pods: Sequence[bytes]) -> bytes:
        head = field(1, group.encode()) + field(2, count) + field(3, b"debug text")
        return field(1, head + b"".join(field(numbers[0], pod) for pod in pods))

    entries = (field(numbers[1], field(1, group.encode()) + field(2, node)) for group, node in nodes.items())
    return b"".join([*(option(*option_fields) for option_fields in options), *entries])


def encoded(plane: Plane, path: str) -> bytes:
    """Read an object as protobuf, without the API server's envelope (`k8s\\0` and runtime.Unknown)."""
    headers = {"Accept": "application/vnd.kubernetes.protobuf", "Authorization": f"Bearer {plane.api.token}"}
    tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=plane.api.ca_file))
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls)
    with opener.open(urllib.request.Request(plane.api.url + path, headers=headers), timeout=30) as response:
        return dict(fields(response.read().removeprefix(b"k8s\0")))[2]


def authority(plane: Plane) -> bytes:
    """Return the CA that `--grpc-expander-cert` takes."""
    secret = plane.api.get(f"/api/v1/namespaces/{NAMESPACE}/secrets/netqos-controller-tls")
    return base64.b64decode(secret["data"]["ca.crt"])


def best_options(port: int, ca_pem: bytes, request: bytes, *, wait: bool = True) -> list[str]:
    """Call the expander on a new connection, and return the groups that it keeps."""
    credentials = grpc.ssl_channel_credentials(ca_pem)
    options = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
    with grpc.secure_channel(f"127.0.0.1:{port}", credentials, options) as channel:
        call = channel.unary_unary("/grpcplugin.Expander/BestOptions")
        response = call(request, timeout=60, wait_for_ready=wait)
    return [dict(fields(option))[1].decode() for _, option in fields(response)]
