"""Count the packets that a full fq drops, whatever their level. No slot's counter shows them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from netqos.model.health import Finding, warning

REPORTED_S: Final = 60.0
"""A device is reported until it has dropped nothing for this long."""


@dataclass(frozen=True, slots=True)
class _Drops:
    packets: int
    last_s: float


class FqDrops:
    """Compares the drop counters of successive reads."""

    def __init__(self) -> None:
        self._counters: Mapping[str, int] = {}
        self._recent: dict[str, _Drops] = {}

    def update(self, counters: Mapping[str, int], now_s: float) -> None:
        """Take the counters of the devices that have fq. A device's first reading only starts its count."""
        self._recent = {
            device: drops for device, drops in self._recent.items() if now_s - drops.last_s < REPORTED_S
        }
        for device, counter in counters.items():
            new_packets = counter - self._counters.get(device, counter)
            if new_packets > 0:
                earlier_packets = self._recent[device].packets if device in self._recent else 0
                self._recent[device] = _Drops(earlier_packets + new_packets, now_s)
        self._counters = counters

    @property
    def findings(self) -> list[Finding]:
        """One warning for each device that has dropped packets recently."""
        return [
            warning(
                "ebpf-fq-drops",
                device,
                f"fq has dropped {drops.packets} packets, whatever their level",
                hint="check that the link carries the total; if a pod sends very many small packets, give it "
                "a packet rate, see docs/packets-and-bursts.md",
            )
            for device, drops in sorted(self._recent.items())
        ]
