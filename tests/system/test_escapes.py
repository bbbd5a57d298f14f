"""A pod whose connections go through a transparent proxy on the node is reported, on both backends."""

import contextlib
import re
import socket

import pytest

from netqos.model.levels import Level
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import Daemon, document, netqosctl, workload
from netqos.rig.devices import batch
from netqos.rig.node import Rig
from netqos.rig.processes import run_tool
from netqos.rig.traffic import Datagrams, Traffic, UdpFlood
from testbed.waiting import wait_until

pytestmark = [pytest.mark.kernel("htb", "nft", "nft-tproxy", "ifb", "tbf", "bpf"), pytest.mark.timeout(240)]

PORT, PROXY_PORT, MARK = 5400, 15001, 0x200
LIMITS = {"egress": "1M"}
PROXIED_BPS = 20_000_000
SO_MAX_PACING_RATE = 47


def listen(namespace, port, *, transparent=False):
    with namespace.entered():
        listener = socket.socket()
    listener.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, transparent)
    listener.bind(("", port))
    listener.listen()
    return listener


def proxy(listener):
    """Relay one connection to its original destination, from the node's own address."""
    inner, _ = listener.accept()
    with socket.create_connection(inner.getsockname()) as outer:
        while data := inner.recv(1 << 16):
            outer.sendall(data)


def discard(listener):
    connection, _ = listener.accept()
    while connection.recv(1 << 16):
        pass


def upload(address):
    with socket.create_connection((address, PORT)) as connection:
        connection.setsockopt(socket.SOL_SOCKET, SO_MAX_PACING_RATE, PROXIED_BPS // 8)
        while True:
            connection.sendall(bytes(1 << 16))


@contextlib.contextmanager
def proxied_node(backend, host_pods=()):
    """Yield a daemon whose pod `proxied` uploads through the proxy, while `flooding` floods its limit directly.

    `local` sends above its limit to another pod. The proxy runs in the first of `host_pods`, or else on the host.
    """
    with (
        Rig(pods=("proxied", "flooding", "local"), host_pods=host_pods) as rig,
        backend_sections(backend) as sections,
        Traffic(rig) as traffic,
    ):
        rule = f"tcp dport {PORT} tproxy to :{PROXY_PORT} meta mark set {MARK}"
        rig.node.run(
            [
                "nft",
                f"table ip proxy {{ chain c {{ type filter hook prerouting priority mangle; {rule}; }}; }}",
            ]
        )
        batch(rig.node, [f"rule add fwmark {MARK} lookup 100", "route add local default dev lo table 100"])
        workloads = [workload(rig, name, Level.L2, limits=LIMITS) for name in rig.pods]
        workloads += [workload(rig, name, Level.L1) for name in host_pods]
        daemon = Daemon(rig, document(rig, {}, workloads=workloads, **sections))
        daemon.start()
        with listen(rig.node, PROXY_PORT, transparent=True) as entrance, listen(rig.wire, PORT) as sink:
            (rig.place(host_pods[0]) if host_pods else rig.node).fork(proxy, entrance)
            rig.wire.fork(discard, sink)
            rig.pod("proxied").fork(upload, rig.wire.address)
        traffic.udp("flooding", Datagrams(rate_bps=5_000_000, segments=1)).start()
        neighbour = (rig.pod("flooding").address, 9)
        UdpFlood(rig.pod("local"), neighbour, Datagrams(rate_bps=3_000_000, segments=1)).start()
        yield daemon
        daemon.stop()


def escapes(daemon, pod):
    findings = daemon.client.get(f"/v1/explain/workload:{pod}")["findings"]
    return [finding for finding in findings if finding["code"] == "limit-escaped"]


def test_the_proxied_pod_is_reported_and_the_flooding_one_is_not():
    with (
        proxied_node("tc", ("proxy",)) as tc,
        proxied_node("ebpf") as ebpf,
    ):  # together, because each takes 40 s
        for daemon in (tc, ebpf):
            wait_until(lambda daemon=daemon: escapes(daemon, "proxied"), timeout_s=150)
            (finding,) = escapes(daemon, "proxied")
            assert (finding["severity"], finding["subject"]) == ("warning", "workload proxied")
            rate, limit = re.findall(r"([\d.]+)M", finding["message"])[:2]
            assert 1.2 < float(rate) < 25
            assert limit == "1"
            assert escapes(daemon, "flooding") == escapes(daemon, "local") == []
            pods = {pod["name"]: pod["limits"]["egress"] for pod in daemon.client.get("/v1/pods")["pods"]}
            assert {name: bool(limit["enforced_by"]) for name, limit in pods.items() if limit["bps"]} == {
                "proxied": False,
                "flooding": True,
                "local": True,
            }
            assert finding in daemon.client.get("/v1/status")["findings"]
        assert "escapes its limit" in " ".join(run_tool(netqosctl(tc, ["pods"])).stdout.split())
