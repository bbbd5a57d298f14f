"""Count a network namespace's tc and nftables notifications by type.

The kernel sends the same notification for a queried qdisc or class (RTM_GETQDISC, RTM_GETTCLASS; net/sched/sch_api.c)
as for a changed one, so `qdisc told`, `class told` and `filter told` can mean either.
"""

from __future__ import annotations

import os
import select
import socket
import struct
from collections import Counter
from collections.abc import Iterator
from types import TracebackType
from typing import Self

from netqos.rig.namespaces import Namespace
from netqos.rig.processes import Call
from testbed.checks.buffers import enlarge_receive_buffer

_ROUTE = 0
_NETFILTER = 12
_TC_GROUP, _NFT_GROUP = 1 << 3, 1 << 6  # RTNLGRP_TC is 4, NFNLGRP_NFTABLES is 7
_NFT_NEWGEN = (10 << 8) | 15
_NAMES = {
    36: "qdisc told",
    37: "qdisc deleted",
    40: "class told",
    41: "class deleted",
    44: "filter told",
    45: "filter deleted",
    _NFT_NEWGEN: "nft transaction",
}
_RECEIVE_BUFFER_BYTES = 1 << 23
_HEADER = struct.Struct("=IHHII")
_TCMSG = struct.Struct("=BxxxiII")  # include/uapi/linux/rtnetlink.h: family, device, handle, parent
_DELQDISC = 37
_ROOT = 0xFFFFFFFF
_READY = b"!"


class Watch:
    """A context manager that counts notifications. Read `counts` after the block."""

    def __init__(self, namespace: Namespace) -> None:
        """Prepare to watch `namespace`."""
        self._namespace = namespace
        self._call: Call[dict[str, int]] | None = None
        self._stop = -1
        self.counts: dict[str, int] = {}
        """Notifications by type, such as `nft transaction`. A root's `qdisc deleted` also counts as `root deleted`."""

    def __enter__(self) -> Self:
        """Start counting."""
        stop, self._stop = os.pipe()
        ready, started = os.pipe()
        self._call = self._namespace.fork(_count, stop, started)
        os.close(stop)
        os.close(started)
        try:
            os.read(ready, 1)
        finally:
            os.close(ready)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Stop counting and fill `counts`."""
        assert self._call is not None
        os.write(self._stop, _READY)
        os.close(self._stop)
        self.counts = self._call.result(timeout_s=10)


def _count(stop: int, started: int) -> dict[str, int]:
    with (
        socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _ROUTE) as route,
        socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETFILTER) as netfilter,
    ):
        for sock, group in ((route, _TC_GROUP), (netfilter, _NFT_GROUP)):
            enlarge_receive_buffer(sock, _RECEIVE_BUFFER_BYTES)
            sock.bind((0, group))
        os.write(started, _READY)
        return dict(_collect(stop, (route, netfilter)))


def _collect(stop: int, sockets: tuple[socket.socket, ...]) -> Counter[str]:
    counts: Counter[str] = Counter()
    while True:
        ready, _, _ = select.select([stop, *(sock.fileno() for sock in sockets)], [], [])
        for sock in sockets:
            if sock.fileno() in ready:
                counts.update(_names(sock.recv(1 << 20)))
        if ready == [stop]:
            return counts


def _names(data: bytes) -> Iterator[str]:
    offset = 0
    while offset < len(data):
        size, kind, *_ = _HEADER.unpack_from(data, offset)
        name = _NAMES.get(kind)
        if name is not None:
            yield name
        if kind == _DELQDISC and _TCMSG.unpack_from(data, offset + _HEADER.size)[-1] == _ROOT:
            yield "root deleted"
        offset += (size + 3) & ~3
