"""Run the daemon with only its service account's permissions, and check the API server's audit log."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
import yaml

from netqos.kube.node_keys import STATUS_KEY
from netqos.rig.daemon import Daemon
from netqos.rig.node import Rig
from testbed.apiserver.client import Document
from testbed.apiserver.crds import install_crd
from testbed.apiserver.kube import CORE, NODES, NODESLOS, Kube
from testbed.apiserver.launch import write_kubeconfig
from testbed.apiserver.programs import Programs
from testbed.apiserver.server import ApiServer
from testbed.apiserver.tokens import claims_of
from testbed.faults.proxy import FaultProxy
from testbed.faults.relay import Relay
from testbed.faults.replies import gone
from testbed.manifests import DAEMONSET, by_name, helm, kustomize, with_component
from testbed.waiting import wait_until
from tests.apiserver.fixtures import MakeProxy

pytestmark = [pytest.mark.kernel("htb", "nft")]

EGRESS = "koordinator.sh/egress-bandwidth"
NAMESPACE = "netqos-system"
ACCOUNT = f"{CORE}/namespaces/{NAMESPACE}/serviceaccounts"
KINDS = ("ServiceAccount", "ClusterRole", "ClusterRoleBinding")

Right = tuple[str, str, str]
"""(API group, resource, verb)."""

Play = Callable[..., "Scene"]


@pytest.fixture(scope="module")
def server(apiserver_programs: Programs, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServer]:
    with closing(
        ApiServer(apiserver_programs, tmp_path_factory.mktemp("rbac") / "data", audit=True)
    ) as server:
        server.start()
        install_crd(server.admin)
        yield server


@pytest.fixture
def cluster(server: ApiServer, request: pytest.FixtureRequest) -> Kube:
    return Kube(server.admin, request.node.name)


def install(server: ApiServer, objects: list[Document]) -> str:
    """Create the service account and its RBAC objects from the manifests, and return its token."""
    manifests = by_name(objects)
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}}
    for manifest in (namespace, *(manifests[kind, "netqos"] for kind in KINDS)):
        server.admin.apply(server.admin.path_of(manifest), manifest)
    answer = server.admin.create(f"{ACCOUNT}/netqos/token", {"spec": {"expirationSeconds": 3600}})
    return str(answer["status"]["token"])


def granted(objects: list[Document]) -> set[Right]:
    rules = by_name(objects)["ClusterRole", "netqos"]["rules"]
    return {
        (group, resource, verb)
        for rule in rules
        for group in rule["apiGroups"]
        for resource in rule["resources"]
        for verb in rule["verbs"]
    }


def audited(server: ApiServer, token: str) -> list[Document]:
    """Return the completed requests made with a token. The audit event for a request's arrival has no response."""
    credential = [f"JTI={claims_of(token)['jti']}"]
    return [
        event
        for event in server.requests()
        if event["user"].get("extra", {}).get("authentication.kubernetes.io/credential-id") == credential
        and "responseStatus" in event
    ]


def refused(events: list[Document]) -> list[Document]:
    return [event for event in events if event["responseStatus"]["code"] in {401, 403}]


def used(events: list[Document]) -> set[Right]:
    refs = [(event["objectRef"], event["verb"]) for event in events]
    return {(ref.get("apiGroup", ""), ref["resource"], verb) for ref, verb in refs}


class Scene:
    """A node whose daemon uses that token and reaches the server through a fault proxy."""

    def __init__(self, rig: Rig, kube: Kube, proxy: FaultProxy, *, token: str, kubernetes: Document) -> None:
        kubeconfig = write_kubeconfig(rig.folder / "kubeconfig", proxy.url, proxy.ca_file, token=token)
        document = {
            "node": {"name": kube.node, "bandwidth": {"tx": "200M", "rx": "150M"}},
            "kubernetes": {"enable": True, "kubeconfig": str(kubeconfig), **kubernetes},
        }
        self.rig, self.kube, self.proxy, self.token = rig, kube, proxy, token
        self.daemon = Daemon(rig, document)

    def classes(self) -> str:
        return self.rig.node.run(["tc", "class", "show", "dev", self.rig.uplink]).stdout

    def total_bps(self) -> int:
        return int(self.daemon.client.get("/v1/status")["directions"]["tx"]["total_bps"])

    def ceiling_bps(self) -> int | None:
        levels = self.daemon.client.get("/v1/status")["directions"]["tx"]["levels"]
        return levels["L2"]["ceiling_bps"] if levels else None

    def play(self) -> None:
        """Trigger every kind of request that the daemon makes, and wait for each to take effect."""
        kube = self.kube
        kube.create_pod("web", ips=[self.rig.pod("web").address], annotations={EGRESS: "10M"})
        self.daemon.start()
        wait_until(lambda: "ceil 10Mbit" in self.classes())
        kube.annotate_pod("web", {EGRESS: "20M"})
        wait_until(lambda: "ceil 20Mbit" in self.classes())
        kube.create_pod("bad", ips=["10.88.0.12"], annotations={EGRESS: "12Mbps"})
        path = f"/apis/events.k8s.io/v1/namespaces/{kube.namespace}/events"
        wait_until(lambda: len(kube.api.get(path)["items"]) == 1)
        kube.create_slo(strategy("40M"))
        wait_until(lambda: self.ceiling_bps() == 40_000_000)
        kube.patch_slo(strategy("60M"))
        wait_until(lambda: self.ceiling_bps() == 60_000_000)
        kube.annotate_node({"node.koordinator.sh/network-bandwidth": "100M"})
        wait_until(lambda: self.total_bps() == 100_000_000)
        self.relist()
        kube.delete_slo()
        wait_until(lambda: self.ceiling_bps() is None)
        kube.remove_pod("web")
        wait_until(lambda: "ceil 20Mbit" not in self.classes())

    def relist(self) -> None:
        """Expire every watch once, so that every list is read again."""
        before = len(self.lists())
        for path in ("/api/v1/pods", "/api/v1/nodes", NODESLOS):
            self.proxy.answer(gone(), path=path, watch=True, times=1)
        self.proxy.reset()
        wait_until(lambda: len(self.lists()) >= before + 3)

    def lists(self) -> list[str]:
        return [
            request.path
            for request in self.proxy.requests
            if request.method == "GET" and not request.is_watch
        ]


def strategy(limit: str) -> Document:
    return {"resourceQOSStrategy": {"beClass": {"networkQOS": {"enable": True, "egressLimit": limit}}}}


@pytest.fixture
def play(server: ApiServer, cluster: Kube, make_proxy: MakeProxy) -> Iterator[Play]:
    """Provide `play(objects, **kubernetes)`, which runs the scene with the permissions of those manifests."""
    with ExitStack() as stack:

        def run(objects: list[Document], **kubernetes: object) -> Scene:
            token = install(server, objects)
            proxy = make_proxy(server)
            rig = stack.enter_context(Rig(pods=("web",)))
            stack.enter_context(Relay(rig, int(proxy.url.rpartition(":")[2])))
            scene = Scene(rig, cluster, proxy, token=token, kubernetes=kubernetes)
            scene.play()
            return scene

        yield run


def test_daemon_is_never_forbidden_and_uses_every_permission_of_its_role(
    play: Play, server: ApiServer, renderer: Path
) -> None:
    objects = kustomize(renderer, "plain")
    events = audited(server, play(objects).token)
    assert refused(events) == []
    assert used(events) == granted(objects)


def test_publishing_the_status_uses_one_more_permission(
    play: Play, server: ApiServer, renderer: Path, tmp_path: Path
) -> None:
    publishing = with_component(renderer, "plain", "publish-status", tmp_path)
    chart = by_name(helm(renderer, NAMESPACE, {"config": {"kubernetes": {"publishStatus": True}}}))
    for kind in KINDS:
        assert chart[kind, "netqos"] == by_name(publishing)[kind, "netqos"]
    assert granted(publishing) - granted(kustomize(renderer, "plain")) == {("", "nodes", "patch")}
    scene = play(publishing, publishStatus=True)
    node = scene.kube.api.get(f"{NODES}/{scene.kube.node}")
    assert json.loads(node["metadata"]["annotations"][STATUS_KEY])["tx"]["total"]
    events = audited(server, scene.token)
    assert refused(events) == []
    assert used(events) == granted(publishing)
    assert {event["objectRef"]["name"] for event in events if event["verb"] == "patch"} == {scene.kube.node}


def test_component_enables_status_publishing_in_the_daemons_configuration(
    renderer: Path, tmp_path: Path
) -> None:
    objects = by_name(with_component(renderer, "plain", "publish-status", tmp_path))
    data = objects["ConfigMap", "netqos"]["data"]
    assert data["netqos.yaml"] == (DAEMONSET / "base" / "netqos.yaml").read_text(encoding="utf-8")
    assert yaml.safe_load(data["publish-status.yaml"]) == {"kubernetes": {"publishStatus": True}}
    volumes = objects["DaemonSet", "netqos"]["spec"]["template"]["spec"]["volumes"]
    assert {volume["name"] for volume in volumes} == {
        "config",
        "net",
        "run",
        "state",
        "cgroup",
        "terway-backend",
        "bpffs",
        "cni-results",
    }
    (config,) = [volume["configMap"] for volume in volumes if volume["name"] == "config"]
    assert config["name"] == "netqos"
    assert config["optional"]  # the items also name the files of components that are not in use
    assert {(entry["key"], entry["path"]) for entry in config["items"] if entry["key"] in data} == {
        ("netqos.yaml", "netqos.yaml"),
        ("publish-status.yaml", "conf.d/publish-status.yaml"),
    }
