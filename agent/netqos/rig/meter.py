"""Measure traffic at the receiver with nft counters, sampled by a child process.

nft counts a whole GSO packet with a single IP header, where a real link would carry several packets. `Framing`
converts the counts to Ethernet bytes as HTB counts them: 14 header bytes per packet, without preamble, gap or FCS.
For TCP over IPv4 with timestamps at MTU 1500, that is goodput / 0.956.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import select
import socket
import struct
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import product
from types import TracebackType
from typing import Self

from netqos.rig.analysis import Series
from netqos.rig.namespaces import NamespaceHandle
from netqos.rig.processes import Call
from netqos.rig.readings import TimedReader

_NETLINK_NETFILTER = 12
_GETOBJ = (10 << 8) | 19  # NFNL_SUBSYS_NFTABLES, NFT_MSG_GETOBJ
_REQUEST_DUMP = 0x301
_DONE = 3
_ERROR = 2
_INET = 1
_OBJ_TABLE = 1
_OBJ_NAME = 2
_OBJ_TYPE = 3
_OBJ_DATA = 4
_COUNTER_BYTES = 1
_COUNTER_PACKETS = 2
_TYPE_COUNTER = 1
_HEADER = struct.Struct("=IHHII")
_ATTRIBUTE = struct.Struct("=HH")

ETHERNET_HEADER = 14
_TABLE = "rig_meter"


class CounterReader:
    """Reads the named counters of one `inet` table in the network namespace where the reader was created.

    A netlink dump takes 20 microseconds, against 2 ms for running `nft`. The message and attribute numbers come from
    include/uapi/linux/netfilter/nf_tables.h.
    """

    def __init__(self, table: str) -> None:
        """Open the socket and encode the request once."""
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_NETFILTER)
        self._socket.bind((0, 0))
        selector = _attribute(_OBJ_TABLE, table.encode() + b"\0") + _attribute(
            _OBJ_TYPE, struct.pack(">I", _TYPE_COUNTER)
        )
        body = struct.pack("=BBH", _INET, 0, 0) + selector
        self._request = _HEADER.pack(_HEADER.size + len(body), _GETOBJ, _REQUEST_DUMP, 1, 0) + body

    def read(self) -> dict[str, tuple[int, int]]:
        """Return (bytes, packets) by counter name. Raises OSError if the table is gone or the dump fails."""
        self._socket.send(self._request)
        counters: dict[str, tuple[int, int]] = {}
        while True:
            for kind, body in _messages(self._socket.recv(1 << 16)):
                if kind == _DONE:
                    return counters
                if kind == _ERROR:
                    raise OSError(-struct.unpack_from("=i", body)[0], "the counters cannot be read")
                name, numbers = _counter(body[4:])
                counters[name] = numbers

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()


def _attribute(kind: int, value: bytes) -> bytes:
    return _ATTRIBUTE.pack(_ATTRIBUTE.size + len(value), kind) + value + b"\0" * (-len(value) % 4)


def _attributes(data: bytes) -> Iterator[tuple[int, bytes]]:
    index = 0
    while index + _ATTRIBUTE.size <= len(data):
        size, kind = _ATTRIBUTE.unpack_from(data, index)
        yield kind & 0x3FFF, data[index + _ATTRIBUTE.size : index + size]
        index += (size + 3) & ~3


def _messages(data: bytes) -> Iterator[tuple[int, bytes]]:
    index = 0
    while index < len(data):
        size, kind, *_ = _HEADER.unpack_from(data, index)
        yield kind, data[index + _HEADER.size : index + size]
        index += (size + 3) & ~3


def _counter(data: bytes) -> tuple[str, tuple[int, int]]:
    fields = dict(_attributes(data))
    numbers = {kind: int.from_bytes(value, "big") for kind, value in _attributes(fields[_OBJ_DATA])}
    return fields[_OBJ_NAME].rstrip(b"\0").decode(), (numbers[_COUNTER_BYTES], numbers[_COUNTER_PACKETS])


@dataclass(frozen=True, slots=True, kw_only=True)
class Framing:
    """A source's packet layout: bytes of IP and transport headers, and payload bytes of a full packet.

    With `counts_acks`, packets without payload count too, as they do in a shaper.
    """

    headers: int
    payload: int
    counts_acks: bool = False

    @property
    def frame(self) -> int:
        """Ethernet bytes of a full packet."""
        return self.payload + self.headers + ETHERNET_HEADER

    def ethernet_bytes(self, ip_bytes: int, packets: int) -> float:
        """Convert nft's byte and (GSO) packet counts to Ethernet bytes."""
        payload = max(0, ip_bytes - packets * self.headers)
        full_frames = payload * self.frame / self.payload
        return max(full_frames, ip_bytes + ETHERNET_HEADER * packets) if self.counts_acks else full_frames

    @property
    def goodput(self) -> float:
        """The fraction of Ethernet bytes that is payload."""
        return self.payload / self.frame


def tcp_framing(*, mtu: int = 1500, family: int = 4) -> Framing:
    """Return the framing of full TCP segments with timestamps (a 32-byte header)."""
    headers = (20 if family == 4 else 40) + 32
    return Framing(headers=headers, payload=mtu - headers)


def udp_framing(payload: int, *, family: int = 4) -> Framing:
    """Return the framing of fixed-size datagrams."""
    return Framing(headers=(20 if family == 4 else 40) + 8, payload=payload)


TCP = tcp_framing()
TCP_WITH_ACKS = replace(TCP, counts_acks=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class Source:
    """Selects the packets to count: those from `address` that arrive in `at` (default: the meter's namespace).

    `is_target` matches the destination address instead. `port` matches a TCP destination port and leaves `address`
    empty; only the port distinguishes masqueraded senders. `source_port` matches a TCP or UDP source port instead,
    which distinguishes the downloads of one host.
    """

    address: str = ""
    framing: Framing = TCP
    at: NamespaceHandle | None = None
    is_target: bool = False
    port: int | None = None
    source_port: int | None = None


class Meter:
    """A context manager that reads the counters every `interval_s`.

    Each reading carries its own `time.monotonic` timestamp, so a late one lengthens a bin without skewing the rate.
    """

    def __init__(
        self, namespace: NamespaceHandle, sources: Mapping[str, Source], *, interval_s: float = 0.05
    ) -> None:
        """Count in `namespace` by default. The keys of `sources` become the names in the series."""
        self._namespace = namespace
        self._sources = dict(sources)
        self._interval_s = interval_s
        self._record = struct.Struct(f"=d{2 * len(self._sources)}Q")
        self._call: Call[None] | None = None
        self._stop = self._data = -1
        self._unparsed = b""
        self._at_s: list[float] = []
        self._counts: dict[str, list[float]] = {name: [] for name in self._sources}

    def __enter__(self) -> Self:
        """Install the counters and start the sampling process."""
        for namespace, sources in self._metered():
            namespace.run(["nft", "-f", "-"], text=_ruleset(sources))
        stop_reader, self._stop = os.pipe()
        self._data, data_writer = os.pipe()
        # 1 MiB holds minutes of readings, so the child does not block while the parent is busy.
        fcntl.fcntl(self._data, fcntl.F_SETPIPE_SZ, 1 << 20)
        os.set_blocking(self._data, False)
        self._call = self._namespace.fork(self._child, stop_reader, data_writer)
        os.close(stop_reader)
        os.close(data_writer)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Stop sampling and remove the counters. The readings stay available."""
        self.stop()

    def series(self) -> Series:
        """Return all readings so far, in Ethernet bytes."""
        self._drain()
        return Series(
            at_s=tuple(self._at_s), counts={name: tuple(counts) for name, counts in self._counts.items()}
        )

    def stop(self) -> Series:
        """Stop sampling and return all readings."""
        if self._call is not None:
            # Closing the pipe is not enough: children forked since then also hold its write end.
            os.write(self._stop, b"!")
            os.close(self._stop)
            try:
                self._call.result(timeout_s=10)
            finally:
                self._drain()
                os.close(self._data)
                self._call = None
                for namespace, _ in self._metered():
                    namespace.run(["nft", "delete", "table", "inet", _TABLE], check=False)
        return self.series()

    def _metered(self) -> list[tuple[NamespaceHandle, dict[int, Source]]]:
        """Group the sources by namespace, keyed by their index among all sources."""
        sources_by_namespace: dict[str, tuple[NamespaceHandle, dict[int, Source]]] = {}
        for index, source in enumerate(self._sources.values()):
            namespace = source.at or self._namespace
            sources_by_namespace.setdefault(namespace.name, (namespace, {}))[1][index] = source
        return list(sources_by_namespace.values())

    def _drain(self) -> None:
        if self._call is None:
            return
        with contextlib.suppress(BlockingIOError):
            while part := os.read(self._data, 1 << 16):
                self._unparsed += part
        complete_bytes = len(self._unparsed) - len(self._unparsed) % self._record.size
        for at_s, *numbers in self._record.iter_unpack(self._unparsed[:complete_bytes]):
            self._at_s.append(at_s)
            for index, (name, source) in enumerate(self._sources.items()):
                counted = source.framing.ethernet_bytes(*numbers[2 * index : 2 * index + 2])
                self._counts[name].append(counted)
        self._unparsed = self._unparsed[complete_bytes:]

    def _child(self, stop: int, data: int) -> None:
        os.close(self._stop)
        readers = []
        for namespace, _ in self._metered():
            with namespace.entered():
                readers.append(CounterReader(_TABLE))
        names = [f"c{index}" for index in range(len(self._sources))]
        timed = TimedReader(
            lambda: {name: numbers for reader in readers for name, numbers in reader.read().items()}
        )
        deadline_s = time.monotonic()
        while not select.select([stop], [], [], max(0.0, deadline_s - time.monotonic()))[0]:
            at_s, counters = timed.read()
            os.write(data, self._record.pack(at_s, *(number for name in names for number in counters[name])))
            deadline_s += self._interval_s


def _ruleset(sources: Mapping[int, Source]) -> str:
    """Build one counter per source. Maps select the counter, so the cost per packet is constant."""
    lines = [f"table inet {_TABLE} {{"]
    lines += [f"    counter c{index} {{ }}" for index in sources]
    rules = []
    for (kind, family), side in product((("ipv4_addr", "ip"), ("ipv6_addr", "ip6")), ("saddr", "daddr")):
        elements = [
            f'{source.address} : "c{index}"'
            for index, source in sources.items()
            if source.address
            and source.port is None
            and (":" in source.address, source.is_target) == (family == "ip6", side == "daddr")
        ]
        if elements:
            name = f"{family}_{side}"
            lines.append(
                f"    map {name} {{ type {kind} : counter; elements = {{ {', '.join(elements)} }}; }}"
            )
            rules.append(f"        counter name {family} {side} map @{name}")
    rules += [
        f'        tcp dport {source.port} counter name "c{index}"'
        for index, source in sources.items()
        if source.port is not None
    ]
    rules += [
        f'        meta l4proto {{ tcp, udp }} th sport {source.source_port} counter name "c{index}"'
        for index, source in sources.items()
        if source.source_port is not None
    ]
    lines += [
        "    chain count {",
        "        type filter hook prerouting priority -350; policy accept;",
        *rules,
        "    }",
        "}",
    ]
    return "\n".join(lines) + "\n"
