"""Start and end a rig's pods in the order of a kubelet, its runtime and libcni, one stage at a time."""

import enum
import json
import socket
from dataclasses import dataclass, field

from netqos.rig.networks import Attachment
from netqos.rig.wiring import BRIDGE
from testbed.namespaces.foreign import limit_as_cni


class Stage(enum.IntEnum):
    LISTED = enum.auto()  # Pending, without an address
    CONNECTED = enum.auto()  # the chain's first plugin has run
    CACHED = enum.auto()  # the chain has ended, and libcni has written its result
    RUNNING = enum.auto()
    TERMINATING = enum.auto()
    DISCONNECTED = enum.auto()  # the status still has the address
    REMOVED = enum.auto()


@dataclass
class Pod:
    name: str
    uid: str
    has_bandwidth_plugin: bool
    stage: Stage = Stage.LISTED
    addresses: tuple[str, ...] = field(default=())


class Kubelet:
    """`results` is libcni's folder."""

    def __init__(self, rig, kube):
        self.results = rig.folder / "results"
        self.results.mkdir()
        self.pods = {}
        self._rig, self._kube = rig, kube

    def create(self, name, *, annotations=None, has_bandwidth_plugin=False, until=Stage.LISTED):
        created = self._kube.create_pod(name, phase=None, annotations=annotations)
        self.pods[name] = Pod(name, created["metadata"]["uid"], has_bandwidth_plugin)
        self.advance(name, until)

    def advance(self, name, until):
        pod = self.pods[name]
        while pod.stage < until:
            pod.stage = Stage(pod.stage + 1)
            self._enter(pod)

    def _enter(self, pod):
        match pod.stage:
            case Stage.CONNECTED:
                self._rig.add_pod(pod.name)
                pod.addresses = self._rig.addresses(pod.name)
            case Stage.CACHED:
                if pod.has_bandwidth_plugin:  # raises if netqos has taken the place of its qdiscs
                    limit_as_cni(self._rig, pod.name, tx="500mbit", rx="500mbit", ifb=self._ifb(pod))
                self._file(pod).write_text(json.dumps(self._result(pod)))
            case Stage.RUNNING:
                self._kube.report_pod(pod.name, ips=pod.addresses, phase="Running")
            case Stage.TERMINATING:
                self._kube.terminate_pod(pod.name)
            case Stage.DISCONNECTED:
                if pod.has_bandwidth_plugin:
                    self._rig.node.run(["ip", "link", "delete", self._ifb(pod)])
                self._rig.remove_pod(pod.name)
                self._file(pod).unlink(missing_ok=True)
            case Stage.REMOVED:
                self._kube.remove_pod(pod.name)
                del self.pods[pod.name]

    def _ifb(self, pod):
        return f"bwp{self._rig.number(pod.name)}"

    def _file(self, pod):
        return self.results / f"pods-sandbox{self._rig.number(pod.name)}-eth0"

    def _result(self, pod):
        namespace = self._rig.pod(pod.name)
        bridge = [BRIDGE] if self._rig.network.attachment is Attachment.BRIDGE else []
        return cached_result(pod.uid, pod.addresses, devices=[*bridge, namespace.link])


def cached_result(uid, addresses, *, devices, interface="eth0"):
    """Return libcni's `cachedInfo` (libcni/api.go) for the result of the bridge or ptp plugin."""
    return {
        "kind": "cniCacheV1",
        "containerId": "sandbox",
        "config": "e30=",
        "ifName": interface,
        "networkName": "pods",
        "cniArgs": [["IgnoreUnknown", "1"], ["K8S_POD_UID", uid]],
        "capabilityArgs": {"io.kubernetes.cri.pod-annotations": {"secret": "not for the log"}},
        "result": {
            "cniVersion": "1.0.0",
            "dns": {},
            "interfaces": [
                *({"name": device} for device in devices),
                {"name": interface, "sandbox": "/var/run/netns/cni-1"},
            ],
            "ips": [
                {"address": f"{address}/{64 if ':' in address else 16}", "interface": len(devices)}
                for address in addresses
            ],
        },
    }


class Connection:
    """A TCP connection between a pod and the wire that counts the bytes sent each way."""

    def __init__(self, rig, name):
        with rig.wire.entered():
            server = socket.create_server((rig.wire.address, 0))
        with server:
            with rig.pod(name).entered():
                near = socket.create_connection(server.getsockname(), timeout=60)
            self._ends = near, server.accept()[0]
        for end in self._ends:
            end.settimeout(60)
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._unread = 0

    def send(self):
        self._unread += 1
        for end in self._ends:
            end.sendall(b"x")

    def receive_all(self):
        """Raise unless everything that was sent arrives."""
        for end in self._ends:
            missing = self._unread
            while missing:
                received = end.recv(missing)
                assert received, "the connection was closed"
                missing -= len(received)
        self._unread = 0

    def exchange(self, count):
        for _ in range(count):
            self.send()
            self.receive_all()

    def close(self):
        for end in self._ends:
            end.close()
