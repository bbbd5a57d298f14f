"""Receive windows in the status API."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeWindowsWire:
    """Whether the node lowers receive windows.

    `state` is `active`, `standby`, `off` or `unavailable`, and `reason` says why it is not `active`, or why some
    receivers are left out although it is.
    `bounded_share` is the part of the recent downloads that windows bound, or null without any. It covers the pods in
    L2, the heavy receivers in L1 and L0, and the host. With `only_l2`, the setting `loop.receiveWindows` is `l2`.
    """

    state: str
    reason: str
    bounded_share: float | None
    only_l2: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class LeftAloneWire:
    """A part of a pod's downloads that windows do not bound.

    `cause` is `no-service`, `not-tcp`, `unknown-scale`, `table-full`, `options`, `ignored`, `stalled`,
    `host`, `rule` or `unseen`, and `text` explains it.
    """

    cause: str
    share: float
    text: str


@dataclass(frozen=True, slots=True, kw_only=True)
class UnshapedWindowsWire:
    """How much of the host's recent unshaped TCP downloads windows bound. `left_alone` has the rest, largest first.

    Other protocols, slow connections and the critical services that netqos spares are not counted.
    """

    bounded_share: float
    left_alone: list[LeftAloneWire]


@dataclass(frozen=True, slots=True, kw_only=True)
class PodWindowsWire:
    """How much of a pod's recent downloads windows bound. `bounded_share` is null if it has none.

    `left_alone` has the rest, largest first. `node` is the state of the node's windows. `unshaped` is set only for
    `host:downloads`, and only if the host has lately received much outside that class.
    """

    bounded_share: float | None
    left_alone: list[LeftAloneWire]
    node: NodeWindowsWire
    unshaped: UnshapedWindowsWire | None
