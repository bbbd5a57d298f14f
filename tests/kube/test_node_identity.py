"""A daemon on the host that authenticates as its node, with a client certificate as in kubelet.conf."""

from __future__ import annotations

import pytest

from netqos.rig.daemon import Daemon
from netqos.rig.node import Rig
from netqos.rig.processes import run_tool
from testbed.apiserver.kube import Kube
from testbed.apiserver.launch import write_kubeconfig
from testbed.faults.certificates import make_certificate
from testbed.faults.relay import Relay
from testbed.manifests import DAEMONSET, by_name, helm, kustomize, with_component
from testbed.waiting import eventually, wait_until

SLO = {"resourceQOSStrategy": {"beClass": {"networkQOS": {"enable": True, "egressLimit": "40M"}}}}


def kubelet_conf(server, authority, node, folder):
    pem, key = folder / "kubelet.crt", folder / "kubelet.key"
    run_tool(
        [
            *("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"),
            *("-nodes", "-subj", f"/O=system:nodes/CN=system:node:{node}"),
            *("-CA", str(authority.certificate), "-CAkey", str(authority.key)),
            *("-keyout", str(key), "-out", str(pem)),
        ]
    )
    user = {"client-certificate": str(pem), "client-key": str(key)}
    return write_kubeconfig(folder / "kubelet.conf", server.access.url, server.access.ca_file, **user)


@pytest.mark.kernel("htb", "nft")
@pytest.mark.timeout(240)
def test_the_binding_lets_a_node_read_its_nodeslo_and_create_events(start_apiserver, renderer, tmp_path):
    authority = make_certificate(tmp_path)
    flags = (f"--client-ca-file={authority.certificate}", "--enable-admission-plugins=NodeRestriction")
    server = start_apiserver(*flags, audit=True)
    kube = Kube(server.admin, "identity")
    kube.create_slo(SLO)
    kubeconfig = kubelet_conf(server, authority, kube.node, tmp_path)
    document = {
        "node": {"name": kube.node, "bandwidth": {"tx": "200M", "rx": "200M"}},
        "kubernetes": {"enable": True, "kubeconfig": str(kubeconfig)},
    }

    def forbidden():
        own = [
            request
            for request in server.requests()
            if request["user"]["username"] == f"system:node:{kube.node}"
        ]
        return [
            request["objectRef"]["resource"]
            for request in own
            if request.get("responseStatus", {}).get("code") == 403
        ]

    def l2_ceiling_bps():
        levels = daemon.client.get("/v1/status")["directions"]["tx"]["levels"]
        return levels["L2"]["ceiling_bps"] if levels else None

    with Rig(pods=("web",)) as rig, Relay(rig, int(server.access.url.rpartition(":")[2])):
        daemon = Daemon(rig, document)
        daemon.start()
        assert eventually(lambda: "nodeslos" in forbidden(), pause_s=0.5), daemon.log_end()

        component = str(DAEMONSET / "components/node-identity")
        admin = f"--kubeconfig={server.access.kubeconfig}"
        run_tool([str(renderer / "kubectl"), admin, "apply", "--kustomize", component])
        wait_until(lambda: l2_ceiling_bps() == 40_000_000)

        before = forbidden()
        kube.create_pod("bad", ips=["10.88.0.12"], annotations={"koordinator.sh/egress-bandwidth": "12q"})
        events = f"/apis/events.k8s.io/v1/namespaces/{kube.namespace}/events"
        wait_until(lambda: kube.api.get(events)["items"])
        assert forbidden() == before
        assert set(before) == {"nodeslos"}


def test_the_binding_is_opt_in_and_the_same_by_component_and_chart(renderer, tmp_path):
    keys = [("ClusterRole", "netqos-node"), ("ClusterRoleBinding", "netqos-node")]
    component = by_name(with_component(renderer, "plain", "node-identity", tmp_path))
    chart = by_name(helm(renderer, "netqos-system", {"nodeIdentity": True}))
    assert [component.pop(key) for key in keys] == [chart.pop(key) for key in keys]
    assert component == by_name(kustomize(renderer, "plain"))
    assert chart == by_name(helm(renderer, "netqos-system"))
