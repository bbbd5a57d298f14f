"""Resolve `node.hostIngress: auto`, which shapes the host's image pulls wherever that works and does no harm."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from netqos.engine.node.critical import is_runtime
from netqos.model.composed import Composition
from netqos.model.desired import DesiredState
from netqos.model.host_ingress import downloads_level
from netqos.model.levels import Level
from netqos.model.quantities import format_bandwidth


def with_pulls(composed: Composition, max_totals_bps: Mapping[str, float]) -> Composition:
    """Put the pulls in L1, or record why not.

    `max_totals_bps` has each backend that is known to shape ingress, with the highest total at which it shapes pulls.
    """
    if obstacle := _obstacle(composed.desired, max_totals_bps):
        return replace(composed, pulls_obstacle=obstacle)
    desired = replace(composed.desired, host_ingress=Level.L1, has_only_pulls=True)
    if downloads_level(desired) is not None:
        # The runtime makes the pulls, and a critical cgroup's downloads are never shaped.
        critical = tuple((path, number) for path, number in desired.critical_cgroups if not is_runtime(path))
        desired = replace(desired, critical_cgroups=critical)
    return replace(composed, desired=desired)


def _obstacle(desired: DesiredState, max_totals_bps: Mapping[str, float]) -> str:
    total_bps = desired.directions.rx.total_bps or 0
    for backend, max_bps in max_totals_bps.items():
        if not max_bps:
            return f"{backend} cannot shape pulls on this node"
        if total_bps > max_bps:
            return f"{backend} shapes pulls only up to a total of {format_bandwidth(int(max_bps))}"
    # Such a tunnel may run over TCP to port 443, and the pods' ingress would then be charged twice.
    return next(
        (f"a process carries the tunnel {tunnel.name}" for tunnel in desired.tunnels if tunnel.kind == "tun"),
        "",
    )
