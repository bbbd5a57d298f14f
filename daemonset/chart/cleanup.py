"""The chart's pre-delete hook: remove shaping from every node before the chart is uninstalled.

Runs in the netqos image. If an agent's node is down, it fails before it changes anything; `--check` tests only that.
Otherwise it gives the DaemonSet two init containers: `cleanup` runs `netqosctl cleanup`, and `pause` holds back the
daemon, which would reapply the shaping at once. On a timeout or SIGTERM it reverts that patch.

A paused pod is not Ready, so the DaemonSet controller replaces it after the revert even if dead nodes have used up
maxUnavailable. If this script is killed, both containers expire, and a later run finds the original values in an
annotation.
"""

import http.client
import json
import os
import signal
import ssl
import sys
import time
import urllib.error
import urllib.parse
import urllib.request
import uuid
from collections.abc import Callable, Collection, Iterator
from datetime import datetime
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

ACCOUNT = Path(os.environ.get("ACCOUNT_FOLDER", "/var/run/secrets/kubernetes.io/serviceaccount"))
HOST = os.environ["KUBERNETES_SERVICE_HOST"]
PORT = os.environ["KUBERNETES_SERVICE_PORT"]
TIMEOUT_S = float(os.environ.get("TIMEOUT_SECONDS", "300"))
INTERVAL_S = float(os.environ.get("INTERVAL_SECONDS", "2"))
JOIN_INTERVAL_S = 5 * INTERVAL_S
ATTEMPTS = 5
"""How often a request is tried even if the API server refuses it, or the time is up."""

END_S = time.monotonic() + TIMEOUT_S
REVERT_END_S = END_S + 90
"""The revert has time of its own. The Job's deadline is 120 s after the timeout."""

PAGE_SIZE = 250

NAMESPACE = os.environ["NAMESPACE"]
DAEMONSET = f"/apis/apps/v1/namespaces/{NAMESPACE}/daemonsets/netqos"
PODS = f"/api/v1/namespaces/{NAMESPACE}/pods"
NODES = "/api/v1/nodes"

CLEANUP = "cleanup"
PAUSE = "pause"
PAUSE_S = round(TIMEOUT_S) + 600
"""Leaves Helm ten minutes to delete the DaemonSet after the last node is clean."""

EXPIRY_S = round(time.time()) + PAUSE_S
"""The Unix time after which both init containers do nothing."""

THIS_RUN = {"name": "CLEANUP_RUN", "value": str(uuid.uuid4())}
"""Makes each run replace the pods of an earlier one, whose pause may be over."""

ANNOTATION = "netqos.koordinator.sh/before-cleanup"
SKIP_LABEL = "netqos.koordinator.sh/skip-cleanup"
"""The user's consent that a node stays shaped if it cannot be cleaned. It outlives the release, as a record."""

ALL_PODS, GRACE_S = "100%", 1
"""The patched maxUnavailable and termination grace period: all pods are replaced at once."""

COPIED_FIELDS = ("image", "imagePullPolicy", "securityContext", "volumeMounts")
"""Fields that the init containers copy from the daemon's container."""

IGNORE_INVALID = {"name": "NETQOS_CLEANUP_IGNORE_INVALID", "value": "true"}
"""Lets the cleanup run on a node whose daemon has never accepted a configuration."""

REINSTALL = "helm uninstall --no-hooks, then helm install"
"""Recovery from a failed uninstall: Helm cannot upgrade such a release, and a rollback keeps parts of the patch."""

KEEP_HINT = f"to keep netqos, and allow later upgrades: {REINSTALL}"

Document = dict[str, Any]
Result = TypeVar("Result")


class Nodes(NamedTuple):
    """Names of nodes. All others are parts of `to_clean`."""

    to_clean: set[str]
    clean: set[str]
    without_pod: set[str]
    unreachable: set[str]
    not_ready: set[str]
    """The kubelet reports, but a taint keeps new agents away, or neither the node nor its agent is Ready."""
    skippable: set[str]

    @property
    def down(self) -> set[str]:
        """The nodes that cannot be expected to run a cleanup."""
        return self.unreachable | self.not_ready

    def skipped(self, *, is_late: bool) -> set[str]:
        """Return the nodes not to wait for. One that is up gets until the timeout, because its label may be old."""
        unclean = self.skippable - self.clean
        return unclean if is_late else unclean & self.down


def main(*, only_check: bool) -> int:
    """Return 0 once every node is clean or skipped, and otherwise 1. SIGTERM also exits with 1."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        nodes = wait_for_joining_nodes()
        daemonset = with_retries(lambda: call("GET"))
    except OSError as error:
        explain_read_error(error)
        return 1
    if dead := nodes.down - nodes.skippable:
        warn(f"these nodes are down, or have a taint that the agents do not tolerate: {names(dead)}")
        warn("they cannot be cleaned, so no node was changed.")
        explain_way_on(dead)
        if is_patched(daemonset):
            revert()
        warn(KEEP_HINT)
        return 1
    if only_check:
        return 0
    is_done = False
    try:
        with_retries(lambda: call("PATCH", body=cleanup_patch(daemonset)))
        is_done = wait_until_clean(nodes)
    except OSError as error:
        warn(f"the DaemonSet could not be patched ({error}); netqos stays installed.")
        warn("run helm uninstall again")
    finally:
        if not is_done:
            revert()
            warn(KEEP_HINT)
    return 0 if is_done else 1


def wait_for_joining_nodes() -> Nodes:
    """Read the nodes. Those that may only be joining get half of the timeout, unless another is unreachable."""
    end_s = time.monotonic() + TIMEOUT_S / 2
    while True:
        nodes = with_retries(read_nodes)
        joining = nodes.not_ready - nodes.skippable
        dead = nodes.unreachable - nodes.skippable
        if dead or not joining or time.monotonic() > end_s:
            return nodes
        print(
            f"netqos: waiting until these nodes are ready, with no taint that keeps an agent away: {names(joining)}",
            flush=True,
        )
        time.sleep(JOIN_INTERVAL_S)


def wait_until_clean(nodes: Nodes) -> bool:
    """Wait until every node is clean or skipped; return False on a timeout."""
    print("netqos: waiting until every node is clean", flush=True)
    is_late = False
    while not is_late:
        time.sleep(INTERVAL_S)
        is_late = time.monotonic() > END_S
        try:
            daemonset = with_retries(lambda: call("GET"))
            # The lists are large in a large cluster, so read them only for a verdict.
            if is_late or has_new_pods(daemonset, skipped=len(nodes.skippable)):
                nodes = with_retries(partial(read_nodes, nodes.to_clean))
        except OSError as error:
            warn(f"request failed: {error}")
            continue
        skipped = nodes.skipped(is_late=is_late)
        if has_new_pods(daemonset, skipped=len(skipped)) and nodes.clean | skipped == nodes.to_clean:
            print(f"netqos: {progress(nodes)}")
            if skipped:
                warn(f"these nodes have {SKIP_LABEL} and may stay shaped until they reboot: {names(skipped)}")
            return True
    explain_timeout(nodes)
    return False


def revert() -> None:
    """Revert the cleanup patch, keeping any later update, so that the nodes are shaped again."""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    try:
        with_retries(lambda: call("PATCH", body=revert_patch(call("GET"))), end_s=REVERT_END_S)
    except OSError as error:
        warn(f"the DaemonSet could not be restored ({error}), so the agents pause for up to {PAUSE_S} s")
        warn("run helm uninstall again")
    else:
        warn("the DaemonSet is restored; to see whether its agents run: kubectl netqos status")


def explain_read_error(error: OSError) -> None:
    """Print why the cleanup cannot begin."""
    if isinstance(error, urllib.error.HTTPError) and error.code == HTTPStatus.NOT_FOUND:
        warn("the DaemonSet does not exist, so the nodes are still shaped; nothing was removed.")
        warn(f"bring it back ({REINSTALL}) and try again, or leave the nodes shaped")
    else:
        warn(f"the agents cannot be read from {HOST}, port {PORT} ({error}); nothing was removed.")
        warn("let this pod reach the API server, then run helm uninstall again")


def explain_timeout(nodes: Nodes) -> None:
    """Print which nodes are not clean. A missing pod is no fault of its node: Pod Security may have refused it."""
    warn(f"after {TIMEOUT_S:g} s {progress(nodes)}; netqos stays installed.")
    failed = nodes.to_clean - nodes.clean - nodes.skippable - nodes.without_pod
    if nodes.without_pod:
        warn(f"these nodes got no new pod, so they stay shaped and have no agent: {names(nodes.without_pod)}")
    if nodes.without_pod or not failed:
        warn(f"to see why pods are missing: kubectl -n {NAMESPACE} describe daemonset netqos")
    if not nodes.to_clean:
        warn("if no agent has ever run, nothing needs cleaning: helm uninstall --no-hooks")
    if failed:
        warn(f"these nodes are not clean: {names(failed)}")
        explain_way_on(failed)


def explain_way_on(nodes: set[str]) -> None:
    """Print what to do about nodes that cannot be cleaned."""
    warn("repair them, or leave them shaped until they reboot:")
    warn(f"    kubectl label node {names(nodes)} {SKIP_LABEL}=true --overwrite")
    warn("then run helm uninstall again")


def progress(nodes: Nodes) -> str:
    """Describe how many nodes are clean."""
    return f"{len(nodes.clean)} of {len(nodes.to_clean)} nodes are clean"


def names(nodes: set[str]) -> str:
    """Join names as kubectl takes them."""
    return " ".join(sorted(nodes))


def warn(text: str) -> None:
    """Print a message to stderr."""
    print(f"netqos: {text}", file=sys.stderr, flush=True)


def read_nodes(known: Collection[str] = ()) -> Nodes:
    """Classify the existing nodes that have an agent's pod, and the `known` ones, which may be between two pods."""
    with_pod = set()
    with_ready_agent = set()
    clean = set()
    tolerations: list[Document] = []
    for pod in items(PODS, labelSelector="app.kubernetes.io/name=netqos"):
        name = node_of(pod)
        with_pod.add(name)
        # The pods have more tolerations than their template, from the DaemonSet controller.
        tolerations += [one for one in pod["spec"].get("tolerations", ()) if one not in tolerations]
        if readiness(pod) == "True":
            with_ready_agent.add(name)
        if has_cleaned(pod):
            clean.add(name)
    to_clean = set()
    unreachable = set()
    not_ready = set()
    skippable = set()
    for node in items(NODES):
        name = node["metadata"]["name"]
        if name not in with_pod and name not in known:
            continue
        to_clean.add(name)
        if node["metadata"].get("labels", {}).get(SKIP_LABEL) == "true":
            skippable.add(name)
        if readiness(node) == "Unknown":
            unreachable.add(name)
        # A node that is NotReady only for its CNI still runs the agent, which uses the host's network.
        if readiness(node) == "False" and name not in with_ready_agent:
            not_ready.add(name)
        if with_pod and any(keeps_away(taint, tolerations) for taint in node["spec"].get("taints", ())):
            not_ready.add(name)
    return Nodes(
        to_clean=to_clean,
        clean=clean & to_clean,
        without_pod=to_clean - with_pod,
        unreachable=unreachable,
        not_ready=not_ready,
        skippable=skippable,
    )


def keeps_away(taint: Document, tolerations: list[Document]) -> bool:
    """Return whether a taint lets a pod with these tolerations run on, but not be replaced."""
    if taint["effect"] != "NoSchedule":
        return False
    for toleration in tolerations:
        applies = all(toleration.get(field) in {None, taint[field]} for field in ("key", "effect"))
        has_value = toleration.get("operator") == "Exists" or toleration.get("value") == taint.get("value")
        if applies and has_value:
            return False
    return True


def node_of(pod: Document) -> str:
    """Return the node of a DaemonSet's pod. Until the pod is bound, only its affinity has the name."""
    spec = pod["spec"]
    if "nodeName" in spec:
        return str(spec["nodeName"])
    required = spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    return str(required["nodeSelectorTerms"][0]["matchFields"][0]["values"][0])


def readiness(pod_or_node: Document) -> str:
    """Return the status of the condition Ready: True, False or Unknown."""
    conditions = pod_or_node["status"].get("conditions", ())
    return next((condition["status"] for condition in conditions if condition["type"] == "Ready"), "Unknown")


def has_cleaned(pod: Document) -> bool:
    """Return whether this run's cleanup has succeeded in a pod."""
    containers = pod["spec"].get("initContainers", ())
    is_current = any(THIS_RUN in container.get("env", ()) for container in containers)
    states = {status["name"]: status["state"] for status in pod["status"].get("initContainerStatuses", ())}
    result = states.get(CLEANUP, {}).get("terminated", {})
    # On a node whose clock is far ahead, the container succeeds without cleaning.
    finished_at = result.get("finishedAt")
    is_expired = finished_at and datetime.fromisoformat(finished_at).timestamp() >= EXPIRY_S
    return is_current and result.get("exitCode") == 0 and not is_expired


def has_new_pods(daemonset: Document, *, skipped: int) -> bool:
    """Return whether all but `skipped` nodes have a pod of the current template."""
    status = daemonset["status"]
    return bool(
        status.get("observedGeneration", 0) >= daemonset["metadata"]["generation"]
        and status.get("updatedNumberScheduled", 0) >= status["desiredNumberScheduled"] - skipped
    )


def is_patched(daemonset: Document) -> bool:
    """Return whether the DaemonSet has a cleanup patch."""
    containers = daemonset["spec"]["template"]["spec"].get("initContainers", ())
    return any(container["name"] == CLEANUP for container in containers)


def original_state(daemonset: Document) -> Document:
    """Return the values that the patched fields had before any cleanup patch.

    After a killed run they come from the annotation, but only for fields that still have their patched value. A
    field that was updated since then keeps its new value.
    """
    now = current_state(daemonset)
    before = saved_state(daemonset)
    if before is None or not is_patched(daemonset):
        return now
    is_all_at_once = now["updateStrategy"].get("rollingUpdate", {}).get("maxUnavailable") == ALL_PODS
    grace_s = "terminationGracePeriodSeconds"
    return {
        "updateStrategy": before["updateStrategy"] if is_all_at_once else now["updateStrategy"],
        grace_s: before[grace_s] if now[grace_s] == GRACE_S else now[grace_s],
    }


def current_state(daemonset: Document) -> Document:
    """Return the current values of the fields that the patch changes."""
    spec = daemonset["spec"]
    return {
        "updateStrategy": spec["updateStrategy"],
        "terminationGracePeriodSeconds": spec["template"]["spec"].get("terminationGracePeriodSeconds"),
    }


def saved_state(daemonset: Document) -> Document | None:
    """Return the values saved by an earlier run, or None if the annotation is missing or malformed."""
    text = daemonset["metadata"].get("annotations", {}).get(ANNOTATION)
    try:
        state = json.loads(text or "null")
    except ValueError:
        return None
    is_valid = (
        isinstance(state, dict)
        and state.keys() >= {"updateStrategy", "terminationGracePeriodSeconds"}
        and isinstance(state["updateStrategy"], dict)
    )
    return state if is_valid else None


def cleanup_patch(daemonset: Document) -> Document:
    """Build the strategic merge patch that makes every pod clean its node and pause."""
    (daemon,) = daemonset["spec"]["template"]["spec"]["containers"]
    copied = {key: daemon.get(key) for key in COPIED_FIELDS}
    cleanup = {
        **copied,
        "name": CLEANUP,
        "command": until_expiry("netqosctl cleanup --config /etc/netqos/netqos.yaml"),
        "env": [*daemon.get("env", ()), IGNORE_INVALID],
    }
    pause = {**copied, "name": PAUSE, "command": until_expiry("sleep $left_s"), "env": [THIS_RUN]}
    pod = {"initContainers": [cleanup, pause], "terminationGracePeriodSeconds": GRACE_S}
    return {
        "metadata": {"annotations": {ANNOTATION: json.dumps(original_state(daemonset))}},
        "spec": {
            "updateStrategy": {"rollingUpdate": {"maxUnavailable": ALL_PODS}},
            "template": {"spec": pod},
        },
    }


def until_expiry(command: str) -> list[str]:
    """Wrap a shell command so that it does nothing after `EXPIRY_S`. It can use `$left_s`, the seconds until then."""
    return ["sh", "-c", f"left_s=$(({EXPIRY_S} - $(date +%s))); [ $left_s -le 0 ] || exec {command}"]


def revert_patch(daemonset: Document) -> Document:
    """Build the strategic merge patch that reverts `cleanup_patch`."""
    original = original_state(daemonset)
    pod = {
        "initContainers": [{"$patch": "delete", "name": name} for name in (CLEANUP, PAUSE)],
        "terminationGracePeriodSeconds": original["terminationGracePeriodSeconds"],
    }
    return {
        "metadata": {"annotations": {ANNOTATION: None}},
        "spec": {"updateStrategy": original["updateStrategy"], "template": {"spec": pod}},
    }


def with_retries(request: Callable[[], Result], *, end_s: float = END_S) -> Result:
    """Repeat a failing request until `end_s`. A new pod's network may not work yet, or the API server may restart."""
    failures = 0
    refusals = 0
    while True:
        try:
            return request()
        except OSError as error:
            failures += 1
            refusals += is_refusal(error)
            if refusals >= ATTEMPTS or (failures >= ATTEMPTS and time.monotonic() > end_s):
                raise
        time.sleep(INTERVAL_S)


def is_refusal(error: OSError) -> bool:
    """Return whether the API server gave an answer that waiting hardly changes, such as 403 or 404."""
    return (
        isinstance(error, urllib.error.HTTPError)
        and error.code < HTTPStatus.INTERNAL_SERVER_ERROR
        and error.code not in {HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS}
    )


def items(path: str, **selectors: str) -> Iterator[Document]:
    """Yield a collection's objects with one page in memory."""
    query = {"limit": str(PAGE_SIZE), **selectors}
    while True:
        page = call("GET", f"{path}?{urllib.parse.urlencode(query)}")
        yield from page["items"]
        if not page["metadata"].get("continue"):
            return
        query["continue"] = page["metadata"]["continue"]


def call(method: str, path: str = DAEMONSET, *, body: Document | None = None) -> Document:
    """Send a request, authenticated as this pod's service account. Raise `OSError` unless the reply is complete."""
    token = (ACCOUNT / "token").read_text(encoding="ascii").strip()
    host = f"[{HOST}]" if ":" in HOST else HOST
    request = urllib.request.Request(
        f"https://{host}:{PORT}{path}",
        method=method,
        data=None if body is None else json.dumps(body).encode(),
        headers={
            "Authorization": f"Bearer {token}",
            "Content-Type": "application/strategic-merge-patch+json",
        },
    )
    context = ssl.create_default_context(cafile=str(ACCOUNT / "ca.crt"))
    # Python 3.13 sets this flag, which rejects cluster CAs without key usage or key identifiers (MicroK8s, older EKS
    # and GKE). The chain and the host name are still verified.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    # Ignore HTTPS_PROXY, as the agent does: a proxy outside the cluster cannot reach a service address.
    no_proxy = urllib.request.ProxyHandler({})
    opener = urllib.request.build_opener(no_proxy, urllib.request.HTTPSHandler(context=context))
    try:
        with opener.open(request, timeout=10) as response:
            document: Document = json.load(response)
    except (http.client.HTTPException, json.JSONDecodeError, UnicodeDecodeError) as error:
        raise ConnectionError(f"the reply is incomplete or malformed: {error}") from error
    return document


if __name__ == "__main__":
    sys.exit(main(only_check="--check" in sys.argv))
