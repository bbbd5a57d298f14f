"""Watch the counters in which AWS's ENA driver reports packets that exceeded the instance's allowances."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping

from netqos.linux.network.ethtool import read_statistics
from netqos.model.health import Finding, warning
from netqos.model.levels import Direction
from netqos.runtime.monitors.base import Monitor, Sources

INTERVAL_S = 10.0
READINGS, WARN_AT, CLEAR_AT = 6, 4, 2
"""A warning starts once a counter rose in `WARN_AT` of the last `READINGS`, and ends at `CLEAR_AT`.

A probe of the full total exceeds the allowance once a minute, which can show in two readings.
"""

_RETRY_READINGS = 60
"""A device without these counters is read only this rarely, because some drivers have thousands of statistics."""

_BANDWIDTH_HINT = (
    "set node.baseline, or the baseline in this node's entry of node.pools, which overrides it, "
    "to the instance's baseline bandwidth or to auto; if it is set, lower the {} total"
)
_HINTS = {
    "bw_in": _BANDWIDTH_HINT.format("rx"),
    "bw_out": _BANDWIDTH_HINT.format("tx"),
    "pps": "set policy.levels.l2.txPodPacketRate, or the sender's annotation netqos.koordinator.sh/egress-packet-rate",
}
_DIRECTIONS = {"bw_in": Direction.RX, "bw_out": Direction.TX}

Key = tuple[str, str]
"""An uplink and an allowance."""


class AllowanceMonitor(Monitor):
    """Keeps `packets` and `findings` up to date."""

    def __init__(self, read: Callable[[str], Mapping[str, int]] = read_statistics) -> None:
        """`read` returns a device's statistics. It may block, because ENA asks the hardware."""
        super().__init__()
        self._read = read

    def reset(self) -> None:
        """Forget the counters."""
        self.packets: Mapping[Key, int] = {}
        self.findings = ()
        self._rises: Mapping[Key, tuple[bool, ...]] = {}
        self._misses: Mapping[str, int] = {}

    async def check(self, sources: Sources) -> float:
        """Read the uplinks."""
        await self.update(
            uplink.name for uplink in sources.reconciler.inputs.node.value.uplinks if uplink.present
        )
        return INTERVAL_S

    async def update(self, devices: Iterable[str]) -> None:
        """Take one reading of these devices."""
        before = self.packets
        self.packets = await self._read_packets(devices)
        self._rises = {
            key: (*self._rises.get(key, ()), count > before.get(key, count))[-READINGS:]
            for key, count in self.packets.items()
        }
        self.findings = tuple(
            _finding(*key)
            for key, rises in self._rises.items()
            if sum(rises) >= WARN_AT or (sum(rises) > CLEAR_AT and _finding(*key) in self.findings)
        )

    async def _read_packets(self, devices: Iterable[str]) -> dict[Key, int]:
        packets: dict[Key, int] = {}
        misses = {device: self._misses.get(device, 0) for device in devices}
        for device, count in misses.items():
            statistics = {} if count % _RETRY_READINGS else await asyncio.to_thread(self._read, device)
            device_packets = {
                (device, name): statistics[_counter(name)] for name in _HINTS if _counter(name) in statistics
            }
            packets |= device_packets
            misses[device] = 0 if device_packets else count + 1
        self._misses = misses
        return packets


def _counter(allowance: str) -> str:
    return f"{allowance}_allowance_exceeded"


def _finding(device: str, allowance: str) -> Finding:
    return warning(
        "allowance-exceeded",
        device,
        f"{_counter(allowance)} keeps rising: the provider queues or drops packets whatever their level, "
        "so guarantees may not hold",
        hint=_HINTS[allowance],
    ).only_in(_DIRECTIONS.get(allowance))
