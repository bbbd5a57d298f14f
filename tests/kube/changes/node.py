"""A node of namespaces whose daemon has the chart's capabilities and watches a real API server."""

import contextlib
import json

from netqos.rig.daemon import netqosctl
from netqos.rig.networks import NETWORKS
from netqos.rig.node import Rig
from testbed.apiserver.launch import write_kubeconfig
from testbed.faults.relay import Relay
from testbed.pod_networks.catalog import Peer
from testbed.rates import at_most
from tests.kube.changes.kubelet import Kubelet
from tests.system.podnetworks.installation import LIMIT_BPS, installed
from tests.system.podnetworks.streams import Streams

LIMITED = dict.fromkeys(("koordinator.sh/egress-bandwidth", "koordinator.sh/ingress-bandwidth"), "1M")
KERNEL = ("veth", "bridge", "bpf", "htb", "tbf", "u32", "ifb", "nft-fib", "nft-egress")


class Node:
    def __init__(self, rig, kube, daemon, kubeconfig):
        self.rig, self.kube, self.daemon = rig, kube, daemon
        self.kubelet = Kubelet(rig, kube)
        self._kubeconfig = kubeconfig
        self.configure()

    def configure(self, *, node=(), results=None, **sections):
        paths = self.daemon.paths
        self.daemon.configure(
            {
                "node": {"name": self.kube.node, "bandwidth": {"tx": "30M", "rx": "30M"}, **dict(node)},
                "kubernetes": {"enable": True, "kubeconfig": str(self._kubeconfig)},
                "paths": {
                    "net": str(paths.net),
                    "socket": str(paths.socket),
                    "state": str(paths.state),
                    "cniResults": str(results or self.kubelet.results),
                },
                **sections,
            }
        )

    def start(self):
        self.daemon.start()
        self.daemon.client.wait_until("/v1/status", lambda status: status["ready"])

    def run(self, command, **options):
        return self.rig.node.run(command.split(), **options).stdout

    def ctl(self, *arguments):
        command = netqosctl(self.daemon, [*arguments, "--config", str(self.daemon.paths.config)])
        return self.rig.node.run(self.daemon.confined(command), check=False, timeout_s=300)

    def pods(self):
        return {pod["name"]: pod for pod in self.daemon.client.get("/v1/pods")["pods"]}

    def is_enforced(self, name):
        enforcers = self.daemon.enforcers([name])
        return bool(enforcers) and () not in enforcers

    def events(self):
        lines = self.daemon.paths.log.read_text().splitlines()
        return [json.loads(line) for line in lines if line.startswith("{") and line.endswith("}")]

    def streams(self, name):
        return Streams(self.rig, {name: Peer(self.rig.wire, self.rig.wire.address)})

    def assert_limited(self, name):
        """Offer a pod three times the limit of `LIMITED` in both directions."""
        with self.streams(name) as streams:
            streams.assert_each(at_most(1.05 * LIMIT_BPS, burst_bytes=4000))
            assert all(streams.counters().values())


@contextlib.contextmanager
def kube_node(apiserver, kube, network):
    """Yield a node whose daemon has not been started."""
    access = apiserver.access
    with (
        Rig(network=NETWORKS[network]) as rig,
        Relay(rig, int(access.url.rpartition(":")[2])),
        installed(rig) as daemon,
    ):
        kubeconfig = write_kubeconfig(
            rig.folder / "kubeconfig", access.url, access.ca_file, token=access.token
        )
        yield Node(rig, kube, daemon, kubeconfig)
