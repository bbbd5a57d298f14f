"""Receive windows in the status API."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeWindowsWire:
    """Whether the node lowers the receive windows of L2's pods.

    `state` is `active`, `standby`, `off` or `unavailable`, and `reason` says why it is not `active`, or why some pods
    are left out although it is.
    `bounded_share` is the part of L2's recent downloads that windows bound, or null without any.
    """

    state: str
    reason: str
    bounded_share: float | None


@dataclass(frozen=True, slots=True, kw_only=True)
class LeftAloneWire:
    """A part of a pod's downloads that windows do not bound.

    `cause` is `no-service`, `not-tcp`, `unknown-scale`, `table-full`, `distant`, `options`, `ignored`, `stalled`,
    `host`, `rule` or `unseen`, and `text` explains it.
    """

    cause: str
    share: float
    text: str


@dataclass(frozen=True, slots=True, kw_only=True)
class PodWindowsWire:
    """How much of an L2 pod's recent downloads windows bound. `bounded_share` is null if it has none.

    `left_alone` has the rest, largest first. `node` is the state of the node's windows.
    """

    bounded_share: float | None
    left_alone: list[LeftAloneWire]
    node: NodeWindowsWire
