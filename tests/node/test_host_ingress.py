"""containerd pulls real images from a registry on the wire, while netqosd shapes the host's ingress or fails."""

from __future__ import annotations

import contextlib
import signal
from dataclasses import replace

import pytest

from netqos.rig.meter import Meter, Source
from testbed.node.pods import IDLE, SENDING
from testbed.node.real_node import wait_until
from testbed.rates import assert_rates
from tests.node.registry import PORT, registry_on_wire
from tests.system.edgenode import M, tcp_limit
from tests.system.flowtable import full_flow_table
from tests.system.pulls import shaped_bytes

pytestmark = pytest.mark.timeout(240)

BACKENDS = [
    pytest.param("tc", marks=pytest.mark.kernel("nft-egress")),
    pytest.param("ebpf", marks=pytest.mark.kernel("bpf")),
]
SLOW_BPS = 8 * M
LARGE_BYTES = 30 * M
"""Enough for half a minute at `SLOW_BPS`. The test raises the rate once it has measured."""
PROXY_PORT = 5301
RUNTIME = {"name": "pulls", "match": {"unit": "containerd.service"}, "level": "l2"}


@pytest.fixture(scope="module")
def registry(realnode, tmp_path_factory):
    with registry_on_wire(realnode, tmp_path_factory.mktemp("registry")) as registry:
        yield registry


def configuration(backend, *workloads):
    return {
        "backends": [backend],
        "node": {"bandwidth": {"tx": "400M", "rx": "400M"}, "hostIngress": "l1"},
        "policy": {"enable": True},
        "workloads": list(workloads),
    }


def create_pod(scene, name, image):
    scene.pods.create(name, containers=[{"name": "main", "image": image, "command": list(IDLE)}])


@contextlib.contextmanager
def downloading_proxy(scene):
    """Run a host-network pod that downloads from the wire, under an ingress limit of `SLOW_BPS`."""
    wire, port = scene.node.wire, str(PROXY_PORT)
    server = wire.popen(["iperf3", "--server", "--port", port])
    try:
        client = ["iperf3", "--client", wire.address, "--port", port, "--reverse", "--time", "3600"]
        command = [*client, "--bitrate", str(4 * SLOW_BPS), "--congestion", "reno"]
        annotations = {"koordinator.sh/ingress-bandwidth": f"{SLOW_BPS // M}M"}
        scene.pods.start(
            "proxy", hostNetwork=True, annotations=annotations, resources=SENDING, command=command
        )
        yield
        scene.pods.delete("proxy", wait=False)
    finally:
        server.kill()
        server.wait()


def has_redirect_device(node):
    return "netqos-ifb" in node.node.run(["ip", "-o", "link", "show", "up"]).stdout


def received_bytes(meter, name="pull"):
    return max(meter.series().counts[name], default=0)


def wait_for_progress(meter, situation, name="pull"):
    goal = received_bytes(meter, name) + 200_000
    wait_until(lambda: received_bytes(meter, name) > goal, f"the {name} receives data {situation}", 30)


@pytest.mark.parametrize("backend", BACKENDS)
def test_a_pull_is_shaped_and_completes_despite_failures(scene, registry, backend):
    node = scene.node
    large, small = registry.publish(f"large-{backend}", LARGE_BYTES), registry.publish(f"small-{backend}", M)
    agent = scene.start_agent(configuration(backend, {**RUNTIME, "limits": {"ingress": f"{SLOW_BPS // M}M"}}))
    sources = {"pull": Source(source_port=PORT), "proxy": Source(source_port=PROXY_PORT)}
    with Meter(node.node, sources) as meter:
        create_pod(scene, "shaped", large)
        with downloading_proxy(scene):
            for name in sources:
                wait_for_progress(meter, "at its limit", name)
            # A lower bound could skip the rest of the test if the machine stalls; test_edge_shaping.py has one.
            expected = dict.fromkeys(sources, replace(tcp_limit(agent.client, SLOW_BPS), low_bps=0))
            assert_rates(meter, expected, within_s=5, settle_s=0, windows=1, window_s=1)
        for failure in ("set netqos-ifb down", "del netqos-ifb") if backend == "tc" else ():
            node.node.run(["ip", "link", *failure.split()])
            wait_until(lambda: has_redirect_device(node), f"the daemon repairs `ip link {failure}`", 30)
            wait_for_progress(meter, f"after `ip link {failure}`")
        with full_flow_table(node, backend, nft_set="tcp4"):
            wait_for_progress(meter, "while the flow table is full")
        agent.configure(configuration(backend, {**RUNTIME, "limits": {"ingress": "200M"}}))
        scene.pods.wait_running("shaped")
        assert received_bytes(meter) > LARGE_BYTES

        # Once no workload names the runtime, its pulls are critical again. Nothing repairs the IFB this time.
        agent.configure(configuration(backend))
        agent.client.wait_until(
            "/v1/node", lambda node_view: "containerd.service" in str(node_view["critical_cgroups"])
        )
        wait_until(
            lambda: not any(plan["operations"] for plan in agent.client.get("/v1/plan")["plans"]),
            "no change is left",
            30,
        )
        agent.process.stop(signal.SIGKILL)
        if backend == "tc":
            node.node.run(["ip", "link", "set", "netqos-ifb", "down"])
        before = received_bytes(meter)
        create_pod(scene, "critical", small)
        scene.pods.wait_running("critical")
        assert received_bytes(meter) > before + M


@pytest.mark.parametrize("backend", BACKENDS)
def test_auto_shapes_a_pull_although_the_runtimes_cgroup_is_visible(scene, registry, backend):
    image = registry.publish(f"default-{backend}", 5 * M)
    agent = scene.start_agent(
        configuration(backend) | {"node": {"bandwidth": {"tx": "100M", "rx": "100M"}, "hostIngress": "auto"}}
    )
    critical = str(agent.client.get("/v1/node")["critical_cgroups"])
    assert ("kubelet.service" in critical, "containerd.service" in critical) == (True, False)
    create_pod(scene, "pulled", image)
    scene.pods.wait_running("pulled")
    wait_until(lambda: shaped_bytes(agent) > 4 * M, "the pull is counted as a download", 30)
