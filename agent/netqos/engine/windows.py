"""Choose the pods whose receive windows are lowered, and estimate the rate that is due to them."""

from __future__ import annotations

from collections.abc import Mapping, Set

from netqos.engine.usage.record import Use
from netqos.model.desired import Band, DesiredState
from netqos.model.ids import PodUid
from netqos.model.levels import Level


def batch_pods(desired: DesiredState) -> frozenset[PodUid]:
    """Return the pods whose whole ingress is in L2. The programs cannot tell which traffic a rule moves elsewhere."""
    if desired.directions.rx.levels is None:
        return frozenset()
    return frozenset(
        pod.uid
        for pod in desired.pods
        if pod.level is Level.L2
        and pod.addresses
        and all(rule.level in {None, Level.L2} for rule in pod.rules.rx)
    )


def left_for(pods: Set[PodUid], uses: Mapping[PodUid, Use], *, total_bps: int, band: Band) -> int:
    """Return the rate that all other receivers leave for these pods, within their level's band."""
    others_bps = sum(use.rate_bps for uid, use in uses.items() if uid not in pods)
    return min(max(round(total_bps - others_bps), band.guarantee_bps), band.ceiling_bps)
