"""Run the programs of bpf/counting.bpf.c on some of the pods' devices, and read their counters.

A pod's host-side device may count more traffic than the pod's classes. Either that traffic bypasses shaping, or it
stays within the node. Two BPF programs, one for each direction, tell these apart without knowing the CNI. They change
no packet, and count each by its *origin*: the kind of device at its other end, such as an uplink or another pod's.

Example: the caller passes ifindex 12 to `watch`, and then calls `take` at each reading. The kernel keeps running
totals for each CPU. If two CPUs have counted 3,000 and 1,500 bytes from the uplink to the pod, and the sum was 1,000 at
the last call, `take` returns 3,500 as `uplink_bytes` of the direction RX.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from collections.abc import Set as AbstractSet
from pathlib import Path
from typing import Final, NamedTuple

from netqos.host.pod_hooks import Program
from netqos.host.pod_programs import U32, PodPrograms
from netqos.linux.ebpf.syscall import Map
from netqos.linux.traffic_control import tc
from netqos.model.levels import Direction

_FIELDS_PER_DIRECTION: Final = 8
_FIELDS: Final = 2 * _FIELDS_PER_DIRECTION
"""The 64-bit counters of `struct counts`: the `Counts` of TX, then those of RX."""


class Counts(NamedTuple):
    """One direction of `struct counts`: the traffic by its origin."""

    unknown_bytes: int
    unknown_packets: int
    uplink_bytes: int
    uplink_packets: int
    other_nic_bytes: int
    other_nic_packets: int
    pod_bytes: int
    pod_packets: int


class CountingPrograms(PodPrograms):
    """The programs on the devices of the pods whose counters disagree."""

    PURPOSE = "counting"
    OBJECT_FILE = Path(__file__).with_name("counting.bpf.o")
    PROGRAMS = (Program("netqos_count_rx", "egress"), Program("netqos_count_tx", "ingress"))
    FILTER_HANDLE = tc.COUNTING_HANDLE

    def __init__(self, monotonic: Callable[[], float]) -> None:
        """Open a socket in the current network namespace."""
        super().__init__(monotonic)
        self._last_totals: dict[int, list[int]] = {}
        """Each device's counters at the last `take`."""

    def take(self, devices: Iterable[int]) -> dict[Direction, Counts]:
        """Return what these attached devices have carried together since the last call."""
        counts_map = self._map("nq_counts")
        carried = [0] * _FIELDS
        for index in devices:
            totals = _read_totals(counts_map, index)
            last_totals = self._last_totals[index]
            for field in range(_FIELDS):
                carried[field] += totals[field] - last_totals[field]
            self._last_totals[index] = totals
        return {
            Direction.TX: Counts(*carried[:_FIELDS_PER_DIRECTION]),
            Direction.RX: Counts(*carried[_FIELDS_PER_DIRECTION:]),
        }

    def _add_entries(self, index: int) -> None:
        self._map("nq_counts").set(U32.pack(index), b"")  # an empty value is filled with zeros
        self._last_totals[index] = [0] * _FIELDS

    def _delete_entries(self, devices: AbstractSet[int]) -> None:
        for index in devices:
            self._map("nq_counts").delete(U32.pack(index))
            self._last_totals.pop(index, None)


def _read_totals(counts_map: Map, index: int) -> list[int]:
    """Return a device's counters, summed over all CPUs. The map's value is one `struct counts` after another."""
    of_all_cpus = memoryview(counts_map.get(U32.pack(index)) or b"").cast("Q")
    return [sum(of_all_cpus[field::_FIELDS]) for field in range(_FIELDS)]
