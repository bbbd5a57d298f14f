"""The demo's racks and nodes, and the claims that a scheduler placed on them."""

from __future__ import annotations

from dataclasses import dataclass

NODE_MBPS = 1000
RACK_MBPS = {"a": 2500, "b": 1500}
RACK_OF = {f"{rack}{number}": rack for rack in RACK_MBPS for number in (1, 2, 3)}


@dataclass(frozen=True, slots=True)
class Placement:
    """The egress claims in Mbit/s of each node's pods, and the scheduler's message for each pending pod."""

    title: str
    claims: dict[str, list[int]]
    pending: list[str]

    def of_rack(self, rack: str) -> list[int]:
        return [
            claim_mbps
            for node, claims in self.claims.items()
            if RACK_OF[node] == rack
            for claim_mbps in claims
        ]

    def rows(self) -> list[tuple[str, list[int], int]]:
        """Return each rack, followed by its nodes, as (label, claims, capacity)."""
        rows = []
        for rack, capacity in RACK_MBPS.items():
            rows.append((f"rack {rack}", self.of_rack(rack), capacity))
            rows += [
                (f"node {node}", self.claims[node], NODE_MBPS) for node in RACK_OF if RACK_OF[node] == rack
            ]
        return rows

    def overloaded(self, kind: str) -> int:
        return sum(
            sum(claims) > capacity for label, claims, capacity in self.rows() if label.startswith(kind)
        )

    def summary(self) -> str:
        return (
            f"over capacity: {self.overloaded('node')} of {len(RACK_OF)} nodes, "
            f"{self.overloaded('rack')} of {len(RACK_MBPS)} racks; pending pods: {len(self.pending)}"
        )
