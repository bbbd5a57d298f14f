"""Test NodeSLOs in both formats, and the rates that they guarantee. Values are asymmetric to expose mix-ups."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from netqos.model.levels import Direction, Level

M = 1_000_000
TX = Direction.TX
RX = Direction.RX

Guarantees = Mapping[tuple[Level, Direction], float]

PROPOSAL: dict[str, Any] = {
    "networkQOSStrategy": {
        "enable": True,
        "nodeBandwidthLimit": {
            "hw": {"tx": 60, "rx": "45M"},
            "l1": {"txMin": "18M", "rxMin": "11M", "tx": "54M", "rx": "40M"},
            "l2": {"txMin": 12, "rxMin": "16M", "tx": 60, "rx": "45M"},
        },
    }
}
"""Egress 60 Mbit/s (L0 30, L1 18, L2 12); ingress 45 Mbit/s (18, 11, 16)."""

PROPOSED = {
    (Level.L0, TX): 30 * M,
    (Level.L1, TX): 18 * M,
    (Level.L2, TX): 12 * M,
    (Level.L0, RX): 18 * M,
    (Level.L1, RX): 11 * M,
    (Level.L2, RX): 16 * M,
}

UPSTREAM: dict[str, Any] = {
    "resourceQOSStrategy": {
        "lsClass": {"networkQOS": {"enable": True, "egressRequest": 20, "ingressRequest": 30}},
        "beClass": {
            "networkQOS": {
                "enable": True,
                "egressRequest": 40,
                "ingressRequest": 20,
                "egressLimit": 60,
                "ingressLimit": 70,
            }
        },
    },
    "systemStrategy": {"totalNetworkBandwidth": "50M"},
}
"""50 Mbit/s each way. Egress: L0 20, L1 10, L2 20; ingress: 25, 15, 10."""

UPSTREAMED = {
    (Level.L0, TX): 20 * M,
    (Level.L1, TX): 10 * M,
    (Level.L2, TX): 20 * M,
    (Level.L0, RX): 25 * M,
    (Level.L1, RX): 15 * M,
    (Level.L2, RX): 10 * M,
}
