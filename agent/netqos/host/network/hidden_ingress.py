"""Detect that `bpf_redirect_peer` has delivered packets to any pod, so that its host-side device did not count them.

A CNI may do so for only some pods or connections. One pod is enough, because its hidden ingress would otherwise pass
for the host's. The counters cover a pod's whole life, so the answer stays the same while the pod pauses.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from typing import Final

from netqos.linux import bpf
from netqos.linux.netlink import RequestFailed
from netqos.linux.network.links import Link, LinkTraffic
from netqos.linux.reader import NetworkReader

SAMPLED_DEVICES: Final = 20
"""Each device takes a request, so more than these take turns."""

MIN_ANSWERS: Final = 100
"""The packets that pods must have sent before it counts that they received few."""

_MAX_ACK_BYTES: Final = 100
"""A frame with a bare TCP ACK and timestamps has 66 bytes, or 86 over IPv6."""


class HiddenIngress:
    """Compares the two ends of the pods' links. Before Linux 6.7, it infers the answer from the host's ends."""

    def __init__(self, reader: NetworkReader) -> None:
        """The caller closes `reader`."""
        self._reader = reader
        self._skipped_device = 0
        self._turn = 0

    async def exists(self, devices: Sequence[Link], traffic: Mapping[int, LinkTraffic]) -> bool:
        """Check the pods' host-side `devices`, given their recent counters. Raises one of `READ_ERRORS`."""
        if not bpf.counts_peer_redirects():
            return answer_unseen_packets([traffic[device.index] for device in devices])
        if self._skipped_device in traffic:
            return True
        self._turn += 1
        turns = len(devices) // SAMPLED_DEVICES + 1
        for device in devices[self._turn % turns :: turns]:
            with contextlib.suppress(RequestFailed):  # the pod is gone
                if await self._was_skipped(device):
                    self._skipped_device = device.index
                    return True
        return False

    async def _was_skipped(self, device: Link) -> bool:
        received_bytes = await self._reader.peer_received_bytes(device)
        # The host's end must be read last, or the packets between the two reads would count as skipped.
        traffic = await self._reader.traffic([device.index])
        return any(received_bytes > sent_bytes for _received, (sent_bytes, _packets) in traffic.values())


def answer_unseen_packets(host_ends: Sequence[LinkTraffic]) -> bool:
    """Check whether the pods together, or one that sends little but ACKs, answer what they never appear to receive."""
    all_answers = all_received = 0
    for (answer_bytes, answers), (_received_bytes, received) in host_ends:
        if _is_one_sided(answers, received=received) and answer_bytes <= _MAX_ACK_BYTES * answers:
            return True
        all_answers += answers
        all_received += received
    return _is_one_sided(all_answers, received=all_received)


def _is_one_sided(answers: int, *, received: int) -> bool:
    return answers >= max(MIN_ANSWERS, 2 * received)
