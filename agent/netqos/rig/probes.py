"""List the packet paths of a rig's pods, and measure latency with echo and connect probes.

Each probe runs in its own child process. The echo probe sends 64-byte ICMP requests, as ping does. The peer's kernel
replies and the local kernel timestamps the reply, which excludes process wake-up time; on a loaded machine that would
dominate the result.
"""

from __future__ import annotations

import contextlib
import math
import os
import select
import socket
import struct
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from netqos.rig import networks
from netqos.rig.analysis import percentile
from netqos.rig.namespaces import NamespaceHandle
from netqos.rig.networks import NODE, OUTSIDE, REMOTE_POD, first_addresses, node_port, second_addresses
from netqos.rig.node import HostPod, Rig
from netqos.rig.processes import Call

Endpoint = NamespaceHandle | HostPod

_PORT = 7_000

_ECHO_REQUEST = 8
_ECHO_REPLY = 0
_SO_TIMESTAMPNS = 35  # include/uapi/asm-generic/socket.h
_PAYLOAD = 56
_LINGER_S = 1.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Path:
    """One packet path between a pod and a peer.

    The client (`asker`) sends to `target`. The server (`answerer`) binds `listens_at` if DNAT changes the
    destination. An empty `source` lets the kernel choose the client's address. `overhead` is the encapsulation added
    to each frame on the uplink, in bytes. `uplink` is empty for a path that stays on the node.
    """

    name: str
    asker: Endpoint
    answerer: Endpoint
    target: str
    source: str = ""
    listens_at: str = ""
    port: int = _PORT
    uplink: str = ""
    overhead: int = 0
    asked_by_pod: bool = True

    @property
    def family(self) -> int:
        """The IP version: 4 or 6."""
        return 6 if ":" in self.target else 4

    def back(self) -> Path:
        """Return the reverse path, from the peer to the pod's own address."""
        return replace(
            self, asker=self.answerer, answerer=self.asker, target=self.source, source="", asked_by_pod=False
        )


def entered(place: Endpoint) -> contextlib.AbstractContextManager[None]:
    """Enter a namespace to create a socket. Rejects a `HostPod`, because the socket would be outside its cgroup."""
    if isinstance(place, HostPod):
        raise TypeError("a hostNetwork pod must create its sockets in its own process")
    return place.entered()


def outward(rig: Rig, name: str) -> tuple[Path, ...]:
    """Return every path from a pod out of the node, covering each of its addresses."""
    return tuple(_outward(rig, name))


def between(rig: Rig, pod_name: str, other: str) -> tuple[Path, ...]:
    """Return the paths between two pods on the node."""
    asker = rig.pod(pod_name)
    answerer = rig.pod(other)
    paths = [
        Path(name=f"to pod {address}", asker=asker, answerer=answerer, target=address)
        for address in rig.addresses(other)
    ]
    if rig.network.services:
        paths += [
            Path(
                name=f"to service {networks.SERVICES.host(rig.number(other), family)}",
                asker=asker,
                answerer=answerer,
                target=networks.SERVICES.host(rig.number(other), family),
                listens_at=networks.PODS.host(rig.number(other), family),
            )
            for family in rig.network.families
        ]
    return tuple(paths)


def _outward(rig: Rig, name: str) -> Iterator[Path]:
    place = rig.place(name)
    if isinstance(place, HostPod):
        for family in rig.network.families:
            yield _to_wire(rig, place, "", family)
        return
    number = rig.number(name)
    for source in first_addresses(rig.network, number):
        yield _to_wire(rig, place, source, 6 if ":" in source else 4)
    for source in second_addresses(rig.network, number):
        target = networks.SECOND_WIRE.host(OUTSIDE, 6 if ":" in source else 4)
        yield Path(
            name=f"from {source} by the second interface",
            asker=place,
            answerer=rig.wire,
            source=source,
            target=target,
            uplink=rig.uplinks[-1],
        )
    if rig.remote is not None:
        yield from _over_tunnel(rig, place, rig.remote, number)
    if rig.network.services:
        yield from _through_services(rig, place, number)


def _to_wire(rig: Rig, place: Endpoint, source: str, family: int) -> Path:
    target = networks.WIRE.host(OUTSIDE, family)
    return Path(
        name=f"from {source or 'the node'} to the wire",
        asker=place,
        answerer=rig.wire,
        source=source,
        target=target,
        uplink=rig.uplink,
    )


def _over_tunnel(rig: Rig, place: Endpoint, remote: NamespaceHandle, number: int) -> Iterator[Path]:
    for family in rig.network.families:
        target = networks.REMOTE_PODS.host(REMOTE_POD, family)
        yield Path(
            name=f"to {target} on the second node",
            asker=place,
            answerer=remote,
            source=networks.PODS.host(number, family),
            target=target,
            uplink=rig.uplink,
            overhead=networks.overlay_bytes(rig.network.families[0]),
        )


def _through_services(rig: Rig, place: Endpoint, number: int) -> Iterator[Path]:
    for family in rig.network.families:
        yield Path(
            name=f"to service {networks.SERVICES.host(OUTSIDE, family)}",
            asker=place,
            answerer=rig.wire,
            target=networks.SERVICES.host(OUTSIDE, family),
            listens_at=networks.WIRE.host(OUTSIDE, family),
            uplink=rig.uplink,
        )
        yield Path(
            name=f"from the wire to port {node_port(number)} of the node (IPv{family})",
            asker=rig.wire,
            answerer=place,
            target=networks.WIRE.host(NODE, family),
            listens_at=networks.PODS.host(number, family),
            port=node_port(number),
            uplink=rig.uplink,
            asked_by_pod=False,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Delays:
    """Round-trip times in seconds, with each request's send time on the `time.monotonic` clock.

    `lost_at_s` holds the send times of requests that got no reply.
    """

    seconds: tuple[float, ...]
    sent_at_s: tuple[float, ...]
    lost_at_s: tuple[float, ...] = ()

    @property
    def lost(self) -> int:
        """The number of requests that got no reply."""
        return len(self.lost_at_s)

    def between(self, start_s: float, end_s: float) -> Delays:
        """Return the requests sent from `start_s` up to, but excluding, `end_s`."""
        answered = zip(self.seconds, self.sent_at_s, strict=True)
        selected = [(delay, at) for delay, at in answered if start_s <= at < end_s]
        return Delays(
            seconds=tuple(delay for delay, _ in selected),
            sent_at_s=tuple(at for _, at in selected),
            lost_at_s=tuple(at for at in self.lost_at_s if start_s <= at < end_s),
        )

    def percentile_s(self, percent: float) -> float:
        """Return the nearest-rank percentile, counting lost requests as infinitely slow."""
        return percentile([*self.seconds, *[math.inf] * self.lost], percent)


def start_echo(
    namespace: NamespaceHandle, address: str, *, count: int, interval_s: float = 0.01
) -> Call[Delays]:
    """Start sending `count` IPv4 echo requests, one per interval. The last reply is awaited for up to 1 s."""
    return namespace.fork(_echo, address, count, interval_s)


def start_connects(
    namespace: NamespaceHandle,
    address: str,
    port: int,
    *,
    count: int,
    interval_s: float = 0.02,
    timeout_s: float = 5,
) -> Call[Delays]:
    """Start opening and closing `count` TCP connections in sequence. Failures count as lost."""
    return namespace.fork(_connects, (address, port), count, interval_s, timeout_s)


def listen(namespace: NamespaceHandle, port: int) -> Call[None]:
    """Accept and close connections until the namespace is removed. The port is listening on return."""
    with namespace.entered():
        server = socket.create_server((namespace.address, port), backlog=128)
    call = namespace.fork(_serve, server)
    server.close()
    return call


def _echo(address: str, count: int, interval_s: float) -> Delays:
    with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP) as raw:
        raw.setsockopt(socket.SOL_SOCKET, _SO_TIMESTAMPNS, 1)
        raw.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
        raw.connect((address, 0))
        sent, received = _exchange(raw, count, interval_s)
    offset_s = time.time() - time.monotonic()
    return Delays(
        seconds=tuple(received[number] - sent[number] for number in sent if number in received),
        sent_at_s=tuple(sent[number] - offset_s for number in sent if number in received),
        lost_at_s=tuple(sent[number] - offset_s for number in sent if number not in received),
    )


def _exchange(raw: socket.socket, count: int, interval_s: float) -> tuple[dict[int, float], dict[int, float]]:
    identity = os.getpid() & 0xFFFF
    sent: dict[int, float] = {}
    received: dict[int, float] = {}
    deadline_s = time.monotonic()
    while len(sent) < count:
        _receive(raw, identity, received, until_s=deadline_s)
        number = len(sent)
        sent[number] = time.time()
        raw.send(_request(identity, number))
        deadline_s += interval_s
    end_s = time.monotonic() + _LINGER_S
    while len(received) < count and time.monotonic() < end_s:
        _receive(raw, identity, received, until_s=min(end_s, time.monotonic() + 0.05))
    return sent, received


def _receive(raw: socket.socket, identity: int, received: dict[int, float], *, until_s: float) -> None:
    """Collect replies until `until_s`. The kernel's timestamps use the `time.time` clock."""
    while select.select([raw], [], [], max(0.0, until_s - time.monotonic()))[0]:
        data, ancillary, _, _ = raw.recvmsg(256, 64)
        kind, _, _, reply_id, _, number = struct.unpack_from("!BBHHHI", data, (data[0] & 15) * 4)
        if kind == _ECHO_REPLY and reply_id == identity and ancillary:
            seconds, nanoseconds = struct.unpack("qq", ancillary[0][2])
            received.setdefault(number, seconds + nanoseconds * 1e-9)


def _request(identity: int, number: int) -> bytes:
    head = struct.pack("!BBHHH", _ECHO_REQUEST, 0, 0, identity, number & 0xFFFF)
    body = struct.pack("!I", number) + bytes(_PAYLOAD - 4)
    total = sum(struct.unpack(f"!{(len(head) + len(body)) // 2}H", head + body))
    total = (total >> 16) + (total & 0xFFFF)
    checksum = ~(total + (total >> 16)) & 0xFFFF
    return struct.pack("!BBHHH", _ECHO_REQUEST, 0, checksum, identity, number & 0xFFFF) + body


def _connects(endpoint: tuple[str, int], count: int, interval_s: float, timeout_s: float) -> Delays:
    seconds: list[float] = []
    reached: list[float] = []
    lost: list[float] = []
    for _ in range(count):
        start_s = time.monotonic()
        try:
            socket.create_connection(endpoint, timeout=timeout_s).close()
        except OSError:
            lost.append(start_s)
        else:
            seconds.append(time.monotonic() - start_s)
            reached.append(start_s)
        time.sleep(interval_s)
    return Delays(seconds=tuple(seconds), sent_at_s=tuple(reached), lost_at_s=tuple(lost))


def _serve(server: socket.socket) -> None:
    while True:
        connection, _ = server.accept()
        connection.close()


def merged(parts: Sequence[Delays]) -> Delays:
    """Concatenate the results of several probes."""
    return Delays(
        seconds=tuple(delay for part in parts for delay in part.seconds),
        sent_at_s=tuple(at for part in parts for at in part.sent_at_s),
        lost_at_s=tuple(at for part in parts for at in part.lost_at_s),
    )
