"""Find the pod devices whose CNI chain may still be running. No backend may give those a qdisc.

The bandwidth plugin adds a root and an `ingress` qdisc. If the device already has a root qdisc or clsact, the kernel
refuses them, and the pod fails to start.

The CNI's result marks the end of a chain. Without one, as for an unmanaged container, the device's age and traffic
decide.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Final

from netqos.backend.identity import subject_of
from netqos.linux.network.link_kinds import POD_KINDS
from netqos.linux.network.peer_addresses import PeerAddresses
from netqos.linux.network.topology import Device, Routes, Topology
from netqos.linux.reader import NetworkReader
from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.health import Finding, info
from netqos.model.ids import WORKLOAD_PREFIX

FRESH_S: Final = 2.0
"""The kubelet may hear of a pod before the agent does, and other runtimes announce nothing."""

MAX_CHAIN_S: Final = 240.0
"""The kubelet's default timeout for creating a sandbox."""

MIN_SENT_PACKETS: Final = 100
"""A namespace that has sent this many runs a container. Its plugins cause about ten, for ARP, MLD and NDP."""


class Stage(enum.Enum):
    """What a device itself shows about its chain."""

    FRESH = enum.auto()  # younger than FRESH_S
    QUIET = enum.auto()  # it may be a pod's whose chain is slow
    SETTLED = enum.auto()  # it has sent MIN_SENT_PACKETS, or is older than MAX_CHAIN_S


@dataclass(frozen=True, slots=True)
class Pair:
    """The node's end of a veth or netkit pair. `addresses` were found behind it, if it has no host route."""

    stage: Stage
    addresses: frozenset[str] = frozenset()


class PairTracker:
    """Follows the node's pairs. Only the `watched` ones, for which a plan waits, are polled."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        """Open the sockets in the calling thread's network namespace."""
        self.watched: frozenset[int] = frozenset()
        self._monotonic = monotonic
        self._peers = PeerAddresses(monotonic)
        self._reader = NetworkReader()
        self._devices: Mapping[int, Device] = {}
        self._routed: Collection[int] = ()
        self._first_seen_s: dict[int, float] | None = None
        self._pairs: Mapping[int, Pair] = {}

    def close(self) -> None:
        """Close the sockets."""
        self._peers.close()
        self._reader.close()

    @property
    def has_new_devices(self) -> bool:
        """Whether a plugin may be changing one of the pairs of the last `read`."""
        return bool(self.watched) or any(pair.stage is Stage.FRESH for pair in self._pairs.values())

    async def read(self, devices: Mapping[int, Device], routes: Routes) -> Mapping[int, Pair]:
        """Return the pairs by ifindex. Those of the first call have an unknown age, and do not count as fresh."""
        now_s = self._monotonic()
        self._devices = {ifindex: device for ifindex, device in devices.items() if _is_pair(device)}
        earlier = self._first_seen_s
        self._first_seen_s = {
            ifindex: now_s - FRESH_S if earlier is None else earlier.get(ifindex, now_s)
            for ifindex in self._devices
        }
        self._routed = routes.host_devices()
        self._pairs = {
            ifindex: await self._update(ifindex, now_s - seen_s)
            for ifindex, seen_s in self._first_seen_s.items()
        }
        return self._pairs

    async def has_changed(self) -> bool:
        """Check whether a watched device has advanced since `read`."""
        first_seen_s = self._first_seen_s or {}
        for ifindex in self.watched & first_seen_s.keys():
            if await self._update(ifindex, self._monotonic() - first_seen_s[ifindex]) != self._pairs[ifindex]:
                return True
        return False

    async def _update(self, ifindex: int, age_s: float) -> Pair:
        pair = self._pairs.get(ifindex, Pair(Stage.FRESH))
        if pair.stage is Stage.SETTLED:
            return pair
        namespace = self._devices[ifindex].peer_namespace
        if not pair.addresses and ifindex not in self._routed and namespace is not None:
            pair = replace(pair, addresses=await self._peers.addresses(namespace))
        if age_s < FRESH_S:
            return pair
        is_settled = age_s >= MAX_CHAIN_S or (ifindex in self.watched and await self._has_sent(ifindex))
        stage = Stage.SETTLED if is_settled else Stage.QUIET
        return pair if stage is pair.stage else replace(pair, stage=stage)

    async def _has_sent(self, ifindex: int) -> bool:
        """Check the packets that the node's end has received, which are those that the pod has sent."""
        traffic = await self._reader.traffic([ifindex])
        return any(packets >= MIN_SENT_PACKETS for (_bytes, packets), _sent in traffic.values())


@dataclass(frozen=True, slots=True, kw_only=True)
class NewDevices:
    """Sets of ifindexes.

    - `unfinished`: their chain may still be running.
    - `starting`: their pod is known and `is_starting`.
    - `unknown`: on a Kubernetes node, they have a host route and belong to no known pod. Like the unknown ports of
      the pods' bridge, their ingress counts as unclassified.

    `pods` has the pods behind each pair. A pod on a bridge whose port is not known is listed under the bridge.
    """

    unfinished: frozenset[int] = frozenset()
    starting: frozenset[int] = frozenset()
    unknown: frozenset[int] = frozenset()
    pods: Mapping[int, list[DesiredPod]] = field(default_factory=dict)

    def findings(self, withheld: Collection[int], topology: Topology) -> Iterator[Finding]:
        """Report the pods that are, or may be, behind the devices that a backend leaves alone."""
        bridges = {topology.devices[port].master for port in withheld if port not in self.pods}
        for ifindex in sorted({*withheld, *bridges}):
            message = (
                f"not enforced: its ingress; a CNI may still be setting up {topology.device_name(ifindex)}"
            )
            yield from (
                info("not-enforced-ingress", subject_of(pod), message) for pod in self.pods.get(ifindex, ())
            )


def find(desired: DesiredState, topology: Topology, pairs: Mapping[int, Pair]) -> NewDevices:
    """Match the pairs with the desired pods. No I/O."""
    behind: dict[str, set[int]] = {}
    for ifindex, pair in pairs.items():
        for address in pair.addresses:
            behind.setdefault(address, set()).add(ifindex)
    uplinks = {uplink.index for uplink in desired.uplinks}
    pods: dict[int, list[DesiredPod]] = {}
    # After a reboot the pods still list their old addresses, so an address alone does not show that one is connected.
    is_pod_awaited = not desired.complete
    for pod in desired.pods:
        routed = set(_routed_devices(pod, topology.routes))
        own = (routed & pairs.keys()).union(*(behind.get(address, ()) for address in pod.addresses))
        is_pod_awaited |= not own and _is_kubernetes(pod) and not pod.host_network
        for ifindex in own or routed:
            pods.setdefault(ifindex, []).append(pod)
    others = pairs.keys() - uplinks
    has_kubernetes = any(map(_is_kubernetes, desired.pods))
    return NewDevices(
        unfinished=frozenset(
            ifindex
            for ifindex in others
            if _is_unfinished(pairs[ifindex].stage, pods.get(ifindex, ()), is_pod_awaited=is_pod_awaited)
        ),
        starting=frozenset(
            ifindex for ifindex in others if any(pod.is_starting for pod in pods.get(ifindex, ()))
        ),
        unknown=frozenset((others - pods.keys()) & topology.routes.host_devices() if has_kubernetes else ()),
        pods=pods,
    )


def _is_unfinished(stage: Stage, pods: Collection[DesiredPod], *, is_pod_awaited: bool) -> bool:
    if not pods:
        return stage is Stage.FRESH or (stage is Stage.QUIET and is_pod_awaited)
    # An address in a pod's status can be that of an earlier sandbox, which a new one has just been given.
    return stage is Stage.FRESH and all(_is_kubernetes(pod) and not pod.is_starting for pod in pods)


def _is_pair(device: Device) -> bool:
    """A pair with both ends on the node counts only as a port: Docker moves the other end after adding it."""
    return device.kind in POD_KINDS and (device.peer_namespace is not None or device.master != 0)


def _is_kubernetes(pod: DesiredPod) -> bool:
    return not pod.uid.startswith(WORKLOAD_PREFIX)


def _routed_devices(pod: DesiredPod, routes: Routes) -> Iterator[int]:
    for address in pod.addresses:
        try:
            if device := routes.device(address):
                yield device
        except ValueError:  # reported as bad-address
            continue
