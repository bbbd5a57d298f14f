"""Find the devices with an `ingress` qdisc on which nftables can safely redirect in place of clsact.

The IFB sets `tc_skip_classify` on each packet that it returns, and only a tc action clears it on the way out. After a
redirect by nftables the flag reaches the pod, where the packet skips packet sockets and ingress filters
(__netif_receive_skb_core). gVisor and Kata Containers receive through those, and would be cut off. gVisor removes the
addresses from the pod's namespace, and Kata adds a tap device to it.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from netqos.linux.network.peer_addresses import MAX_AGE_S, PeerAddresses
from netqos.linux.network.topology import Device
from netqos_tc.model.topology import Hook

_RECHECKS_PER_AGE: Final = 8
"""A runtime builds its sandbox soon after the CNI, without an event here. So a young device is checked more often."""


class _Verdict(NamedTuple):
    is_plain: bool
    first_seen_s: float
    expires_s: float


class SandboxDetector:
    """Inspects the namespaces behind the devices. It reads nothing on a node without `ingress` qdiscs."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        """Open a socket in the calling thread's network namespace."""
        self._monotonic = monotonic
        self._peers = PeerAddresses(monotonic)
        self._verdicts: dict[int, _Verdict] = {}

    def close(self) -> None:
        """Close the socket."""
        self._peers.close()

    async def plain_devices(self, devices: Mapping[int, Device], hooks: Mapping[int, Hook]) -> frozenset[int]:
        """Return the devices with an `ingress` qdisc whose pod receives through the kernel's own stack."""
        self._verdicts = {
            ifindex: await self._verdict(ifindex, namespace_id)
            for ifindex, hook in hooks.items()
            if hook.has_ingress and ifindex in devices
            if (namespace_id := devices[ifindex].peer_namespace) is not None
        }
        return frozenset(ifindex for ifindex, verdict in self._verdicts.items() if verdict.is_plain)

    async def _verdict(self, ifindex: int, namespace_id: int) -> _Verdict:
        now_s = self._monotonic()
        last = self._verdicts.get(ifindex)
        if last is not None and now_s < last.expires_s:
            return last
        has_addresses = bool(await self._peers.addresses(namespace_id))
        is_plain = has_addresses and "tun" not in await self._peers.link_kinds(namespace_id)
        first_seen_s = now_s if last is None else last.first_seen_s
        return _Verdict(
            is_plain, first_seen_s, now_s + min(MAX_AGE_S, (now_s - first_seen_s) / _RECHECKS_PER_AGE)
        )
