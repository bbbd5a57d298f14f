"""Measure the ingress that `bpf_redirect_peer` hands to pods past their host-side devices.

It shows as more bytes received by the pod's end than the host's end has sent (`bpf.counts_peer_redirects`).
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection
from typing import Final

from netqos.host.network.pod_traffic import DeviceReading
from netqos.linux.netlink import NetlinkSocket, RequestFailed
from netqos.linux.network import links
from netqos.model.ids import PodUid

SAMPLED_PODS: Final = 20
"""Each pod takes a request, so those that show no sign of skipping take turns."""


class SkippedIngress:
    """Reads the counters of the pods' own ends, without entering their namespaces."""

    def __init__(self) -> None:
        """Open a socket in the current network namespace."""
        self._route = NetlinkSocket.route()
        self._surplus_bytes: dict[int, int] = {}
        self._skipping: Collection[PodUid] = ()
        self._turn = 0

    def close(self) -> None:
        """Close the socket."""
        self._route.close()

    async def take(self, reading: DeviceReading, likely: Collection[PodUid]) -> dict[PodUid, int]:
        """Return the bytes that skipped each pod's devices since it was last read, if any. `likely` are always read."""
        self._turn += 1
        turns = len(reading.devices) // SAMPLED_PODS + 1
        known = self._surplus_bytes
        self._surplus_bytes = {index: known[index] for index in known.keys() & reading.traffic.keys()}
        skipped_by_pod: dict[PodUid, int] = {}
        for place, (uid, own) in enumerate(reading.devices.items()):
            if uid in likely or uid in self._skipping or (place + self._turn) % turns == 0:
                with contextlib.suppress(RequestFailed):  # the pod is gone
                    if skipped_bytes := sum([await self._increase(index, reading) for index in own]):
                        skipped_by_pod[uid] = skipped_bytes
        self._skipping = skipped_by_pod
        return skipped_by_pod

    async def _increase(self, index: int, reading: DeviceReading) -> int:
        reply = await self._route.get(links.get_peer(reading.links[index]))
        received_bytes = links.decode_received_bytes(reply.body)
        surplus_bytes = self._surplus_bytes.get(index, 0)
        if received_bytes - reading.traffic[index][1][0] > surplus_bytes:
            # The host's end must be read last, or the packets between the two reads would count as skipped.
            reply = await self._route.get(links.get_traffic(index))
            _received, (sent_bytes, _packets) = links.decode_traffic(reply.body)
            surplus_bytes = max(surplus_bytes, received_bytes - sent_bytes)
        before = self._surplus_bytes.get(index, surplus_bytes)
        self._surplus_bytes[index] = surplus_bytes
        return surplus_bytes - before
