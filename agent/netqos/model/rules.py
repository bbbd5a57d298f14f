"""Per-pod traffic rules, as parsed from the annotation `koordinator.sh/qos-config` (docs/annotations.md)."""

from __future__ import annotations

import enum
from dataclasses import dataclass

from netqos.model.levels import Level


class Protocol(enum.Enum):
    """The transport protocol that a port match may name."""

    TCP = "tcp"
    UDP = "udp"


@dataclass(frozen=True, slots=True, kw_only=True)
class PortRange:
    """An inclusive range of ports within 0 to 65535."""

    low: int
    high: int


@dataclass(frozen=True, slots=True, kw_only=True)
class IpMatch:
    """Remote networks in CIDR form (`10.0.0.0/8`, `fd00::/8`). Empty matches every address."""

    networks: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class PortMatch:
    """Remote ports. `protocol` None matches TCP and UDP, and `!=` is stored as the complementary ranges.

    `expression` is the original text, which is copied to the pods file.
    """

    ranges: tuple[PortRange, ...]
    protocol: Protocol | None = None
    expression: str = ""


Match = IpMatch | PortMatch


@dataclass(frozen=True, slots=True, kw_only=True)
class Rule:
    """A rule whose actions apply to packets that satisfy all of its matches.

    An action that is None is not set. Bandwidths are bits per second.
    """

    matches: tuple[Match, ...]
    level: Level | None = None
    dscp: int | None = None
    minimum_bps: int | None = None
    maximum_bps: int | None = None


def level_of(rule: Rule, level: Level, limit_bps: int | None) -> Level:
    """Return the level that a rule's traffic uses, given its pod's level and limit.

    A rule must not escape the pod's limit, so its own level applies only if the pod is unlimited.
    """
    return level if rule.level is None or limit_bps is not None else rule.level
