"""Replace devices' counters in RTM_NEWSTATS and in /proc/net/dev, for `testbed.nic_counters.drivers`."""

import builtins
import io
import json
import os
import runpy
import socket
import struct
import sys
from pathlib import Path
from typing import Any, NamedTuple

_MODEL = json.loads(os.environ["TESTBED_NIC_COUNTERS"])
_NAMES = {index: name for index, name in socket.if_nameindex() if name in _MODEL["devices"]}

_RTM_NEWSTATS = 92
_INDEX_OFFSET = 20
_HEADERS_BYTES = 28  # nlmsghdr and if_stats_msg
_IFLA_STATS_LINK_64 = 1
_COUNTERS = struct.Struct("=4Q")

_real_recv = socket.socket.recv
_real_open = io.open


class _Counters(NamedTuple):
    """The first fields of rtnl_link_stats64."""

    rx_packets: int
    tx_packets: int
    rx_bytes: int
    tx_bytes: int


_PROC_COLUMNS = _Counters(rx_packets=1, tx_packets=9, rx_bytes=0, tx_bytes=8)


def _modelled(name: str, counters: _Counters) -> _Counters:
    if _MODEL["folder"]:
        counters = _Counters(*map(int, Path(_MODEL["folder"], name).read_bytes().split()))
    return counters._replace(rx_bytes=counters.rx_bytes - _MODEL["missing_bytes"] * counters.rx_packets)


def _rewrite_statistics(message: memoryview) -> None:
    (index,) = struct.unpack_from("=I", message, _INDEX_OFFSET)
    offset = _HEADERS_BYTES
    while index in _NAMES and offset < len(message):
        length, kind = struct.unpack_from("=HH", message, offset)
        if kind == _IFLA_STATS_LINK_64:
            real = _Counters(*_COUNTERS.unpack_from(message, offset + 4))
            _COUNTERS.pack_into(message, offset + 4, *_modelled(_NAMES[index], real))
        offset += length


def _recv(sock: socket.socket, size: int, flags: int = 0) -> bytes:
    data = _real_recv(sock, size, flags)
    if sock.family != socket.AF_NETLINK or sock.proto != socket.NETLINK_ROUTE:
        return data
    datagram = bytearray(data)
    rest = memoryview(datagram)
    while len(rest) >= _HEADERS_BYTES:
        length, kind = struct.unpack_from("=IH", rest)
        if kind != _RTM_NEWSTATS:
            break
        _rewrite_statistics(rest[:length])
        rest = rest[length:]
    return bytes(datagram)


def _rewrite_line(line: str) -> str:
    name, _, numbers = line.rpartition(":")
    if name.strip() not in _MODEL["devices"]:
        return line
    fields = numbers.split()
    real = _Counters(*(int(fields[column]) for column in _PROC_COLUMNS))
    for column, value in zip(_PROC_COLUMNS, _modelled(name.strip(), real), strict=True):
        fields[column] = str(value)
    return f"{name}: {' '.join(fields)}\n"


def _open(file: Any, *arguments: Any, **options: Any) -> Any:
    opened = _real_open(file, *arguments, **options)
    if str(file) != "/proc/net/dev":
        return opened
    with opened:
        return io.StringIO("".join(map(_rewrite_line, opened)))


socket.socket.recv = _recv  # type: ignore[method-assign,assignment]
io.open = _open
builtins.open = _open

if __name__ == "__main__":
    del sys.argv[0]
    runpy.run_path(sys.argv[0], run_name="__main__")
