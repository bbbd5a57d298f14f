"""The effect of each finding code on enforcement and on the outputs. Most codes have none, and need no row."""

from __future__ import annotations

import enum
from dataclasses import dataclass
from functools import cache
from typing import Final

from netqos.model.levels import Direction

SHAPING_BYPASSED: Final = "shaping-bypassed"
WITHIN_NODE_NOT_LIMITED: Final = "within-node-not-limited"
_FEATURES: Final = frozenset({"level", "limit", "rules"})


class Scope(enum.Enum):
    """The traffic for which a backend's finding denies enforcement."""

    SUBJECT = enum.auto()
    GUARANTEES = enum.auto()  # the levels of the direction that is the subject
    PODS_BELOW_L0 = enum.auto()
    UNVERIFIED_PODS = enum.auto()


class Basis(enum.IntEnum):
    """How netqos knows of a problem. Within a severity, text output has this order."""

    TRAFFIC = enum.auto()
    STATE = enum.auto()
    GUESS = enum.auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class Effect:
    """A row of the table. The code says that `features` are not enforced in `directions`, for `scope`.

    Attributes:
        is_unapplied: As an error about one uplink, it denies enforcement on all: status shows values that it lacks.
        yields_to_verdict: As an error about an uplink, it spares the limits of a pod that has been verified since.
        is_node_wide: It can affect any pod's packets, so every `explain` lists it.
        is_by_design: As an info, it describes traffic that is meant to be unshaped, and only `explain` lists it.
        is_logged_elsewhere: It is logged where it occurs, or as a source's state.
        is_echo: For a bypassed pod it repeats `shaping-bypassed`, so summaries omit it.
        doubts_protection: As the node's finding, it says that packets may queue where netqos cannot order them. The
            link then neither counts as having room, nor as giving services priority.
        doubts_priority: As a backend's finding, it says that the levels may not reach the packets of a full link.
    """

    features: frozenset[str] = frozenset()
    directions: frozenset[Direction] = frozenset(Direction)
    scope: Scope = Scope.SUBJECT
    basis: Basis = Basis.STATE
    is_unapplied: bool = False
    yields_to_verdict: bool = False
    is_node_wide: bool = False
    is_by_design: bool = False
    is_logged_elsewhere: bool = False
    is_echo: bool = False
    doubts_protection: bool = False
    doubts_priority: bool = False

    def denies(self, feature: str, direction: Direction) -> bool:
        """Check whether the code says that a feature is not enforced in a direction."""
        return feature in self.features and direction in self.directions


_EGRESS = frozenset({Direction.TX})
_INGRESS = frozenset({Direction.RX})
_EFFECTS: Final = {
    "pending": Effect(features=_FEATURES),
    "not-enforced": Effect(features=_FEATURES, is_unapplied=True),
    "not-enforced-guarantees": Effect(features=_FEATURES, scope=Scope.GUARANTEES),
    "not-enforced-ingress": Effect(features=_FEATURES, directions=_INGRESS, is_by_design=True),
    "ingress-partly-covered": Effect(is_by_design=True),
    "tunnel-hides-levels": Effect(
        features=frozenset({"level"}), directions=_EGRESS, scope=Scope.PODS_BELOW_L0, is_node_wide=True
    ),
    "ebpf-ingress-may-bypass": Effect(
        features=_FEATURES, directions=_INGRESS, scope=Scope.UNVERIFIED_PODS, basis=Basis.GUESS
    ),
    "program-may-bypass": Effect(basis=Basis.GUESS),
    "xdp-may-bypass": Effect(basis=Basis.GUESS),
    SHAPING_BYPASSED: Effect(basis=Basis.TRAFFIC),
    "direct-packets": Effect(basis=Basis.TRAFFIC, yields_to_verdict=True),
    "level-crowded": Effect(basis=Basis.TRAFFIC),
    "guarantee-missed": Effect(basis=Basis.TRAFFIC, doubts_protection=True),
    "total-not-reached": Effect(doubts_protection=True),
    "total-above-nic-speed": Effect(doubts_protection=True),
    "allowance-exceeded": Effect(doubts_protection=True),
    "bond-member-full": Effect(doubts_protection=True),
    "host-downloads-unshaped": Effect(doubts_protection=True),
    "unclassed-past-the-stack": Effect(basis=Basis.TRAFFIC),
    "counters-disagree": Effect(basis=Basis.TRAFFIC),
    "limit-escaped": Effect(basis=Basis.TRAFFIC, is_echo=True),
    "claimed-unclassed": Effect(basis=Basis.TRAFFIC, is_echo=True),
    "claimed-unclassed-ingress": Effect(basis=Basis.TRAFFIC, is_echo=True),
    "class-set-by-others": Effect(is_node_wide=True, doubts_priority=True),
    "shared-limits-ignored": Effect(is_node_wide=True),
    "terway-not-verified": Effect(is_node_wide=True, doubts_priority=True),
    "within-node-ignored": Effect(is_node_wide=True),
    "within-node-pods-only": Effect(is_node_wide=True),
    "source-away": Effect(is_logged_elsewhere=True),
    "source-missing": Effect(is_logged_elsewhere=True),
    "state-not-kept": Effect(is_logged_elsewhere=True),
    "state-set-aside": Effect(is_logged_elsewhere=True),
    "metrics-not-served": Effect(is_logged_elsewhere=True),
    "monitor-failed": Effect(is_logged_elsewhere=True),
    "not-applied": Effect(is_logged_elsewhere=True),
    "repair-backoff": Effect(is_logged_elsewhere=True),
}


@cache
def effect_of(code: str) -> Effect:
    """Return a code's row, or else apply the rule for `not-enforced` and its suffixes (docs/writing-a-backend.md)."""
    _, marker, suffix = code.rpartition("not-enforced")
    if code in _EFFECTS or not marker:
        return _EFFECTS.get(code, Effect())
    words = frozenset(filter(None, suffix.split("-")))
    if words - _FEATURES - {"egress", "ingress"}:
        return Effect(features=_FEATURES)
    directions = frozenset(direction for direction in Direction if direction.pod_word in words)
    return Effect(features=(words & _FEATURES) or _FEATURES, directions=directions or frozenset(Direction))
