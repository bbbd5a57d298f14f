"""Keep the bridge port of each address, as `netqos.linux.network.pod_devices` finds it.

This is needed only for limiters, and if some port cannot be redirected to the IFB.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from netqos.linux.network.peer_addresses import PeerAddresses
from netqos.linux.network.pod_devices import bind_addresses, pod_pairs
from netqos.linux.network.topology import Device, Routes
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.topology import Hook
from netqos_tc.plan.ingress import obstacle

RECHECK_S: Final = 2.0


class BridgePorts:
    """The last known bridge port of each address.

    Ports are read even if all can be redirected while `has_limiters` is set, or `wanted` has addresses.
    """

    def __init__(self, monotonic: Callable[[], float]) -> None:
        """Open a socket in the current network namespace."""
        self.has_limiters = False
        self.wanted: frozenset[str] = frozenset()
        self._peers = PeerAddresses(monotonic)
        self._read_at_s = 0.0
        self._known: Mapping[str, int] = {}
        self._inputs: object = None

    def close(self) -> None:
        """Close the socket."""
        self._peers.close()

    async def read(
        self, devices: Mapping[int, Device], routes: Routes, hooks: Mapping[int, Hook], now_s: float
    ) -> Mapping[str, int]:
        """Return the port of each address, or nothing if the ports are not needed."""
        self._read_at_s = now_s
        is_needed = self.wanted or self.has_limiters or has_blocked_port(devices, hooks)
        ports = {index: device for index, device in devices.items() if device.master} if is_needed else {}
        pairs = pod_pairs(ports, ())
        behind = await self._peers.read(pairs)
        if (inputs := (ports, behind, routes if ports else None)) != self._inputs:
            self._inputs = inputs
            # A pod must not shed its limiter by hiding its address.
            kept = {
                address: port
                for address, port in self._known.items()
                if address in self.wanted and port in pairs
            }
            self._known = kept | bind_addresses(
                pairs, routes=routes, earlier=self._known, behind=behind, devices=ports
            )
        return self._known

    async def has_changed(self, observed: TcObserved, now_s: float) -> bool:
        """Reread the ports, at most once per `RECHECK_S`, and return whether the address-to-port map changed."""
        if now_s - self._read_at_s < RECHECK_S:
            return False
        before = self._known
        return await self.read(observed.devices, observed.routes, observed.hooks, now_s) != before


def has_blocked_port(devices: Mapping[int, Device], hooks: Mapping[int, Hook]) -> bool:
    """Check whether some bridge port cannot be redirected to the IFB."""
    return any(
        obstacle(hooks[ifindex]) for ifindex, device in devices.items() if device.master and ifindex in hooks
    )
