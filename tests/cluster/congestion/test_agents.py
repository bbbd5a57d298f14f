"""Real daemons on nodes made of network namespaces publish real traffic, and the controller acts on it."""

from __future__ import annotations

import contextlib

import pytest

from netqos.cluster.model.keys import LOAD_ANNOTATION
from netqos.cluster.model.records import parse_load
from netqos.cluster.model.resources import LEASES
from netqos.rig.daemon import Daemon
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic
from testbed.apiserver.client import ApiError
from testbed.apiserver.kube import NODES, pods_path
from testbed.cluster.agents import agent_kubeconfig, agent_token
from testbed.cluster.plane import DEADLINE_S, NAMESPACE
from testbed.faults.relay import Relay
from testbed.waiting import wait_until
from tests.cluster.congestion.pool import M, Pool

TOTAL_BPS = 20 * M
SLO = {
    "systemStrategy": {"totalNetworkBandwidth": "20M"},
    "resourceQOSStrategy": {
        qos_class: {"networkQOS": {"enable": True}} for qos_class in ("lsClass", "beClass")
    },
}


class Machine:
    """A Node with a daemon that has the shipped credentials. `run` stands in for the container runtime."""

    def __init__(self, stack, pool, name, **kubernetes):
        self.pool, self.name = pool, pool.node(name)
        self.rig = stack.enter_context(Rig())
        stack.enter_context(Relay(self.rig, int(pool.api.url.rpartition(":")[2])))
        self.traffic = stack.enter_context(Traffic(self.rig))
        kubeconfig = str(agent_kubeconfig(pool.objects, self.name))
        kubernetes = {
            "enable": True,
            "kubeconfig": kubeconfig,
            "publishLoad": True,
            "loadInterval": "4s",
            **kubernetes,
        }
        self.daemon = Daemon(self.rig, {"node": {"name": self.name}, "kubernetes": kubernetes})
        self.daemon.spawn()
        stack.callback(self.daemon.stop)

    def run(self, pod, rate_bps):
        name = pod["metadata"]["name"]
        address = self.rig.add_pod(name).address
        status = {"podIP": address, "podIPs": [{"ip": address}]}
        self.pool.api.patch(f"{pods_path(self.pool.namespace, name)}/status", {"status": status})
        flow = self.traffic.udp(name, Datagrams(rate_bps=rate_bps, segments=2))
        flow.start()
        return flow

    def lease(self):
        return self.pool.objects.plane.find(LEASES.path(self.name, NAMESPACE))

    def egress(self):
        report = parse_load(self.lease())
        return report and report.load.directions.tx


@pytest.mark.kernel("htb", "nft")
@pytest.mark.serial
def test_one_pod_leaves_a_congested_node_and_no_second_follows(controllers, objects, plane):
    plane.start_scheduler()
    plane.start_manager()
    plane.start_kubelets()
    pool = Pool(objects, "real")
    objects.policy(
        pool.name, pool.labels, nodeSLO=SLO, watermark={"high": 80, "low": 70, "for": "4s", "evict": True}
    )
    with contextlib.ExitStack() as stack:
        hot = Machine(stack, pool, "a")
        web, small, batch = pool.deploy("web", "l1"), pool.deploy("small"), pool.deploy("batch")
        others = {machine.name: machine for machine in (Machine(stack, pool, "b"), Machine(stack, pool, "c"))}
        for machine in (hot, *others.values()):
            wait_until(lambda machine=machine: machine.egress() and machine.egress().rates_bps, DEADLINE_S)
            assert machine.egress().total_bps == TOTAL_BPS
        owner = hot.lease()["metadata"]["ownerReferences"][0]
        assert owner["uid"] == plane.api.get(f"{NODES}/{hot.name}")["metadata"]["uid"]

        hot.run(web, 9 * M)
        hot.run(small, 2 * M)
        flow = hot.run(batch, 8 * M)
        pool.await_event(hot.name, "PodEvicted", batch["metadata"]["name"])
        assert pool.is_tainted(hot.name)
        wait_until(lambda: pool.running("batch") and not pool.is_untouched(batch), DEADLINE_S)
        flow.stop()
        (replacement,) = pool.running("batch")
        target = others[replacement["spec"]["nodeName"]]
        target.run(replacement, 8 * M)

        pool.await_event(hot.name, "CongestionEnded", "under 70%")
        wait_until(lambda: any(pod_load.rate_bps > 6 * M for pod_load in target.egress().pods), DEADLINE_S)
        assert [pod_load.uid for pod_load in target.egress().pods] == [replacement["metadata"]["uid"]]
        assert [pool.is_untouched(kept_pod) for kept_pod in (web, small, replacement)] == [True] * 3
        assert not any(map(pool.is_tainted, (hot.name, *others)))
        assert len(pool.events(hot.name, "PodEvicted")) == 1


@pytest.mark.kernel("htb", "nft")
def test_a_refused_write_is_a_finding(objects):
    with contextlib.ExitStack() as stack:
        daemon = Machine(stack, Pool(objects, "refused"), "a", loadNamespace="default").daemon
        daemon.client.wait_until(
            "/v1/status",
            lambda status: "load-not-published" in {finding["code"] for finding in status["findings"]},
        )


def test_an_agent_can_write_only_its_own_lease(objects):
    pool = Pool(objects, "own")
    own, existing, absent = pool.node("a"), pool.node("b"), pool.node("c")
    pool.report(existing, 10)
    with objects.api.as_user(agent_token(objects, own)) as agent:

        def may_write(name, namespace=NAMESPACE):
            metadata = {"name": name, "annotations": {LOAD_ANNOTATION: "{}"}}
            lease = {"apiVersion": LEASES.api_version, "kind": "Lease", "metadata": metadata}
            try:
                agent.apply(LEASES.path(name, namespace), lease, dryRun="All")
            except ApiError as problem:
                if problem.status != 403:
                    raise
                return False
            return True

        # The API server takes a moment to load the role and the policy.
        wait_until(lambda: may_write(own) and not may_write(existing))
        assert [may_write(absent), may_write("netqos-controller"), may_write(own, "kube-node-lease")] == [
            False
        ] * 3
