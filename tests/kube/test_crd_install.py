"""Install, upgrade and removal by helm 3, helm 4 and kubectl: an existing NodeSLO CRD and its objects are kept."""

from __future__ import annotations

import re
import shlex
import shutil
from pathlib import Path

import pytest
import yaml

from netqos.rig.processes import CommandFailed
from testbed.environment import ROOT
from testbed.manifests import CHART, DAEMONSET
from tests.compat.release import BEFORE_CHART_DEFAULTS
from tests.kube.helm_cluster import NETQOS, SPEC
from tests.kube.koordinator_crd import koordinator_crd

pytestmark = pytest.mark.timeout(300)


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


@pytest.mark.parametrize(("helm", "installer"), [("helm3", "helm"), ("helm4", "helm"), ("helm4", "kubectl")])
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


@pytest.mark.parametrize("overlay", ["plain", "ebpf"])
def test_kustomize_leaves_koordinators_crd_and_nodeslos_alone(cluster, koordinator, overlay):
    cluster.run("kubectl", "apply", "--filename", koordinator / "templates")
    cluster.create_slo()
    before = cluster.crd()
    with pytest.raises(CommandFailed, match="AlreadyExists"):
        cluster.run("kubectl", "create", "--kustomize", DAEMONSET / "crd")
    manifests = ("--kustomize", DAEMONSET / "overlays" / overlay)
    cluster.run("kubectl", "apply", *manifests)
    assert (len(cluster.daemonsets()), cluster.crd()) == (1, before)
    cluster.run("kubectl", "delete", *manifests, "--wait=false")
    assert (cluster.daemonsets(), cluster.crd(), cluster.slo_specs()) == ([], before, [SPEC])


def test_the_crd_of_the_separate_step_is_handed_over(cluster, helm, koordinator):
    cluster.run("kubectl", "create", "--kustomize", DAEMONSET / "crd")
    cluster.create_slo()
    hand_over(cluster, helm, koordinator)
    assert (has_koordinators_schema(cluster), cluster.slo_specs()) == (True, [SPEC])


def test_the_changelogs_step_keeps_kubectl_from_pruning_the_crd(cluster, tmp_path):
    BEFORE_CHART_DEFAULTS.unpack(tmp_path)
    prune = ("--prune", "--selector=app.kubernetes.io/part-of=netqos")
    prune += ("--prune-allowlist=apiextensions.k8s.io/v1/CustomResourceDefinition",)
    cluster.run("kubectl", "apply", "--kustomize", tmp_path / "daemonset/overlays/plain")
    cluster.create_slo()
    upgrade = ("kubectl", "apply", "--kustomize", DAEMONSET / "overlays/plain", *prune)
    assert "pruned" in cluster.run(*upgrade, "--dry-run=client")
    page = (ROOT / "CHANGELOG.md").read_text().replace("\\\n", "")
    for command in re.findall(r"^kubectl \w+ crd .*", page, re.MULTILINE):
        cluster.run(*shlex.split(command))
    cluster.run(*upgrade)
    assert (cluster.crd()["deletionTimestamp"], cluster.slo_specs()) == (None, [SPEC])
