"""CNI configurations for a node's pods."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

BRIDGE = "cni0"
_BURST_BITS = 400_000
PODS = "10.88.0.0/16"
"""Contains every network's pod addresses. The wire has a route to it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Network:
    """A CNI network. `kind` is the main plugin, `bridge` or `ptp`.

    `limits_bps` (egress, ingress) chains the bandwidth plugin with fixed limits for all pods. With pod annotations,
    containerd 1.6 would request the largest possible burst, half an hour at 1 Mbit/s.
    """

    name: str
    kind: str
    subnet: str
    masquerade: bool = False
    limits_bps: tuple[int, int] | None = None

    def configuration(self) -> str:
        """Return the conflist. Debian 12's plugins and containerd both support CNI 0.4.0."""
        plugins = [self._main()]
        if self.limits_bps is not None:
            egress, ingress = self.limits_bps
            burst = {"egressBurst": _BURST_BITS, "ingressBurst": _BURST_BITS}
            plugins.append({"type": "bandwidth", "egressRate": egress, "ingressRate": ingress, **burst})
        return json.dumps({"cniVersion": "0.4.0", "name": self.name, "plugins": plugins}, indent=1)

    def _main(self) -> dict[str, Any]:
        routes = [{"dst": "0.0.0.0/0"}]
        ipam = {"type": "host-local", "ranges": [[{"subnet": self.subnet}]], "routes": routes}
        common = {"type": self.kind, "ipMasq": self.masquerade, "ipam": ipam}
        if self.kind == "bridge":
            return {**common, "bridge": BRIDGE, "isGateway": True, "hairpinMode": True}
        return common


NETWORKS: Mapping[str, Network] = {
    network.name: network
    for network in (
        Network(name="bridge", kind="bridge", subnet="10.88.0.0/24"),
        Network(name="bridge-masquerade", kind="bridge", subnet="10.88.0.0/24", masquerade=True),
        Network(
            name="bridge-bandwidth", kind="bridge", subnet="10.88.0.0/24", limits_bps=(9_000_000, 7_000_000)
        ),
        Network(name="ptp", kind="ptp", subnet="10.88.1.0/24"),
        Network(name="ptp-masquerade", kind="ptp", subnet="10.88.1.0/24", masquerade=True),
    )
}
"""The bridge networks share one subnet, because the bridge keeps its address."""
