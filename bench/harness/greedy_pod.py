"""A pod that sends or receives as fast as TCP allows."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from netqos.model.levels import Direction
from netqos.rig.buffered import BufferedFlow
from netqos.rig.node import Rig

_BUFFER_BYTES = 16 << 20
"""The default of 4 MB would limit a flow to less than 2 Gbit/s at a round trip of 20 ms."""


@contextmanager
def greedy_pod(rig: Rig, pod: str, direction: Direction, congestion: str = "cubic") -> Iterator[None]:
    """Run one connection between a pod and the wire, without waiting for its handshake."""
    sender, receiver = (rig.pod(pod), rig.wire) if direction is Direction.TX else (rig.wire, rig.pod(pod))
    flow = BufferedFlow(sender, receiver, streams=1, congestion=congestion, buffer_bytes=_BUFFER_BYTES)
    flow.start(wait_s=0)
    try:
        yield
        flow.check()
    finally:
        flow.stop()
