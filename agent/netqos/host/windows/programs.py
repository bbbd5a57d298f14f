"""Run the programs of bpf/windows.bpf.c, and keep their maps, which bpf/windows/maps.h defines.

The programs follow the handshakes on their devices, but lower windows only under a lease that the daemon renews.
"""

from __future__ import annotations

import struct
import time
from collections import Counter
from collections.abc import Callable, Mapping
from collections.abc import Set as AbstractSet
from pathlib import Path
from typing import Final, NamedTuple

from netqos.host.evidence.origins import Origin
from netqos.host.pod_programs import U32, PodPrograms, Program
from netqos.linux.traffic_control import tc

LEASE_S: Final = 4.0

CONNECTIONS: Final = 32768
MAX_POD_CONNECTIONS: Final = 4096
"""A pod may fill an equal part of the table, up to this many entries. Its further connections are left alone."""

HANDSHAKE_S: Final = 10.0
IDLE_S: Final = 3600.0
"""An entry expires after this long without an answer to its SYN, or without a packet from the pod."""

_QUEUE_BYTES: Final = 100_000
_MIN_QUEUE_S: Final = 0.0005
_MAX_QUEUE_S: Final = 0.002
"""The windows allow for a queue of about one and a half GSO packets, within these times."""

_SETTINGS: Final = struct.Struct("=QIII")
_CONNECTION: Final = struct.Struct("=4xIQ")
_POD: Final = struct.Struct("=8xQ?")
_U64: Final = struct.Struct("=Q")
_US_PER_S: Final = 1_000_000
_BPS_PER_BYTE_PER_MS: Final = 8000


class PodState(NamedTuple):
    """How often a pod has taken all that was due to it, and whether the programs have seen its ingress at all."""

    held_rounds: int
    is_reached: bool


class WindowPrograms(PodPrograms):
    """The programs on the devices of L2's pods."""

    PURPOSE = "window"
    OBJECT_FILE = Path(__file__).with_name("windows.bpf.o")
    PROGRAMS = (
        Program("netqos_window_rx", "egress", runs_first=False),
        Program("netqos_window_tx", "ingress"),
    )
    FILTER_HANDLE = tc.WINDOWS_HANDLE

    def __init__(self, monotonic: Callable[[], float]) -> None:
        """Open a socket in the current network namespace."""
        super().__init__(monotonic)
        self._quota = MAX_POD_CONNECTIONS
        self._expired = Counter[int]()
        """The entries of each device that `expire` has deleted. The programs still count them."""

    async def watch(self, devices: AbstractSet[int], origins: Mapping[int, Origin]) -> None:
        """Attach the programs to exactly these devices, and divide the table among them."""
        quota = min(MAX_POD_CONNECTIONS, CONNECTIONS // max(1, len(devices)))
        if quota != self._quota:
            self._quota = quota
            for index in self.attached:
                self._write_quota(index)
        await super().watch(devices, origins)

    def lower(self, *, total_bps: int, level_bps: int) -> None:
        """Lower windows for the next `LEASE_S`. `level_bps` is the part of the ingress total that L2 can get."""
        queue_s = min(max(8 * _QUEUE_BYTES / total_bps, _MIN_QUEUE_S), _MAX_QUEUE_S)
        self._write_settings(
            _SETTINGS.pack(
                round((time.monotonic() + LEASE_S) * _US_PER_S),
                total_bps // _BPS_PER_BYTE_PER_MS,
                level_bps // _BPS_PER_BYTE_PER_MS,
                round(queue_s * _US_PER_S),
            )
        )

    def release(self) -> None:
        """Let the sockets' own windows pass."""
        self._write_settings(b"")

    def read(self, index: int) -> PodState:
        """Read the state of an attached device."""
        return PodState(*_POD.unpack_from(self._map("nq_pods").get(U32.pack(index)) or bytes(_POD.size)))

    def expire(self, now_s: float) -> None:
        """Delete the entries of connections that have ended without a FIN or RST. `now_s` is monotonic."""
        if not self.attached:
            return
        connections = self._map("nq_connections")
        for key, value in connections.items():
            is_established, seen_us = _CONNECTION.unpack_from(value)
            is_old = now_s - seen_us / _US_PER_S > (IDLE_S if is_established else HANDSHAKE_S)
            if is_old and connections.delete(key):
                self._expired[_device_of(key)] += 1
        for index in self.attached & self._expired.keys():
            self._write_quota(index)

    def _add_entries(self, index: int) -> None:
        self._write_quota(index)
        self._map("nq_pods").set(U32.pack(index), b"")

    def _delete_entries(self, devices: AbstractSet[int]) -> None:
        for index in devices:
            self._map("nq_pods").delete(U32.pack(index))
            self._map("nq_max_entries").delete(U32.pack(index))
            del self._expired[index]
        connections = self._map("nq_connections")
        for key, _value in connections.items():  # noqa: PERF102 - `keys` needs a system call for each
            if _device_of(key) in devices:
                connections.delete(key)

    def _write_quota(self, index: int) -> None:
        self._map("nq_max_entries").set(U32.pack(index), _U64.pack(self._quota + self._expired[index]))

    def _write_settings(self, settings: bytes) -> None:
        if self._objects:
            self._map("nq_settings").set(U32.pack(0), settings)


def _device_of(connection_key: bytes) -> int:
    return int(U32.unpack_from(connection_key)[0])
