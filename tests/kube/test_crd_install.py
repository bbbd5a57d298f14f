"""Install, upgrade and removal by helm 3, helm 4 and kubectl: an existing NodeSLO CRD and its objects are kept."""

from __future__ import annotations

import itertools
import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from netqos.rig.processes import CommandFailed, run_tool
from testbed.apiserver.crds import CRDS, is_served
from testbed.apiserver.kube import CORE, NODESLOS, RBAC
from testbed.manifests import CHART, DAEMONSET
from testbed.waiting import wait_until
from tests.compat.release import BEFORE_AUTO
from tests.kube.koordinator_crd import koordinator_crd

pytestmark = pytest.mark.timeout(300)

SPEC = {"systemStrategy": {"totalNetworkBandwidth": "10G"}}
WITHOUT_CRD = "--selector=app.kubernetes.io/component!=crd"
# No controller runs here that could complete the cleanup job.
NETQOS = ("--namespace=netqos-system", "--create-namespace", "--set=cleanup.enable=false")
INSTALLED = {
    "/apis/apps/v1": ("daemonsets",),
    CORE: ("secrets", "configmaps", "serviceaccounts", "resourcequotas"),
    RBAC: ("clusterroles", "clusterrolebindings"),
}


class Cluster:
    """An API server and the command-line clients that an administrator points at it."""

    def __init__(self, server, programs, folder):
        self.api = server.admin
        self.programs = programs
        self.folder = folder
        self.kubeconfig = f"--kubeconfig={server.access.kubeconfig}"

    def run(self, program, *arguments):
        command = [str(self.programs[program]), self.kubeconfig, *map(str, arguments)]
        if arguments[0] in {"install", "upgrade"}:
            # Validation doubles Helm's CPU time, and test_manifests.py validates every object more strictly.
            command.append("--disable-openapi-validation")
        return run_tool(["env", f"HOME={self.folder}", *command], timeout_s=120).stdout

    def crd(self):
        """Return the CRD without the parts that the server's own controllers change, or None."""
        for definition in self.api.get(CRDS)["items"]:
            meta = definition["metadata"]
            keys = ("uid", "generation", "labels", "annotations", "deletionTimestamp")
            return {"spec": definition["spec"], **{key: meta.get(key) for key in keys}}
        return None

    def create_slo(self):
        wait_until(lambda: is_served(self.api))
        head = {"apiVersion": "slo.koordinator.sh/v1alpha1", "kind": "NodeSLO"}
        self.api.create(NODESLOS, {**head, "metadata": {"name": "worker"}, "spec": SPEC})

    def slo_specs(self):
        # After a change of the CRD, a list returns 429 until the new watch cache is filled.
        wait_until(lambda: is_served(self.api))
        return [slo["spec"] for slo in self.api.get(NODESLOS)["items"]]

    def daemonsets(self):
        return self.api.get("/apis/apps/v1/daemonsets")["items"]

    def reset(self):
        """Delete the releases and their objects, and finish the deletion of a namespace as its controller would."""
        for prefix, plurals in INSTALLED.items():
            for plural, selector in itertools.product(
                plurals, ("app.kubernetes.io/part-of=netqos", "owner=helm")
            ):
                for resource in self.api.get(f"{prefix}/{plural}", labelSelector=selector)["items"]:
                    meta = resource["metadata"]
                    inside = f"/namespaces/{meta['namespace']}" if "namespace" in meta else ""
                    self.api.delete(f"{prefix}{inside}/{plural}/{meta['name']}")
        for namespace in self.api.get(f"{CORE}/namespaces", fieldSelector="status.phase=Terminating")[
            "items"
        ]:
            self.api.call(
                "PUT",
                f"{CORE}/namespaces/{namespace['metadata']['name']}/finalize",
                {**namespace, "spec": {}},
            )


@pytest.fixture
def cluster(bare_apiserver, upstream_programs, tmp_path) -> Iterator[Cluster]:
    cluster = Cluster(bare_apiserver, upstream_programs, tmp_path)
    cluster.reset()
    yield cluster
    cluster.reset()


@pytest.fixture(params=["helm3", "helm4"])
def helm(request) -> str:
    return request.param


@pytest.fixture
def koordinator(tmp_path) -> Path:
    """A chart that has the CRD among its templates, as Koordinator's does."""
    chart = tmp_path / "koordinator"
    (chart / "templates").mkdir(parents=True)
    (chart / "Chart.yaml").write_text("{apiVersion: v2, name: koordinator, version: 1.0.0}")
    (chart / "templates/nodeslos.yaml").write_text(yaml.safe_dump(koordinator_crd()))
    return chart


@pytest.fixture
def first_release(tmp_path) -> Path:
    """The chart as first released: the CRD in crds/, and none of the later values."""
    chart = shutil.copytree(CHART, tmp_path / "first-release")
    (chart / "crds").mkdir()
    (chart / "crd-nodeslo.yaml").rename(chart / "crds/crd-nodeslo.yaml")
    for name in ("crd", "resourcequota"):
        (chart / f"templates/{name}.yaml").unlink()
    values = yaml.safe_load((chart / "values.yaml").read_text())
    for name in ("createCRD", "resourceQuota", "bpf", "nodeIdentity"):
        del values[name]
    (chart / "values.yaml").write_text(yaml.safe_dump(values))
    return chart


def upgrade_roll_back_and_uninstall(cluster, helm):
    """Check after each step that the CRD and the NodeSLO are unchanged."""
    before = cluster.crd()
    for step in (
        ("upgrade", "netqos", CHART, *NETQOS),
        ("rollback", "netqos", "1", NETQOS[0]),
        ("uninstall", "netqos", NETQOS[0]),
    ):
        cluster.run(helm, *step)
        assert (cluster.crd(), cluster.slo_specs()) == (before, [SPEC]), step
    assert cluster.daemonsets() == []


def has_koordinators_schema(cluster):
    return cluster.crd()["spec"]["versions"] == koordinator_crd()["spec"]["versions"]


def hand_over(cluster, helm, koordinator):
    """Follow "Install Koordinator after netqos" in docs/install/helm.md."""
    flags = ["--take-ownership", *(["--force-conflicts"] if helm == "helm4" else [])]
    cluster.run(helm, "install", "koordinator", koordinator, *flags)


@pytest.mark.parametrize("installer", ["helm", "kubectl"])
def test_koordinator_first(cluster, helm, koordinator, installer):
    if installer == "helm":
        cluster.run(helm, "install", "koordinator", koordinator)
    else:
        cluster.run("kubectl", "apply", "--filename", koordinator / "templates")
    cluster.create_slo()
    before = cluster.crd()
    cluster.run(helm, "install", "netqos", CHART, *NETQOS)
    assert (cluster.crd(), len(cluster.daemonsets())) == (before, 1)
    upgrade_roll_back_and_uninstall(cluster, helm)


def test_netqos_alone_creates_the_crd_and_leaves_it_behind(cluster, helm):
    cluster.run(helm, "install", "netqos", CHART, *NETQOS)
    shipped = yaml.safe_load((DAEMONSET / "crd/crd-nodeslo.yaml").read_text())
    assert cluster.crd()["spec"]["versions"] == shipped["spec"]["versions"]
    cluster.create_slo()
    upgrade_roll_back_and_uninstall(cluster, helm)
    cluster.run(helm, "install", "netqos", CHART, *NETQOS)
    assert cluster.slo_specs() == [SPEC]


def test_netqos_first_without_its_crd_needs_no_handover(cluster, helm, koordinator):
    cluster.run(helm, "install", "netqos", CHART, *NETQOS, "--set=createCRD=false")
    assert cluster.crd() is None
    cluster.run(helm, "install", "koordinator", koordinator)
    assert has_koordinators_schema(cluster)


def test_netqos_first_hands_the_crd_over(cluster, helm, koordinator):
    cluster.run(helm, "install", "netqos", CHART, *NETQOS)
    cluster.create_slo()
    with pytest.raises(CommandFailed, match="invalid ownership metadata"):
        cluster.run(helm, "install", "koordinator", koordinator)
    hand_over(cluster, helm, koordinator)
    assert has_koordinators_schema(cluster)
    upgrade_roll_back_and_uninstall(cluster, helm)
    cluster.run(helm, "upgrade", "koordinator", koordinator)


def test_upgrade_from_the_first_release(cluster, helm, first_release, koordinator):
    terway = '--set-json=hostFolders=[{"name": "terway", "path": "/var/lib/terway/qos"}]'
    cluster.run(helm, "install", "netqos", first_release, *NETQOS, terway)
    cluster.create_slo()
    before = cluster.crd()
    cluster.run(helm, "upgrade", "netqos", CHART, NETQOS[0], "--reuse-values")
    assert (cluster.crd(), cluster.slo_specs()) == (before, [SPEC])
    (container,) = cluster.daemonsets()[0]["spec"]["template"]["spec"]["containers"]
    assert container["securityContext"]["capabilities"]["add"] == ["NET_ADMIN", "BPF", "PERFMON"]
    assert len(cluster.api.get("/api/v1/resourcequotas")["items"]) == 1
    hand_over(cluster, helm, koordinator)
    assert has_koordinators_schema(cluster)
    upgrade_roll_back_and_uninstall(cluster, helm)


def test_koordinators_crd_is_restored_after_the_first_release_overwrote_it(
    cluster, first_release, koordinator
):
    cluster.run("helm4", "install", "koordinator", koordinator)
    cluster.create_slo()
    cluster.run("helm4", "install", "netqos", first_release, *NETQOS)
    assert not has_koordinators_schema(cluster)
    cluster.run("helm4", "upgrade", "koordinator", koordinator, "--take-ownership", "--force-conflicts")
    assert (has_koordinators_schema(cluster), cluster.slo_specs()) == (True, [SPEC])


def test_overlay_first_hands_the_crd_over_and_then_skips_it(cluster, helm, koordinator):
    plain = ("--kustomize", DAEMONSET / "overlays/plain")
    cluster.run("kubectl", "apply", *plain)
    cluster.create_slo()
    hand_over(cluster, helm, koordinator)
    assert has_koordinators_schema(cluster)
    before = cluster.crd()
    cluster.run("kubectl", "apply", *plain, WITHOUT_CRD)
    assert (cluster.crd(), cluster.slo_specs()) == (before, [SPEC])


def test_removing_an_overlay_keeps_the_nodeslos(cluster):
    plain = ("--kustomize", DAEMONSET / "overlays/plain")
    cluster.run("kubectl", "apply", *plain)
    cluster.create_slo()
    before = cluster.crd()
    cluster.run("kubectl", "delete", *plain, WITHOUT_CRD, "--wait=false")
    assert (cluster.daemonsets(), cluster.crd(), cluster.slo_specs()) == ([], before, [SPEC])


def test_the_documented_steps_from_0_2_0_and_back_grant_and_drop_ebpfs_rights(cluster, helm, tmp_path):
    def state():
        values = json.loads(cluster.run(helm, "get", "values", "netqos", NETQOS[0], "--output=json"))
        container = cluster.daemonsets()[0]["spec"]["template"]["spec"]["containers"][0]
        has_mount = any(mount["name"] == "bpffs" for mount in container["volumeMounts"])
        assert has_mount == ("PERFMON" in container["securityContext"]["capabilities"]["add"])
        return values.get("config", {}).get("backends"), has_mount

    BEFORE_AUTO.unpack(tmp_path)
    released = tmp_path / "daemonset/chart"
    upgrade = ("upgrade", "netqos", CHART, NETQOS[0], "--reset-then-reuse-values")
    repair = ("upgrade", "netqos", released, NETQOS[0], "--reset-then-reuse-values")
    cluster.run(helm, "install", "netqos", released, *NETQOS)
    for step, expected in (
        (upgrade, (None, True)),
        ((*upgrade, "--set=config.backends={tc},ebpf=true"), (["tc"], True)),
        (("rollback", "netqos", "1", NETQOS[0]), (None, False)),
        ((*repair, "--set=ebpf=true"), (None, True)),
        ((*upgrade, "--set=ebpf=false"), (None, False)),
    ):
        cluster.run(helm, *step)
        assert state() == expected, step
