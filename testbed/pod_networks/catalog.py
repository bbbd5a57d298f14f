"""The pod networks on which the default installation must work."""

import contextlib
from collections.abc import Callable
from dataclasses import dataclass, field

from netqos.rig.namespaces import Namespace
from netqos.rig.networks import (
    FAMILIES,
    NETWORKS,
    OUTSIDE,
    REMOTE_POD,
    REMOTE_PODS,
    WIRE,
    Network,
    overlay_bytes,
)
from netqos.rig.node import Rig
from testbed.bpf.programs import compiled
from testbed.features import find
from testbed.namespaces.foreign import limit_as_calico
from testbed.pod_networks import calico, cilium, ovn


@dataclass(frozen=True)
class Peer:
    """An address on another machine, and the bytes that a tunnel adds to each frame on the way there."""

    namespace: Namespace
    address: str
    tunnel_bytes: int = 0
    service: str = ""
    """The address to which pods connect instead, if any."""

    @property
    def family(self):
        return 6 if ":" in self.address else 4


@dataclass(frozen=True)
class Node:
    """A built node. `restart` restarts or reloads its CNI."""

    rig: Rig
    peers: list[Peer]
    mtu: int
    restart: Callable[[], None] | None = None


def outside(rig, families=None):
    return [Peer(rig.wire, WIRE.host(OUTSIDE, family)) for family in families or rig.network.families]


def remote_pod(namespace, tunnel_bytes, families=FAMILIES):
    return [Peer(namespace, REMOTE_PODS.host(REMOTE_POD, family), tunnel_bytes) for family in families]


@contextlib.contextmanager
def _plain(rig):
    families = rig.network.families
    remote = remote_pod(rig.remote, overlay_bytes(families[0]), families) if rig.remote else []
    yield Node(rig, outside(rig) + remote, rig.network.mtu)


@contextlib.contextmanager
def _cilium(rig, *, overlay, endpoint_routes=False):
    kind = "tcx" if find("tcx").is_present else "clsact"
    programs = compiled(cilium.SOURCE, rig.folder)
    with cilium.installed(
        rig, programs, kind=kind, overlay=overlay, endpoint_routes=endpoint_routes
    ) as reload:
        remote = remote_pod(rig.wire, overlay_bytes(4)) if overlay else []
        yield Node(rig, outside(rig) + remote, cilium.MTU, reload)


@contextlib.contextmanager
def _calico(rig):
    """The last pod was created with kubernetes.io/egress-bandwidth, so its device has Calico's ingress qdisc."""
    assert limit_as_calico(rig, list(rig.pods)[-1], tx="50mbit")
    yield Node(rig, outside(rig), rig.network.mtu)


@contextlib.contextmanager
def _calico_ebpf(rig):
    with calico.installed(rig, kind="tcx" if find("tcx").is_present else "clsact"):
        yield Node(rig, outside(rig), rig.network.mtu)


@contextlib.contextmanager
def _ovn(rig):
    yield Node(rig, outside(rig, [4]) + remote_pod(rig.wire, ovn.GENEVE_BYTES), ovn.MTU, ovn.Ovn(rig).restart)


@dataclass(frozen=True)
class PodNetwork:
    """A rig's network, the CNI that is installed on it with its `options`, and the backend that suits it."""

    network: Network
    install: Callable = _plain
    options: dict = field(default_factory=dict)
    backend: str = "tc"
    needs: tuple[str, ...] = ("htb", "ifb", "nft-fib")

    @property
    def features(self):
        return ("veth", "bpf", "nft", *self.network.features, *self.needs)

    @contextlib.contextmanager
    def node(self, pods):
        with Rig(pods, network=self.network) as rig, self.install(rig, **self.options) as node:
            yield node

    @contextlib.contextmanager
    def build(self, pods):
        """Yield only the rig."""
        with self.node(pods) as node:
            yield node.rig


def _beside_cilium(**options):
    return PodNetwork(Network(masquerade=True, services=True), _cilium, options, "ebpf", ("vxlan",))


POD_NETWORKS = {
    **{
        name: PodNetwork(NETWORKS[name])
        for name in ("routed", "bridge", "vxlan-masquerade", "ipv6", "macvlan")
    },
    "calico": PodNetwork(
        NETWORKS["routed-masquerade"], _calico, needs=("htb", "ifb", "tbf", "nft-fib", "nft-egress")
    ),
    "calico-ebpf": PodNetwork(Network(families=(4,)), _calico_ebpf, backend="ebpf", needs=()),
    "cilium": _beside_cilium(overlay=True),
    "cilium-native": _beside_cilium(overlay=False),
    "cilium-endpoint-routes": _beside_cilium(overlay=True, endpoint_routes=True),
    "ovn": PodNetwork(Network(), _ovn, backend="ebpf", needs=("openvswitch", "geneve")),
}
