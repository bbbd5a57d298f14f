"""Generate bulk TCP flows and UDP floods between a rig's namespaces.

TCP uses iperf3, with one server per flow so that flows start and stop independently. UDP uses a sender in this module
for two reasons: iperf3's control connection shares the flooded class and gets dropped, and its one system call per
packet makes a two-core machine the bottleneck instead of the shaper.
"""

from __future__ import annotations

import contextlib
import itertools
import socket
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol, Self

from netqos.model.levels import Direction
from netqos.rig.meter import TCP, Framing, Source
from netqos.rig.namespaces import NamespaceHandle
from netqos.rig.node import Rig
from netqos.rig.probes import Endpoint, entered
from netqos.rig.processes import Call, CommandFailed

UDP_PAYLOAD = 1400
_UDP_SEGMENT = 103  # include/uapi/linux/udp.h, since 4.18
_UDP_HEADERS = 14 + 20 + 8
_MAX_LAG_S = 0.002
_REQUEST_GAP_S = 0.5
_LISTENING = "0A"
_FIRST_PORT = 5201
_MAX_DURATION_S = 86400


class Site(Protocol):
    """The endpoints that `Traffic` needs: pods by name, and the external peer."""

    @property
    def wire(self) -> NamespaceHandle:
        """The external peer."""

    def place(self, name: str) -> Endpoint:
        """Return the object that starts processes in a pod."""


class Flow(Protocol):
    """Traffic from one source, which can be started once and stopped once."""

    def start(self) -> None:
        """Start sending."""
        ...

    def stop(self) -> None:
        """Stop sending. Does nothing if the flow is not running."""
        ...


class TcpFlow:
    """One or more parallel bulk TCP connections between two namespaces."""

    def __init__(
        self,
        source: Endpoint,
        sink: Endpoint,
        *,
        port: int,
        address: str,
        congestion: str,
        streams: int = 1,
    ) -> None:
        """Start the server now, so that `start` is fast. `congestion` names an algorithm such as cubic."""
        self.port = port
        self._source = source
        self._server = sink.popen(["iperf3", "--server", "--one-off", "--port", str(port)])
        self._command = [
            *("iperf3", "--client", address, "--port", str(port), "--congestion", congestion),
            *("--parallel", str(streams), "--time", str(_MAX_DURATION_S), "--interval", "0"),
        ]
        self._client: subprocess.Popen[bytes] | None = None
        _wait_for_listener(self._server, port)

    def start(self) -> None:
        """Start sending. The first data leaves about 20 ms later."""
        self._client = self._source.popen(self._command, stderr=subprocess.PIPE)

    @property
    def pid(self) -> int:
        """The process ID of the sender."""
        assert self._client is not None
        return self._client.pid

    def check(self) -> None:
        """Raise `CommandFailed` if the sender has exited."""
        if self._client is not None and self._client.poll() is not None:
            assert self._client.stderr is not None
            output = self._client.stderr.read().decode(errors="replace").strip()
            raise CommandFailed(f"exited unexpectedly: {output}", subject=" ".join(self._command))

    def stop(self) -> None:
        """Kill both ends without waiting for the send buffer to drain."""
        for process in (self._client, self._server):
            if process is not None:
                process.kill()
                process.wait()
                if process.stderr is not None:
                    process.stderr.close()


class TcpDownload(TcpFlow):
    """Bulk TCP connections that the receiver opens. `source` is the client, and `port` the data's source port."""

    def start(self, *, rate_bps: int = 0) -> None:
        """Connect and start receiving. With `rate_bps`, the server sends no more payload on each connection."""
        pacing = ["--bitrate", str(rate_bps), "--length", "16K"] if rate_bps else []
        self._client = self._source.popen([*self._command, "--reverse", *pacing], stderr=subprocess.PIPE)


@dataclass(frozen=True, slots=True, kw_only=True)
class Datagrams:
    """A constant-rate UDP stream: Ethernet bits per second, bytes per datagram and datagrams per GSO packet."""

    rate_bps: int
    payload: int = UDP_PAYLOAD
    segments: int = 8


class UdpFlood:
    """A constant-rate UDP sender that ignores loss."""

    def __init__(self, source: Endpoint, place: tuple[str, int], datagrams: Datagrams) -> None:
        """Prepare to send to `place`, an (address, port) pair."""
        self._source = source
        self._destination = place
        self._datagrams = datagrams
        self._call: Call[None] | None = None

    def start(self) -> None:
        """Start sending."""
        self._call = self._source.fork(_flood, self._destination, self._datagrams)

    def stop(self) -> None:
        """Stop sending."""
        if self._call is not None:
            self._call.kill()


class UdpDownload:
    """A constant-rate UDP stream to a client, which requests it again twice a second as a media player does."""

    def __init__(
        self, client: Endpoint, server: NamespaceHandle, place: tuple[str, int], datagrams: Datagrams
    ) -> None:
        """Prepare to request the stream from `place`, the server's (address, port) before any DNAT."""
        self.port = place[1]
        self._client = client
        self._server = server
        self._place = place
        self._datagrams = datagrams
        self._calls: list[Call[None]] = []

    def start(self) -> None:
        """Start the server and the client."""
        with self._server.entered():
            listener = socket.socket(family_of(self._place[0]), socket.SOCK_DGRAM)
        with listener:
            listener.bind(("", self.port))
            self._calls.append(self._server.fork(_serve_stream, listener, self._datagrams))
        self._calls.append(self._client.fork(_request_stream, self._place))

    def stop(self) -> None:
        """Stop both ends."""
        for call in self._calls:
            call.kill()


def arriving(rig: Rig, pod: str, direction: Direction, *, framing: Framing = TCP) -> Source:
    """Return the meter source that counts a pod's external traffic at the receiver."""
    if direction is Direction.TX:
        return Source(address=rig.pod(pod).address, framing=framing)
    return Source(address=rig.wire.address, framing=framing, at=rig.pod(pod))


class Traffic:
    """Creates a rig's flows, each on its own port, and stops them all on exit."""

    def __init__(self, rig: Site, *, first_port: int = _FIRST_PORT) -> None:
        """Start with no flows. Two instances that run on one wire at once need different ports."""
        self._rig = rig
        self._ports = itertools.count(first_port)
        self._flows: list[Flow] = []
        self._sinks: list[socket.socket] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_problem: object) -> None:
        self.stop()

    def tcp(
        self,
        pod: str,
        *,
        congestion: str = "cubic",
        streams: int = 1,
        towards_pod: bool = False,
        family: int = 4,
    ) -> TcpFlow:
        """Create a bulk TCP flow from a pod to the wire, or the reverse with `towards_pod`."""
        source: Endpoint = self._rig.place(pod)
        sink: Endpoint = self._rig.wire
        if towards_pod:
            source, sink = sink, source
        flow = TcpFlow(
            source,
            sink,
            port=next(self._ports),
            address=sink.address if family == 4 else sink.address6,
            congestion=congestion,
            streams=streams,
        )
        self._flows.append(flow)
        return flow

    def udp(self, pod: str, datagrams: Datagrams, *, towards_pod: bool = False, family: int = 4) -> UdpFlood:
        """Create a UDP flood from a pod to the wire, or the reverse. A bound socket discards the datagrams."""
        source: Endpoint = self._rig.place(pod)
        sink: Endpoint = self._rig.wire
        if towards_pod:
            source, sink = sink, source
        destination = (sink.address if family == 4 else sink.address6, next(self._ports))
        with entered(sink):
            receiver = socket.socket(family_of(destination[0]), socket.SOCK_DGRAM)
        self._sinks.append(receiver)
        receiver.bind(destination)
        flood = UdpFlood(source, destination, datagrams)
        self._flows.append(flood)
        return flood

    def download(
        self, pod: str, *, address: str = "", congestion: str = "cubic", streams: int = 1
    ) -> TcpDownload:
        """Create TCP downloads of a pod from the wire. `address` selects IPv6 or a Service."""
        wire = self._rig.wire
        flow = TcpDownload(
            self._rig.place(pod),
            wire,
            port=next(self._ports),
            address=address or wire.address,
            congestion=congestion,
            streams=streams,
        )
        self._flows.append(flow)
        return flow

    def udp_download(self, pod: str, datagrams: Datagrams, *, address: str = "") -> UdpDownload:
        """Create a UDP stream that a pod requests from the wire. `address` selects IPv6 or a Service."""
        wire = self._rig.wire
        flow = UdpDownload(
            self._rig.place(pod), wire, (address or wire.address, next(self._ports)), datagrams
        )
        self._flows.append(flow)
        return flow

    def stop(self) -> None:
        """Stop all flows."""
        for flow in self._flows:
            flow.stop()
        for sink in self._sinks:
            sink.close()
        self._flows.clear()
        self._sinks.clear()


def _wait_for_listener(server: subprocess.Popen[bytes], port: int) -> None:
    """Wait until the server listens, by polling /proc/PID/net, which shows that process's namespace."""
    port_suffix = f":{port:04X}"
    for _ in range(500):
        if server.poll() is not None:
            raise CommandFailed(
                f"exited with {server.returncode} before it listened", subject=f"server on port {port}"
            )
        for table in ("tcp", "tcp6"):
            with contextlib.suppress(OSError):
                lines = Path(f"/proc/{server.pid}/net/{table}").read_text(encoding="ascii").splitlines()[1:]
                fields = [line.split() for line in lines]
                if any(field[1].endswith(port_suffix) and field[3] == _LISTENING for field in fields):
                    return
        time.sleep(0.01)
    raise TimeoutError(f"nothing listens on port {port} after 5 s")


def family_of(address: str) -> socket.AddressFamily:
    """Return the socket family of an IP address."""
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def _request_stream(server: tuple[str, int]) -> None:
    """Send requests. The stream overflows the socket's buffer, which costs less than reading it."""
    with socket.socket(family_of(server[0]), socket.SOCK_DGRAM) as client:
        client.connect(server)
        while True:
            with contextlib.suppress(OSError):
                client.send(b"more")
            time.sleep(_REQUEST_GAP_S)


def _serve_stream(listener: socket.socket, datagrams: Datagrams) -> None:
    listener.connect(listener.recvfrom(UDP_PAYLOAD)[1])
    _send_at_rate(listener, datagrams, pause_s=_MAX_LAG_S / 2)  # several streams must fit on a slow CPU


def _flood(destination: tuple[str, int], datagrams: Datagrams) -> None:
    with socket.socket(family_of(destination[0]), socket.SOCK_DGRAM) as sender:
        sender.connect(destination)
        _send_at_rate(sender, datagrams, pause_s=0.0002)


def _send_at_rate(sender: socket.socket, datagrams: Datagrams, *, pause_s: float) -> None:
    call_bits = (datagrams.payload + _UDP_HEADERS) * datagrams.segments * 8
    data = bytes(datagrams.payload * datagrams.segments)
    if datagrams.segments > 1:
        sender.setsockopt(socket.IPPROTO_UDP, _UDP_SEGMENT, datagrams.payload)
    start_s = time.monotonic()
    sent_bits = 0.0
    while True:
        due_bits = (time.monotonic() - start_s) * datagrams.rate_bps
        # Skip traffic that is more than 2 ms overdue, because catching up would create a burst.
        sent_bits = max(sent_bits, due_bits - datagrams.rate_bps * _MAX_LAG_S)
        while sent_bits < due_bits:
            with contextlib.suppress(OSError):  # a flood is expected to fill queues
                sender.send(data)
            sent_bits += call_bits
        time.sleep(pause_s)
