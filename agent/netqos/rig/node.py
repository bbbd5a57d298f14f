"""Build a node and its pods from network namespaces.

The default `Network` is routed, like Calico:

    wire (external peer) -- up0 (uplink) -- node -- one veth pair per pod

For example:

    with Rig(pods=("web", "batch")) as rig:
        rig.node.run(["tc", "qdisc", "show", "dev", rig.uplink])
        rig.pod("web").popen(["iperf3", "--client", rig.wire.address])

The host's own network is untouched. The namespaces and their processes are removed on exit, on an exception and on
Ctrl-C; after SIGKILL, the next rig removes them.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import IO, Any, ParamSpec, Self, TypeVar

from netqos.errors import Unsupported
from netqos.host.cgroups.lookup import Cgroups
from netqos.rig.devices import connect_remote
from netqos.rig.namespaces import (
    Namespace,
    can_make_namespaces,
    find_orphans,
    make_folder,
    owned_name,
    reexec_in_user_namespace,
    sweep,
)
from netqos.rig.networks import (
    FAMILIES,
    NEXT_HOP,
    NODE,
    OUTSIDE,
    REMOTE_POD,
    REMOTE_PODS,
    REMOTE_WIRE,
    ROUTED,
    SECOND_UPLINK,
    UPLINK,
    WIRE,
    Network,
    Subnet,
    pod_subnet,
    second_addresses,
)
from netqos.rig.processes import Call, CommandFailed
from netqos.rig.wiring import PodSite, Site, attach, build

P = ParamSpec("P")
T = TypeVar("T")

_JOIN = 'echo $$ > "$1/cgroup.procs"; shift; exec "$@"'

__all__ = [
    "Call",
    "CommandFailed",
    "Namespace",
    "Rig",
    "can_make_namespaces",
    "reexec_in_user_namespace",
    "sweep",
]
_FIRST_POD = 10
_MAX_PODS = 4000
# IPv6 duplicate address detection costs a second, router solicitations are noise in the counters.
_NO_IPV6_AUTOCONF = {
    "net/ipv6/conf/all/accept_dad": 0,
    "net/ipv6/conf/default/accept_dad": 0,
    "net/ipv6/conf/all/accept_ra": 0,
    "net/ipv6/conf/default/accept_ra": 0,
}
_FORWARDING = {"net/ipv4/ip_forward": 1, "net/ipv6/conf/all/forwarding": 1}


class HostPod:
    """A hostNetwork pod: a cgroup whose processes use the node's namespace and addresses."""

    link = ""

    def __init__(self, name: str, node: Namespace) -> None:
        """Create the cgroup. Raises `Unsupported` without a writable cgroup v2 hierarchy."""
        tree = cgroup_tree()
        self.cgroup = tree / owned_name(f"pod-{name}")
        self.name = node.name
        self.address = node.address
        self.address6 = node.address6
        self._node = node
        try:
            self.cgroup.mkdir()
        except OSError as failure:
            raise Unsupported(f"cannot create a cgroup: {failure.strerror}", subject=str(tree)) from failure

    @property
    def path(self) -> str:
        """The cgroup's path relative to the hierarchy's root, as used in the configuration."""
        return f"/{self.cgroup.name}"

    def popen(
        self,
        argv: Sequence[str],
        *,
        stdout: int | IO[Any] = subprocess.DEVNULL,
        stderr: int | IO[Any] = subprocess.DEVNULL,
    ) -> subprocess.Popen[bytes]:
        """Start a program in the cgroup."""
        return self._node.popen(self.joining(argv), stdout=stdout, stderr=stderr)

    def joining(self, argv: Sequence[str]) -> list[str]:
        """Return a command line that joins the cgroup and then executes `argv`."""
        return ["sh", "-c", _JOIN, "sh", str(self.cgroup), *argv]

    def fork(self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> Call[T]:
        """Start a function in a forked child in the cgroup."""

        def work() -> T:
            (self.cgroup / "cgroup.procs").write_text(str(os.getpid()), encoding="ascii")
            return function(*args, **kwargs)

        return self._node.fork(work)

    def call(self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a function in a forked child in the cgroup and return its result."""
        return self.fork(function, *args, **kwargs).result()

    def remove(self) -> None:
        """Kill the pod's processes and remove its cgroup."""
        remove_cgroup(self.cgroup)


def cgroup_tree() -> Path:
    """Return the cgroup v2 root, or raise `Unsupported` if none is mounted."""
    tree = Cgroups().hierarchy.tree
    if tree is None:
        raise Unsupported("no cgroup v2 is mounted", subject="/sys/fs/cgroup")
    return tree


def sweep_cgroups() -> None:
    """Remove the rig cgroups of dead owners."""
    with contextlib.suppress(Unsupported):
        for folder in find_orphans(cgroup_tree()):
            remove_cgroup(folder)


def remove_cgroup(folder: Path) -> None:
    """Remove a cgroup and its descendants, killing their processes. Idempotent."""
    for directory, _, _ in os.walk(folder, topdown=False):
        _remove_one(Path(directory))


def _remove_one(folder: Path) -> None:
    for _ in range(200):  # killed processes stay until they are reaped; retry for up to 2 s
        try:
            pids = (folder / "cgroup.procs").read_text(encoding="ascii").split()
            for pid in pids:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(int(pid), signal.SIGKILL)
            folder.rmdir()
        except FileNotFoundError:
            return
        except OSError:
            time.sleep(0.01)
        else:
            return


class Rig:
    """A context manager that owns the namespaces of one node and its pods.

    `folder` is a temporary folder for the caller's files. Links are veth pairs with kernel defaults (MTU 1500, GSO
    on, noqueue); `rp_filter` has the host's default value.
    """

    uplink = UPLINK

    def __init__(
        self, pods: Sequence[str] = (), *, host_pods: Sequence[str] = (), network: Network = ROUTED
    ) -> None:
        """Record the initial pods, the hostNetwork pods and the network. Building starts on entry."""
        self._initial_pods = tuple(pods)
        self._initial_host_pods = tuple(host_pods)
        self.network = network
        self._pods: dict[str, Namespace] = {}
        self._host_pods: dict[str, HostPod] = {}
        self._sites: dict[str, PodSite] = {}
        self._namespaces: list[Namespace] = []
        self._count = 0
        self._hop: Namespace | None = None
        self.folder = Path()

    def __enter__(self) -> Self:
        """Remove the leftovers of dead owners, then build the rig. A failed build is cleaned up."""
        try:
            sweep()
            sweep_cgroups()
            self.folder = make_folder("rig")
            self._build()
            for name in self._initial_pods:
                self.add_pod(name)
            for name in self._initial_host_pods:
                self._host_pods[name] = HostPod(name, self.node)
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Remove the rig."""
        self.close()

    @property
    def wire(self) -> Namespace:
        """The external peer, one hop from the uplink."""
        return self._namespaces[0]

    @property
    def node(self) -> Namespace:
        """The node, which holds the uplinks and the host end of each pod's veth pair."""
        return self._namespaces[1]

    @property
    def remote(self) -> Namespace | None:
        """The overlay's remote node, if there is one. It also holds its pod's addresses."""
        return self._namespaces[2] if self.network.overlay else None

    @property
    def hop(self) -> Namespace | None:
        """The switch between the uplink and the wire, if there is one (`netqos.rig.devices`)."""
        return self._hop

    @property
    def uplinks(self) -> tuple[str, ...]:
        """The node's uplinks. The first carries the default route."""
        return (UPLINK, SECOND_UPLINK)[: self.network.uplinks]

    @property
    def pods(self) -> Mapping[str, Namespace]:
        """The pods that have their own namespace, by name, in creation order."""
        return self._pods

    @property
    def host_pods(self) -> Mapping[str, HostPod]:
        """The hostNetwork pods, by name."""
        return self._host_pods

    def pod(self, name: str) -> Namespace:
        """Return a pod's namespace. Its interface is `eth0`, and `pod(name).link` is the node's end."""
        return self._pods[name]

    def place(self, name: str) -> Namespace | HostPod:
        """Return the object that starts processes in a pod of either kind."""
        return self._host_pods[name] if name in self._host_pods else self._pods[name]

    def addresses(self, name: str) -> tuple[str, ...]:
        """Return a pod's addresses, primary interface first. A hostNetwork pod has none."""
        if name in self._host_pods:
            return ()
        site = self._sites[name]
        return (*site.addresses, *second_addresses(site.network, site.number))

    def number(self, name: str) -> int:
        """Return a pod's host number, which is the same in every subnet."""
        return self._sites[name].number

    def add_pod(
        self, name: str, *, network: Network | None = None, connect: Callable[[PodSite], None] = attach
    ) -> Namespace:
        """Add a pod to the running node. Addresses are never reused.

        `network` puts a routed, macvlan or ipvlan pod beside those of the rig's own network. `connect` creates the
        pod's interface.
        """
        if name in self._pods:
            raise ValueError(f"pod {name!r} already exists")
        if self._count == _MAX_PODS:
            raise ValueError(f"a rig has at most {_MAX_PODS} pods")
        number = _FIRST_POD + self._count
        self._count += 1
        pod = self._make(f"pod-{name}", pod_subnet(network or self.network), number, link=f"pod{number}")
        site = PodSite(site=self._site, pod=pod, number=number, own_network=network)
        connect(site)
        self._pods[name] = pod
        self._sites[name] = site
        return pod

    def add_distant_peer(self) -> Namespace:
        """Add the one host behind the wire, which becomes its router. An overlay's remote node takes that place."""
        peer = self._make("distant", REMOTE_WIRE, NODE)
        self.wire.set_sysctls(_FORWARDING)
        connect_remote(self.network, wire=self.wire, remote=peer)
        return peer

    def remove_pod(self, name: str) -> None:
        """Remove a pod with its processes, devices and routes, as a container runtime does."""
        pod = self._pods.pop(name)
        self._namespaces.remove(pod)
        if pod.link in self.node.run(["ip", "-o", "link"]).stdout:
            self.node.run(["ip", "link", "del", pod.link])
        pod.remove()

    def close(self) -> None:
        """Remove the rig, deferring Ctrl-C until that is done. Idempotent."""
        with _uninterrupted():
            for pod in self._host_pods.values():
                pod.remove()
            for namespace in reversed(self._namespaces):
                namespace.remove()
            self._namespaces.clear()
            self._pods.clear()
            self._host_pods.clear()
            self._hop = None
            if self.folder != Path():
                shutil.rmtree(self.folder, ignore_errors=True)

    @property
    def _site(self) -> Site:
        return Site(network=self.network, wire=self.wire, node=self.node, remote=self.remote, hop=self._hop)

    def _make(self, role: str, subnet: Subnet, number: int, *, link: str = "") -> Namespace:
        address, address6 = (
            subnet.host(number, family) if family in self.network.families else "" for family in FAMILIES
        )
        with _uninterrupted():
            namespace = Namespace(role, address=address, address6=address6, link=link)
            self._namespaces.append(namespace)
        namespace.set_sysctls(_NO_IPV6_AUTOCONF)
        return namespace

    def _build(self) -> None:
        wire = self._make("wire", WIRE, OUTSIDE)
        self._make("node", WIRE, NODE).set_sysctls(_FORWARDING)
        if self.network.overlay:
            wire.set_sysctls(_FORWARDING)
            self._make("remote", REMOTE_PODS, REMOTE_POD)
        if self.network.hop:
            self._hop = self._make("hop", WIRE, NEXT_HOP)
        build(self._site)


@contextlib.contextmanager
def _uninterrupted() -> Iterator[None]:
    """Block SIGINT and SIGTERM during the block. Other threads than the main one need no protection."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT, signal.SIGTERM})
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)
