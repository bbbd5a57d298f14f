"""Desired states with ingress levels."""

from dataclasses import replace

from netqos.model.desired import NOTHING, UNSHAPED, Band, DesiredDirection, DesiredPod
from netqos.model.inputs import NO_LIMITS
from netqos.model.levels import PerDirection, PerLevel
from netqos.model.rules import Rule

BAND = Band(guarantee_bps=30, ceiling_bps=90)


def pod(name, level, *rule_levels, host_network=False):
    return DesiredPod(
        uid=name,
        name=name,
        level=level,
        limits_bps=NO_LIMITS,
        rules=PerDirection(tx=(), rx=tuple(Rule(matches=(), level=own) for own in rule_levels)),
        addresses=() if host_network else ("10.0.0.1",),
        host_network=host_network,
    )


def node(*pods, host_ingress=None):
    ingress = DesiredDirection(total_bps=100, levels=PerLevel(BAND, BAND, BAND))
    return replace(
        NOTHING, pods=pods, directions=PerDirection(tx=UNSHAPED, rx=ingress), host_ingress=host_ingress
    )
