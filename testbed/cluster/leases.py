"""An agent's load Lease, for tests of the commands that read it."""

from __future__ import annotations

from netqos.cluster.model.documents import format_micro_time
from netqos.koordinator.load import LOAD_KEY, DirectionLoad, Load, PodLoad, encode_load
from netqos.model.levels import Level, PerDirection, PerLevel


def lease(node: str, renewed_s: float) -> dict[str, object]:
    """Return the load Lease of a busy node."""
    rates = PerLevel(1_234_567_890, 456_789_000, 8_000_000_000)
    pods = tuple(PodLoad(uid=f"{number:036}", level=Level.L2, rate_bps=10**9) for number in range(5))
    tx, rx = (
        DirectionLoad(total_bps=10**10, rates_bps=rates, is_contended=is_contended, pods=pods)
        for is_contended in (True, False)
    )
    load = Load(
        period_s=300,
        directions=PerDirection(tx=tx, rx=rx),
        findings={"warning": 1},
        codes={"warning": ("slow",)},
    )
    return {
        "metadata": {
            "name": node,
            "labels": {LOAD_KEY: "true"},
            "annotations": {LOAD_KEY: encode_load(load)},
        },
        "spec": {"holderIdentity": node, "renewTime": format_micro_time(renewed_s)},
    }
