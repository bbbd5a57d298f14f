"""The overlay `ebpf` on a real node: the container's rights suffice, and switching back leaves nothing."""

from __future__ import annotations

import pytest

from netqos.rig.daemon import NotReachable
from netqos.rig.traffic import Datagrams, Traffic
from tests.kube.manifests import kustomize, with_component
from tests.waiting import wait_until


@pytest.mark.timeout(600)
def test_the_container_enforces_a_limit_and_hands_back_to_tc(deployed, pair, renderer, tmp_path):
    def has_only(name):
        try:
            backends = deployed.client.get("/v1/status")["backends"]
        except NotReachable:
            return False
        return {key: one["state"] for key, one in backends.items()} == {name: "ok", "files": "ok"}

    def limited():
        pods = deployed.client.get("/v1/pods?counters=true")["pods"]
        return next(one for one in pods if one["name"] == "limited")

    def pins():
        return deployed.node.machine.run(["find", "/sys/fs/bpf", "-path", "*netqos*"]).stdout

    try:
        deployed.deploy(kustomize(renderer, "ebpf"))
        wait_until(lambda: has_only("ebpf"), 120)
        assert "nq_slots" in pins()
        pair.start("limited", annotations={"koordinator.sh/egress-bandwidth": "1M"})
        with Traffic(pair) as traffic:
            traffic.udp("limited", Datagrams(rate_bps=4_000_000, segments=1)).start()
            wait_until(lambda: any(one["drops"] and one["sent_bytes"] for one in limited()["counters"]), 60)
        assert limited()["limits"]["egress"]["enforced_by"] == ["ebpf"]
        found = {one["code"] for one in deployed.client.get("/v1/status")["backends"]["ebpf"]["findings"]}
        assert not [code for code in found if code.startswith("ebpf-")]
    finally:
        deployed.deploy(with_component(renderer, "plain", "ebpf", tmp_path))
        wait_until(lambda: has_only("tc"), 120)
        deployed.deploy(kustomize(renderer, "plain"))
        pair.delete(*pair.names & {"limited"})
    assert pins() == ""
    pair.wire.run(["busybox", "ping", "-c", "1", "-W", "5", pair["quiet"].address])
