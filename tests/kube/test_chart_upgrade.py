"""What a user of the published chart needs from `helm install` and `helm upgrade`."""

import json
import re
import shutil

import pytest

from netqos.model.mode import MODE_LABEL
from netqos.rig.processes import run_tool
from testbed.apiserver.crds import CRDS, is_served
from testbed.apiserver.kube import CORE
from testbed.environment import ROOT
from testbed.manifests import CHART, by_name, helm
from testbed.waiting import wait_until


def pod_annotations(renderer, config):
    daemonset = by_name(helm(renderer, "netqos-system", {"config": config}))["DaemonSet", "netqos"]
    return daemonset["spec"]["template"]["metadata"]["annotations"]


@pytest.mark.parametrize(
    ("config", "restarts"),
    [
        ({"kubernetes": {"publishLoad": True}}, True),
        ({"paths": {"state": "/var/lib/netqos/other"}}, True),
        ({"node": {"name": "worker-1"}}, True),
        ({"kubernetes": {"annotations": False}}, False),
        ({"policy": {"enable": True}, "node": {"bandwidth": {"tx": "1G"}}}, False),
    ],
)
def test_only_settings_that_are_read_at_the_start_replace_the_pods(renderer, config, restarts):
    assert (pod_annotations(renderer, config) != pod_annotations(renderer, {})) == restarts


def test_no_page_upgrades_from_the_checkout_whose_image_cannot_be_pulled():
    pages = [*ROOT.glob("docs/**/*.md"), *ROOT.glob("daemonset/*.md"), ROOT / "README.md"]
    upgrade = re.compile(r"helm upgrade .*netqos daemonset/chart")
    assert [page for page in pages if upgrade.search(page.read_text(encoding="utf-8"))] == []


def notes(renderer, apiserver, values, *, flag="--set"):
    command = [str(renderer / "helm"), "install", "netqos", str(ROOT / "daemonset/chart"), "--dry-run=client"]
    command += [
        f"--kubeconfig={apiserver.access.kubeconfig}",
        f"{flag}={values}",
        "--disable-openapi-validation",
    ]
    return run_tool(command).stdout.partition("NOTES:")[2]


@pytest.mark.parametrize(
    ("values", "is_off"),
    [
        ("config.log.level=info", False),
        ("config.policy.enable=true", False),
        ("config.policy.enable=On", False),
        ("config.policy.enable=false", True),
        ("config.policy.enable=off", True),
        ("config.policy.networkQOSStrategy.enable=true", False),
        ("config.policy.resourceQOSStrategy.beClass.networkQOS.enable=true", False),
    ],
)
def test_notes_say_that_levels_are_off_only_if_they_are(renderer, apiserver, values, is_off):
    notes_text = notes(renderer, apiserver, values)
    assert "netqosctl status" in notes_text
    assert ("is off" in notes_text) == is_off


def test_notes_say_that_labelled_nodes_enforce_in_observe_mode(renderer, apiserver):
    notes_text = notes(renderer, apiserver, "config.node.mode=observe")
    (claim,) = (sentence for sentence in re.split(r"[.:]\s", notes_text) if "observe" in sentence)
    assert f"{MODE_LABEL}=enforce" in claim


@pytest.mark.parametrize(
    ("mode", "ending"),
    [("observe", "2 pools with mode: enforce."), ("enforce", "1 pool with mode: observe.")],
)
def test_notes_count_the_pools_with_the_other_mode(renderer, apiserver, tmp_path, *, mode, ending):
    modes = ({"mode": "enforce"}, {}, {"mode": "observe"}, {"mode": "enforce"})
    pools = [{"nodeSelector": {}, **entry} for entry in modes]
    values = tmp_path / "values.yaml"
    values.write_text(json.dumps({"config": {"node": {"mode": mode, "pools": pools}}}))
    first_line = notes(renderer, apiserver, values, flag="--values").strip().splitlines()[0]
    assert first_line.startswith(f"Mode: {mode}")
    assert first_line.endswith(ending)


@pytest.mark.parametrize(
    ("appended", "mode", "in_l2"),
    [
        ("", "observe", "none"),
        ("config: {policy: {enable: true}}", "observe", "none"),
        ("config: {node: {mode: enforce}}", "enforce", "none"),
        ("  policy: {namespaces: [{match: [ci, spark-*], defaultLevel: L2}]}", "observe", "ci, spark-*"),
        ("  policy: {namespaces: [{match: ['*']}, {match: [ci], defaultLevel: l2}]}", "observe", "none"),
        ("  policy: {namespaces: [{match: ['c?']}, {match: [ci, etl], defaultLevel: l2}]}", "observe", "etl"),
    ],
)
def test_notes_state_the_mode_and_the_namespaces_in_l2(
    renderer, apiserver, tmp_path, *, appended, mode, in_l2
):
    values = tmp_path / "values.yaml"
    values.write_text((ROOT / "daemonset/quickstart.yaml").read_text() + appended)
    notes_text = notes(renderer, apiserver, values, flag="--values")
    assert re.findall(r"Mode: (\w+).*\n.* L2 .*: (.*)\.", notes_text) == [(mode, in_l2)]
    assert "select pods for L2: job-name." in notes_text


@pytest.mark.parametrize("enabled", [True, False])
def test_a_parent_chart_switches_it_with_a_condition(renderer, tmp_path, enabled):
    dependency = {"name": "netqos", "version": "*", "condition": "netqos.enabled"}
    parent = {"apiVersion": "v2", "name": "platform", "version": "1.0.0", "dependencies": [dependency]}
    (tmp_path / "Chart.yaml").write_text(json.dumps(parent))
    (tmp_path / "values.yaml").write_text(json.dumps({"netqos": {"enabled": enabled}}))
    shutil.copytree(CHART, tmp_path / "charts/netqos")
    rendered = run_tool([str(renderer / "helm"), "template", str(tmp_path)]).stdout
    assert ("kind: DaemonSet" in rendered) == enabled


@pytest.mark.parametrize(
    ("written", "expected"),
    [("20.000", ["20"]), ("500.000", ["500"]), ("20000", []), ("20k", []), ("0", [])],
)
def test_notes_name_both_readings_of_a_low_packet_rate(renderer, apiserver, tmp_path, *, written, expected):
    values = tmp_path / "values.yaml"
    values.write_text(f"config:\n  policy:\n    levels:\n      l2:\n        rxPodPacketRate: {written}\n")
    notes_text = notes(renderer, apiserver, values, flag="--values")
    assert re.findall(r"\nrxPodPacketRate is (\d+) packets .* \1\.000 for (?:\1)000", notes_text) == expected


@pytest.mark.parametrize("values", ["", ",controller.mode=warn,controller.exemptNamespaces={monitoring}"])
def test_notes_mention_warn_mode_and_a_judged_kube_system(renderer, apiserver, values):
    notes_text = notes(renderer, apiserver, f"controller.enabled=true{values}")
    assert ["warn mode" in notes_text, "kube-system is not exempt" in notes_text] == [bool(values)] * 2


CILIUM_CONFIG = f"{CORE}/namespaces/kube-system/configmaps"
HOST_ROUTING = {
    "kube-proxy-replacement": "true",
    "enable-ipv4-masquerade": "true",
    "enable-bpf-masquerade": "true",
}
COMMAND = "--reuse-values --set config.backendOptions.ebpf.podNamespaces=/run/netns"


def notes_with_lookups(renderer, apiserver, *values):
    command = [str(renderer / "helm"), "install", "netqos", str(CHART), "--dry-run=server", *values]
    command += [f"--kubeconfig={apiserver.access.kubeconfig}", "--disable-openapi-validation"]
    return run_tool(command).stdout.partition("NOTES:")[2]


@pytest.mark.parametrize(
    ("changes", "is_needed"),
    [
        ({}, True),
        ({"enable-ipv4-masquerade": "false", "enable-bpf-masquerade": "false"}, True),
        ({"enable-bpf-masquerade": "false"}, False),
        ({"kube-proxy-replacement": "false"}, False),
        ({"enable-host-legacy-routing": "true"}, False),
    ],
)
def test_notes_give_the_command_for_ciliums_host_routing(renderer, apiserver, changes, is_needed):
    apiserver.admin.create(
        CILIUM_CONFIG, {"metadata": {"name": "cilium-config"}, "data": HOST_ROUTING | changes}
    )
    try:
        assert (COMMAND in notes_with_lookups(renderer, apiserver)) == is_needed
        if not changes:
            assert COMMAND not in notes_with_lookups(
                renderer, apiserver, f"--set={COMMAND.rsplit(maxsplit=1)[-1]}"
            )
    finally:
        apiserver.admin.delete(f"{CILIUM_CONFIG}/cilium-config")


def test_notes_give_the_command_for_calicos_ebpf_mode_unless_felix_keeps_the_pods_devices(
    renderer, apiserver
):
    group, plural = "crd.projectcalico.org", "felixconfigurations"
    path = f"/apis/{group}/v1/{plural}"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    definition = {
        "group": group,
        "scope": "Cluster",
        "names": {"kind": "FelixConfiguration", "plural": plural},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    head = {"apiVersion": f"{group}/v1", "kind": "FelixConfiguration", "metadata": {"name": "default"}}
    apiserver.admin.create(CRDS, {"metadata": {"name": f"{plural}.{group}"}, "spec": definition})
    try:
        wait_until(lambda: is_served(apiserver.admin, path))
        for spec, is_needed in [
            ({"bpfEnabled": True}, True),
            ({"bpfEnabled": True, "bpfRedirectToPeer": "Disabled"}, False),
            ({}, False),
        ]:
            apiserver.admin.create(path, {**head, "spec": spec})
            assert (COMMAND in notes_with_lookups(renderer, apiserver)) == is_needed
            apiserver.admin.delete(f"{path}/default")
    finally:
        apiserver.admin.delete(f"{CRDS}/{plural}.{group}")
