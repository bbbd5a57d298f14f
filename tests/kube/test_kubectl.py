"""kubectl netqos against a real API server. Agent pods have no kubelet here, so they are unreachable."""

import json
import os
import socket
import time

import pytest
import yaml

from bench.kubectl import lease
from netqos.cli.kubectl.main import main
from netqos.cluster.manifests.crds import crds
from netqos.cluster.model.keys import API_VERSION, MBPS
from netqos.cluster.model.resources import DOMAINS, LEASES, PROJECTS, QUOTAS
from tests.apiserver.fixtures import needed
from tests.apiserver.kube import Kube
from tests.apiserver.server import ApiServer
from tests.conda.programs import program

pytestmark = pytest.mark.timeout(180)

AGENT = {"labels": {"app.kubernetes.io/name": "netqos"}}
NETQOSD = {"containers": [{"name": "netqosd", "image": "none"}]}


@pytest.fixture(scope="module")
def apiserver(apiserver_programs, tmp_path_factory):
    """Start a server of this module's own, because the controller's CRDs stay installed."""
    server = ApiServer(apiserver_programs, tmp_path_factory.mktemp("kubectl") / "data")
    server.start()
    try:
        for crd in crds():
            server.admin.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd)
        yield server
    finally:
        server.close()


@pytest.fixture
def netqos(apiserver, kube: Kube, *, capsys, monkeypatch, tmp_path):
    folder = needed("kubectl", lambda: program("kubectl")).parent
    monkeypatch.setenv("PATH", f"{folder}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.setenv("KUBECACHEDIR", str(tmp_path))

    def run(*arguments):
        access = [f"--kubeconfig={apiserver.access.kubeconfig}", f"--agent-namespace={kube.namespace}"]
        code = main([*access, *arguments])
        out, err = capsys.readouterr()
        if "-o" not in arguments:
            assert max(map(len, (out + err).splitlines())) <= 80
        return code, out, " ".join(err.split())

    return run


def publish(kube, node, age_s=0):
    kube.api.create(LEASES.path(namespace=kube.namespace), lease(node, time.time() - age_s))


def custom(kube, resource, name, spec, *, total=None):
    body = {"apiVersion": API_VERSION, "kind": resource.kind, "metadata": {"name": name}, "spec": spec}
    kube.api.create(resource.path(), body)
    if total:
        kube.api.patch(resource.path(name, subresource="status"), {"status": {"total": total}})


def rows(out):
    return [" ".join(line.split()) for line in out.splitlines()]


def test_status_reads_leases_and_keeps_the_end_of_long_names(netqos, kube):
    publish(kube, "a")
    publish(kube, "long-" * 20 + "end7")
    code, out, _ = netqos("status")
    assert code == 0
    assert rows(out)[1] == "a 10G* 1.2G 457M 8G 10G 1.2G 457M 8G 1W"
    assert "end7" in rows(out)[2]
    [node] = yaml.safe_load(netqos("status", "a", "-o", "yaml")[1])["nodes"]
    assert node["egress"]["rates_bps"]["L0"] == 1_234_567_890


def test_status_names_stale_and_silent_agents(netqos, kube):
    publish(kube, "fresh")
    publish(kube, "stale", age_s=3600)
    with socket.create_server(("127.0.0.1", 0)) as silent_kubelet:
        status = {
            "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": silent_kubelet.getsockname()[1]}},
        }
        kube.api.patch(f"/api/v1/nodes/{kube.node}/status", {"status": status})
        kube.create_pod("agent", spec=NETQOSD, **AGENT)
        code, out, err = netqos("status", "-o", "json", "--request-timeout=5s")
    assert code == 3
    sources = {row["node"]: row["source"] for row in json.loads(out)["nodes"]}
    assert sources == {"fresh": "lease", "stale": None, kube.node: None}
    assert f"unreachable: {kube.node}:" in err
    assert "unreachable: stale: no current load Lease" in err
    assert "no agent" in netqos("status", "mistyped")[1]


def test_commands_have_only_the_users_rights(netqos, kube):
    publish(kube, "a")
    kube.create_pod("agent", spec=NETQOSD, **AGENT)
    leases = {"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": ["list"]}
    pods = {"apiGroups": [""], "resources": ["pods"], "verbs": ["get", "list"]}
    viewer = kube.create_service_account("viewer", rules=[leases])
    reader = kube.create_service_account("reader", rules=[pods])
    code, _, err = netqos("status", "--as=nobody")
    assert (code, "cannot list" in err) == (1, True)
    assert netqos("status", f"--as={viewer}")[0] == 0
    code, _, err = netqos("limit", "agent", "-n", kube.namespace, "--egress=10M", f"--as={reader}")
    assert (code, "pods/exec" in err) == (1, True)
    code, _, err = netqos("top", "-n", kube.namespace, f"--as={reader}")
    assert (code, "pods/exec" in err) == (3, True)


def test_quota_shows_the_ledger_of_each_scope(netqos, kube):
    custom(kube, QUOTAS, "all", {"scope": "Shared", "hard": {"egress": "10G"}}, total={"egress": "4G"})
    custom(kube, QUOTAS, "each", {"hard": {"l1.egress": "1G"}})
    custom(kube, PROJECTS, "shop", {"grants": {"quotas": ["each"]}}, total={"l1.egress": "300M"})
    kube.create_namespace("shop", labels={"netqos.koordinator.sh/project": "shop"})
    own = "each shop l1.egress 300M 1G 700M ok"
    assert rows(netqos("quota")[1])[1:] == ["all (shared) egress 4G 10G 6G ok", own]
    assert rows(netqos("quota", "-n", "shop")[1])[1:] == [own]
    assert (rows(netqos("quota", "each")[1])[1:], netqos("quota", "mistyped")[0]) == ([own], 4)


def asking(mbps):
    return [{"name": "main", "image": "none", "resources": {"limits": {MBPS.tx: mbps}}}]


@pytest.mark.parametrize(
    ("case", "offers", "fitting", "domains"),
    [
        ("domain-is-tightest", ("200", "100"), 0, ["domain-is-tightest"]),
        ("offer-lags", ("900", "100"), 0, ["offer-lags"]),
        ("node-is-tighter", ("100", "100"), 0, []),
        ("other-node-fits", ("200", "900"), 1, []),
    ],
)
def test_pending_pod_names_only_a_domain_that_blocks_it(netqos, kube, *, case, offers, fitting, domains):
    """The pod requests 500M. The first of its two eligible nodes is in a domain with 200M free."""
    for place, mbps in zip(("in", "out"), offers, strict=True):
        kube.create_node(f"{case}-{place}", labels={"case": case, "place": place})
        offer = {MBPS.tx: mbps}
        status = {"capacity": offer, "allocatable": offer}
        kube.api.patch(f"/api/v1/nodes/{case}-{place}/status", {"status": status})
    spec = {"nodeSelector": {"matchLabels": {"case": case, "place": "in"}}, "capacity": {"egress": "1G"}}
    custom(kube, DOMAINS, case, spec, total={"egress": "800M", "nodes": "1"})
    unbound = {"nodeName": "", "nodeSelector": {"case": case}, "tolerations": [{"operator": "Exists"}]}
    kube.create_pod("big", phase=None, spec={**unbound, "containers": asking("500")})
    answer = json.loads(netqos("explain", "big", "-n", kube.namespace, "-o", "json")[1])
    assert (answer["fitting_nodes"], [one["domain"] for one in answer["full_domains"]]) == (fitting, domains)


def test_pending_pod_names_the_missing_capacity_and_the_full_domain(netqos, kube):
    kube.create_node("r1", labels={"rack": "1"})
    offer = {MBPS.tx: "1000"}
    kube.api.patch("/api/v1/nodes/r1/status", {"status": {"capacity": offer, "allocatable": offer}})
    spec = {"nodeSelector": {"matchLabels": {"rack": "1"}}, "capacity": {"egress": "1G"}}
    custom(kube, DOMAINS, "rack-1", spec, total={"egress": "800M", "nodes": "1"})
    kube.create_pod("bound", node="r1", spec={"containers": asking("800")})
    unbound = {"nodeName": "", "nodeSelector": {"rack": "1"}, "tolerations": [{"operator": "Exists"}]}
    kube.create_pod("big", phase=None, spec={**unbound, "containers": asking("500")})
    code, out, _ = netqos("explain", "big", "-n", kube.namespace)
    assert code == 0
    assert "missing 300M of egress: the most free is 200M, on r1" in out
    assert "domain rack-1 has only 200M of egress free" in out
    assert "rack-1 egress 800M 1G 200M ok" in rows(netqos("domains")[1])
    assert netqos("limit", f"{kube.namespace}/big", "--egress=1M")[0] == 4
    code, _, err = netqos("explain", "absent", "-n", "shop")
    assert (code, "in namespace shop" in err) == (4, True)


@pytest.mark.parametrize(
    "words", ["limit a", "limit a --level=l9", "explain ../a", "explain a -A", "top -o x"]
)
def test_bad_arguments_are_usage_errors(words):
    with pytest.raises(SystemExit, match="2"):
        main(words.split())


def test_an_error_of_kubectl_has_one_prefix(netqos):
    code, _, err = netqos("status", "--context=typo")
    assert (code, err.count("error:"), "typo" in err) == (1, 1, True)


def test_top_without_pods_names_the_node_and_suggests_only_a_missing_flag(netqos):
    err = netqos("top", "-A", "--node=typo")[2]
    assert "node typo" in err
    assert "-A" not in err


@pytest.mark.parametrize("flag", ["--egress=1M", "--level=l2", "--for=1m"])
def test_delete_takes_no_value(netqos, flag):
    with pytest.raises(SystemExit, match="2"):
        netqos("limit", "web", "--delete", flag)
