"""Build the desired state of an observed node."""

from dataclasses import replace

from netqos.model.desired import NOTHING, DesiredDirection, DesiredPod, DesiredUplink
from netqos.model.levels import Level, PerDirection

M = 10**6


def both(value):
    return PerDirection(tx=value, rx=value)


def node(*, limit_bps=10 * M, total_bps=100 * M, uplinks=1):
    pods = (("web", Level.L1, None), ("batch", Level.L2, limit_bps))
    return replace(
        NOTHING,
        uplinks=tuple(
            DesiredUplink(name=f"up{index}", index=index, mtu=1500, total_bps=both(total_bps))
            for index in range(uplinks)
        ),
        directions=both(DesiredDirection(total_bps=total_bps and total_bps * uplinks, levels=None)),
        pods=tuple(
            DesiredPod(uid=name, name=name, level=level, limits_bps=both(bps), rules=both(()))
            for name, level, bps in pods
        ),
    )
