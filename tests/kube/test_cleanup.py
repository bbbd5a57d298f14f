"""Run the chart's pre-delete hook against a real API server. The tests act as controllers and kubelets."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from netqos.cli.commands.cleanup import IGNORE_INVALID
from testbed.apiserver.client import Document
from testbed.apiserver.kube import NODES, Kube, pods_path
from testbed.apiserver.server import ApiServer
from testbed.faults.replies import CutBody, HalfBody
from testbed.manifests import CHART, by_name, helm, is_hook, kustomize
from testbed.waiting import DEADLINE_S

SKIP_LABEL = "netqos.koordinator.sh/skip-cleanup"


def ready(status: str) -> Document:
    return {"conditions": [{"type": "Ready", "status": status}]}


class Installed:
    """The chart installed in a test's namespace. Starts the hook as Helm would."""

    def __init__(self, kube: Kube, server: ApiServer, renderer: Path, folder: Path) -> None:
        self.kube = kube
        objects = by_name(helm(renderer, kube.namespace))
        self.path = f"/apis/apps/v1/namespaces/{kube.namespace}/daemonsets/netqos"
        self.manifest = objects["DaemonSet", "netqos"]
        kube.api.apply(self.path, self.manifest)
        for kind in ("ServiceAccount", "Role", "RoleBinding", "ClusterRole", "ClusterRoleBinding"):
            manifest = objects[kind, "netqos-cleanup"]
            kube.api.apply(kube.api.path_of(manifest), manifest)
        self.nodes = [f"{kube.node}-{letter}" for letter in "abc"]
        for node in self.nodes:
            kube.create_node(node)
            self.report_node(node, "True")
            self.create_pod(node, ready("True"))
        folder.mkdir()
        (folder / "token").write_text(kube.request_token("netqos-cleanup"), encoding="ascii")
        shutil.copy(server.access.ca_file, folder / "ca.crt")
        host, port = server.access.url.removeprefix("https://").split(":")
        self.env = {
            **os.environ,
            "ACCOUNT_FOLDER": str(folder),
            "KUBERNETES_SERVICE_HOST": host,
            "KUBERNETES_SERVICE_PORT": port,
            "NAMESPACE": kube.namespace,
            "INTERVAL_SECONDS": "0.05",
        }

    def start(self, *flags: str, timeout_s: float) -> subprocess.Popen[str]:
        env = {**self.env, "TIMEOUT_SECONDS": str(timeout_s)}
        command = [sys.executable, str(CHART / "cleanup.py"), *flags]
        return subprocess.Popen(command, env=env, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def daemonset(self) -> Document:
        return self.kube.api.get(self.path)

    def report_node(self, node: str, status: str) -> None:
        self.kube.api.patch(f"{NODES}/{node}/status", {"status": ready(status)})

    def create_pod(self, node: str, status: Document) -> None:
        """Create a pod of the current template, with its node's name."""
        template = self.daemonset()["spec"]["template"]
        self.kube.create_pod(node, labels=template["metadata"]["labels"], spec=template["spec"], node=node)
        self.kube.report_pod(node, status=status)

    def run_cleanup(self, *nodes: str, exit_code: int = 0, at: str = "2020-01-01T00:00:00Z") -> None:
        cleanup = {"name": "cleanup", "state": {"terminated": {"exitCode": exit_code, "finishedAt": at}}}
        for node in nodes:
            self.kube.remove_pod(node)
            self.create_pod(node, {"initContainerStatuses": [cleanup]})

    def report(self, *, generation: int, updated: int) -> None:
        status = {
            "observedGeneration": generation,
            "desiredNumberScheduled": 3,
            "currentNumberScheduled": 3,
            "numberMisscheduled": 0,
            "updatedNumberScheduled": updated,
            "numberReady": 0,
        }
        self.kube.api.patch(f"{self.path}/status", {"status": status})

    def wait_for_patch(self, generation: int) -> Document:
        end_s = time.monotonic() + DEADLINE_S
        while (current_daemonset := self.daemonset())["metadata"]["generation"] == generation:
            assert time.monotonic() < end_s, "the hook changes nothing"
            time.sleep(0.05)
        return current_daemonset


@pytest.fixture
def installed(kube: Kube, apiserver: ApiServer, renderer: Path, tmp_path: Path) -> Iterator[Installed]:
    installed = Installed(kube, apiserver, renderer, tmp_path / "account")
    installed.report(generation=1, updated=3)
    yield installed
    kube.api.delete(installed.path)


def test_waits_until_every_node_is_clean(installed: Installed) -> None:
    hook = installed.start(timeout_s=DEADLINE_S)
    patched = installed.wait_for_patch(1)["metadata"]["generation"]
    installed.report(generation=patched, updated=3)
    installed.run_cleanup(*installed.nodes[:2])
    last = installed.nodes[2]
    for step in (
        lambda: installed.kube.remove_pod(last),
        lambda: installed.create_pod(last, {}),
        lambda: installed.run_cleanup(last, exit_code=1),
        lambda: installed.run_cleanup(last, at="2200-01-01T00:00:00Z"),
        lambda: installed.report(generation=patched, updated=2),
        lambda: installed.run_cleanup(last),
        lambda: installed.report(generation=1, updated=3),
    ):
        step()
        time.sleep(0.2)
        assert hook.poll() is None
    installed.report(generation=patched, updated=3)
    out, err = hook.communicate(timeout=DEADLINE_S)
    assert (hook.returncode, err) == (0, "")
    assert "3 of 3 nodes are clean" in out


@pytest.fixture
def proxy(installed: Installed, make_proxy, apiserver: ApiServer):
    """A proxy through which the hook reaches the API server."""
    proxy = make_proxy(apiserver)
    shutil.copy(proxy.ca_file, Path(installed.env["ACCOUNT_FOLDER"], "ca.crt"))
    installed.env["KUBERNETES_SERVICE_PORT"] = proxy.url.rpartition(":")[2]
    return proxy


@pytest.mark.parametrize(
    ("step", "reply"),
    [("first read", CutBody(reset=False)), ("patch", CutBody()), ("wait", HalfBody())],
    ids=repr,
)
def test_a_reply_that_is_cut_short_is_retried(installed: Installed, proxy, step, reply) -> None:
    if step != "wait":
        proxy.answer(reply, method="PATCH" if step == "patch" else "GET", times=1)
    hook = installed.start(timeout_s=DEADLINE_S)
    patched = installed.wait_for_patch(1)["metadata"]["generation"]
    installed.run_cleanup(*installed.nodes)
    if step == "wait":
        proxy.answer(reply, path=NODES, times=1)
    installed.report(generation=patched, updated=3)
    out, err = hook.communicate(timeout=DEADLINE_S)
    assert (hook.returncode, err) == (0, "")
    assert "3 of 3 nodes are clean" in out


@pytest.mark.parametrize("method", ["GET", "PATCH"])
def test_the_hook_outlasts_a_restart_of_the_api_server(installed: Installed, proxy, method) -> None:
    proxy.answer(CutBody(), method=method, times=20)
    hook = installed.start(timeout_s=DEADLINE_S)
    patched = installed.wait_for_patch(1)["metadata"]["generation"]
    installed.run_cleanup(*installed.nodes)
    installed.report(generation=patched, updated=3)
    _, err = hook.communicate(timeout=DEADLINE_S)
    assert (hook.returncode, err) == (0, "")


def test_a_patch_whose_replies_stay_cut_is_reverted_with_a_hint(installed: Installed, proxy) -> None:
    # The hook has no time left for the patch, but the revert has time of its own.
    proxy.answer(CutBody(reset=False), method="PATCH", times=20)
    hook = installed.start(timeout_s=0)
    _, err = hook.communicate(timeout=DEADLINE_S)
    assert (hook.returncode, "Traceback" in err) == (1, False)
    assert "run helm uninstall again" in err
    assert "the DaemonSet is restored" in err
    assert "initContainers" not in installed.daemonset()["spec"]["template"]["spec"]


@pytest.mark.parametrize(("node_status", "pod_status"), [("Unknown", "True"), ("False", "False")])
def test_a_dead_node_is_named_before_anything_changes(installed: Installed, node_status, pod_status) -> None:
    dead = installed.nodes[1]
    installed.report_node(dead, node_status)
    installed.kube.report_pod(dead, status=ready(pod_status))
    hook = installed.start(timeout_s=0)
    _, err = hook.communicate(timeout=DEADLINE_S)
    assert (hook.returncode, installed.daemonset()["metadata"]["generation"]) == (1, 1)
    assert f"kubectl label node {dead} {SKIP_LABEL}=true" in err


@pytest.mark.parametrize(
    ("toleration", "code"),
    [
        ({"key": "pool", "value": "gpu"}, 0),
        ({"key": "pool", "operator": "Exists", "effect": "NoSchedule"}, 0),
        ({"key": "pool", "value": "fast"}, 1),
        ({"operator": "Exists", "effect": "NoExecute"}, 1),
    ],
)
def test_a_node_whose_taint_would_keep_a_new_pod_away_is_named_first(
    installed: Installed, toleration, code
) -> None:
    tainted = installed.nodes[0]
    installed.kube.api.patch(installed.path, {"spec": {"template": {"spec": {"tolerations": [toleration]}}}})
    for node in installed.nodes:
        taints = [{"key": "pool", "value": "gpu", "effect": "NoSchedule"}] if node == tainted else []
        installed.kube.api.patch(f"{NODES}/{node}", {"spec": {"taints": taints}})
        installed.kube.remove_pod(node)
        installed.create_pod(node, ready("True"))
    hook = installed.start("--check", timeout_s=0)
    _, err = hook.communicate(timeout=DEADLINE_S)
    assert hook.returncode == code
    assert (f"kubectl label node {tainted} {SKIP_LABEL}=true --overwrite" in err) == bool(code)


def test_a_release_whose_agents_never_ran_has_a_way_out(installed: Installed) -> None:
    for node in installed.nodes:
        installed.kube.remove_pod(node)
    _, err = installed.start(timeout_s=0).communicate(timeout=DEADLINE_S)
    assert "helm uninstall --no-hooks\n" in err


def test_check_passes_a_not_ready_node_whose_agent_runs_and_a_dead_one_without_agent(
    installed: Installed,
) -> None:
    installed.report_node(installed.nodes[0], "False")
    installed.report_node(installed.kube.node, "Unknown")
    hook = installed.start("--check", timeout_s=0)
    hook.communicate(timeout=DEADLINE_S)
    assert (hook.returncode, installed.daemonset()["metadata"]["generation"]) == (0, 1)


def test_neither_a_skipped_nor_a_deleted_node_is_awaited(installed: Installed) -> None:
    live, skipped, deleted = installed.nodes
    installed.report_node(skipped, "Unknown")
    installed.kube.api.patch(f"{NODES}/{skipped}", {"metadata": {"labels": {SKIP_LABEL: "true"}}})
    hook = installed.start(timeout_s=DEADLINE_S)
    installed.wait_for_patch(1)
    installed.kube.api.delete(f"{NODES}/{deleted}")
    installed.run_cleanup(live)
    installed.report(generation=2, updated=2)
    _, err = hook.communicate(timeout=DEADLINE_S)
    assert (hook.returncode, [node for node in installed.nodes if node in err]) == (0, [skipped])


def test_a_joining_node_is_awaited_before_the_patch(installed: Installed) -> None:
    joining = installed.nodes[0]
    installed.report_node(joining, "False")
    installed.kube.report_pod(joining, status=ready("False"))
    with installed.start(timeout_s=2 * DEADLINE_S) as hook:
        assert joining in hook.stdout.readline()
        assert installed.daemonset()["metadata"]["generation"] == 1
        installed.report_node(joining, "True")
        installed.wait_for_patch(1)
        hook.kill()


def test_a_labelled_node_that_is_up_is_awaited_until_the_timeout(installed: Installed) -> None:
    for node in installed.nodes:
        installed.kube.api.patch(f"{NODES}/{node}", {"metadata": {"labels": {SKIP_LABEL: "true"}}})
    installed.report(generation=3, updated=3)
    hook = installed.start(timeout_s=DEADLINE_S)
    installed.wait_for_patch(1)
    time.sleep(0.2)
    installed.run_cleanup(*installed.nodes)
    out, err = hook.communicate(timeout=DEADLINE_S)
    assert ("3 of 3 nodes are clean" in out, err) == (True, "")

    hook = installed.start(timeout_s=0)
    _, err = hook.communicate(timeout=DEADLINE_S)
    assert (hook.returncode, " ".join(installed.nodes) in err) == (0, True)


def test_a_node_that_gets_no_new_pod_is_not_blamed(installed: Installed) -> None:
    refused, *others = installed.nodes
    hook = installed.start(timeout_s=4)
    installed.wait_for_patch(1)
    installed.kube.remove_pod(refused)
    _, err = hook.communicate(timeout=DEADLINE_S)
    assert f"have no agent: {refused}\n" in err
    assert "describe daemonset" in err
    assert f"kubectl label node {' '.join(others)} " in err


def test_the_init_containers_of_a_killed_hook_expire(installed: Installed, tmp_path: Path) -> None:
    start_s = int(time.time())
    with installed.start(timeout_s=DEADLINE_S) as hook:
        cleanup, pause = installed.wait_for_patch(1)["spec"]["template"]["spec"]["initContainers"]
        hook.kill()
    for program, output in {"date": "$NOW", "netqosctl": "$*", "sleep": "$*"}.items():
        (tmp_path / program).write_text(f"#!/bin/sh\necho {output}\n")
        (tmp_path / program).chmod(0o755)

    def run(container: Document, now_s: int) -> str:
        env = {"PATH": f"{tmp_path}:{os.defpath}", "NOW": str(now_s)}
        return subprocess.check_output(container["command"], env=env, text=True).strip()

    expiry_s = start_s + int(run(pause, start_s))
    assert start_s <= expiry_s - DEADLINE_S - 600 <= time.time() + 1
    assert run(cleanup, expiry_s - 1) == "cleanup --config /etc/netqos/netqos.yaml"
    assert (run(cleanup, expiry_s), run(pause, expiry_s)) == ("", "")


def test_a_proxy_is_not_dialled(installed: Installed) -> None:
    with socket.socket() as not_listening:
        not_listening.bind(("127.0.0.1", 0))
        installed.env = {key: value for key, value in installed.env.items() if not key.endswith("_proxy")}
        installed.env["HTTPS_PROXY"] = f"http://127.0.0.1:{not_listening.getsockname()[1]}"
        installed.env["NO_PROXY"] = "127.0.0.0/8"
        installed.start(timeout_s=0).communicate(timeout=DEADLINE_S)
    assert installed.daemonset()["metadata"]["generation"] == 3, "patched, then restored"


def test_cleanup_pods_have_the_daemons_privileges(installed: Installed) -> None:
    before = installed.daemonset()["spec"]["template"]["spec"]["containers"][0]
    hook = installed.start(timeout_s=DEADLINE_S)
    spec = installed.wait_for_patch(1)["spec"]
    hook.kill()
    hook.communicate()
    assert spec["updateStrategy"]["rollingUpdate"]["maxUnavailable"] == "100%"
    pod = spec["template"]["spec"]
    work, _ = pod["initContainers"]
    for key in ("image", "securityContext", "volumeMounts"):
        assert work[key] == before[key]
    assert work["env"] == [*before["env"], {"name": IGNORE_INVALID, "value": "true"}]
    assert pod["containers"] == [before]
    labels = {"pod-security.kubernetes.io/enforce": "privileged"}
    namespace = installed.kube.create_namespace(f"{installed.kube.namespace}-pod", labels=labels)
    body = {"metadata": {"name": "one"}, "spec": pod}
    assert installed.kube.api.create(pods_path(namespace), body, dryRun="All")["kind"] == "Pod"


def spec_of(daemonset: Document) -> tuple[Document, list[str]]:
    return daemonset["spec"], list(daemonset["metadata"]["annotations"])


def test_timeout_restores_the_daemonset_and_prints_a_hint(installed: Installed) -> None:
    before = spec_of(installed.daemonset())
    hook = installed.start(timeout_s=0.2)
    _, err = hook.communicate(timeout=DEADLINE_S)
    assert hook.returncode == 1
    assert installed.daemonset()["metadata"]["generation"] == 3, "patched, then restored"
    assert "0 of 3 nodes are clean" in err
    assert f"kubectl label node {' '.join(installed.nodes)} " in err
    assert "--no-hooks" in err
    assert "the DaemonSet is restored" in err
    assert spec_of(installed.daemonset()) == before


def test_missing_daemonset_prints_a_hint(installed: Installed) -> None:
    installed.kube.api.delete(installed.path)
    _, err = installed.start(timeout_s=DEADLINE_S).communicate(timeout=DEADLINE_S)
    assert (err.count("\n"), "bring it back (helm uninstall --no-hooks, then helm install)" in err) == (
        2,
        True,
    )
    installed.kube.api.apply(installed.path, installed.manifest)


def test_unreachable_api_server_prints_a_hint(installed: Installed) -> None:
    with socket.socket() as not_listening:
        not_listening.bind(("127.0.0.1", 0))
        installed.env["KUBERNETES_SERVICE_PORT"] = str(not_listening.getsockname()[1])
        hook = installed.start(timeout_s=1)
        _, err = hook.communicate(timeout=DEADLINE_S)
    problem, hint = err.splitlines()
    assert (hook.returncode, "refused" in problem, "helm uninstall again" in hint) == (1, True, True)


def test_terminated_hook_restores_the_daemonset(installed: Installed) -> None:
    before = spec_of(installed.daemonset())
    hook = installed.start(timeout_s=DEADLINE_S)
    installed.wait_for_patch(1)
    hook.terminate()
    _, err = hook.communicate(timeout=DEADLINE_S)
    assert (hook.returncode, "then helm install" in err) == (1, True)
    assert spec_of(installed.daemonset()) == before


@pytest.mark.parametrize("node_status", ["True", "Unknown"])
def test_next_hook_restores_the_daemonset_after_a_killed_hook(installed: Installed, node_status) -> None:
    before = spec_of(installed.daemonset())
    hook = installed.start(timeout_s=DEADLINE_S)
    patched = installed.wait_for_patch(1)["metadata"]["generation"]
    hook.kill()
    hook.communicate(timeout=DEADLINE_S)
    assert spec_of(installed.daemonset()) != before
    installed.report_node(installed.nodes[0], node_status)
    # These pods do not count for the next run, because their pause may be over.
    installed.run_cleanup(*installed.nodes)
    installed.report(generation=patched + 1, updated=3)
    installed.start(timeout_s=0).communicate(timeout=DEADLINE_S)
    assert spec_of(installed.daemonset()) == before


def test_state_left_by_a_killed_hook_does_not_undo_an_update(installed: Installed) -> None:
    before = installed.daemonset()
    hook = installed.start(timeout_s=DEADLINE_S)
    installed.wait_for_patch(1)
    hook.kill()
    hook.communicate(timeout=DEADLINE_S)
    pod = {**before["spec"]["template"]["spec"], "initContainers": None, "terminationGracePeriodSeconds": 20}
    pod["containers"][0]["image"] = "netqos:0.2.0"
    strategy = {"rollingUpdate": {"maxUnavailable": "50%"}}
    spec = {"template": {"spec": pod}, "updateStrategy": strategy}
    updated = installed.kube.api.patch(installed.path, {"spec": spec})
    installed.report(generation=updated["metadata"]["generation"], updated=0)
    installed.start(timeout_s=0).communicate(timeout=DEADLINE_S)
    assert spec_of(installed.daemonset()) == (updated["spec"], spec_of(before)[1])
    assert updated["spec"]["template"]["spec"]["containers"][0]["image"] == "netqos:0.2.0"


def test_job_runs_wherever_the_daemon_does_and_terminates(renderer: Path) -> None:
    toleration = {"key": "pool", "operator": "Exists"}
    values = {"nodeSelector": {"pool": "a"}, "tolerations": [toleration], "cleanup": {"timeoutSeconds": 30}}
    job = by_name(helm(renderer, "ns", values))["Job", "netqos-cleanup"]["spec"]
    pod = job["template"]["spec"]
    assert (pod["nodeSelector"]["pool"], pod["tolerations"][0]) == ("a", toleration)
    assert job["activeDeadlineSeconds"] == 150


def test_job_dependencies_outlive_a_helm_timeout(renderer: Path) -> None:
    assert [manifest["kind"] for manifest in helm(renderer, "ns") if is_hook(manifest)] == ["Job"]


def test_update_clears_the_fields_left_by_a_cleanup(renderer: Path) -> None:
    """Helm and `kubectl apply` keep fields that a manifest omits, so the manifest sets them to null."""
    for objects in (helm(renderer, "ns"), kustomize(renderer, "plain")):
        pod = by_name(objects)["DaemonSet", "netqos"]["spec"]["template"]["spec"]
        stated = {
            "initContainers": pod.get("initContainers", 7),
            "command": pod["containers"][0].get("command", 7),
        }
        assert stated == {"initContainers": None, "command": None}
