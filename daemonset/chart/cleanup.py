"""The chart's pre-delete hook: remove shaping from every node before the chart is uninstalled.

Runs in the netqos image. It patches the DaemonSet so that its pods run `netqosctl cleanup`, with the same
privileges, instead of the daemon, which would reapply the shaping at once. On a timeout or SIGTERM it reverts the
patch. The original values are saved in an annotation, so a later run can revert the patch of a run that was killed.
"""

import json
import os
import signal
import ssl
import sys
import time
import urllib.error
import urllib.request
from http import HTTPStatus
from pathlib import Path
from typing import Any

ACCOUNT = Path(os.environ.get("ACCOUNT_FOLDER", "/var/run/secrets/kubernetes.io/serviceaccount"))
HOST = os.environ["KUBERNETES_SERVICE_HOST"]
PORT = os.environ["KUBERNETES_SERVICE_PORT"]
TIMEOUT_S = float(os.environ.get("TIMEOUT_SECONDS", "300"))
INTERVAL_S = float(os.environ.get("INTERVAL_SECONDS", "2"))
FIRST_READ_ATTEMPTS = 5
PATH = f"/apis/apps/v1/namespaces/{os.environ['NAMESPACE']}/daemonsets/netqos"

INIT_CONTAINER = "cleanup"
ANNOTATION = "netqos.koordinator.sh/before-cleanup"
PATCHED_FIELDS = ("command", "args", "startupProbe", "livenessProbe", "readinessProbe")
"""Fields of the daemon's container that the cleanup patch replaces."""

SLEEP = {"command": ["sleep", "infinity"]}
ALL_PODS, GRACE_S = "100%", 1
"""The patched maxUnavailable and termination grace period: all pods are replaced at once."""

COPIED_FIELDS = ("image", "imagePullPolicy", "securityContext", "volumeMounts", "env")
"""Fields that the cleanup init container copies from the daemon's container."""

IGNORE_INVALID = {"name": "NETQOS_CLEANUP_IGNORE_INVALID", "value": "true"}
"""Lets the cleanup run on a node whose daemon has never accepted a configuration."""

REINSTALL = "helm uninstall --no-hooks, then helm install"
"""Recovery from a failed uninstall: Helm cannot upgrade such a release, and a rollback keeps parts of the patch."""

Document = dict[str, Any]


def main() -> int:
    """Return 0 once every node is clean, or 1 on a timeout or an unreadable DaemonSet. SIGTERM also exits with 1."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    daemonset = first_read()
    if daemonset is None:
        return 1
    is_done = False
    try:
        call("PATCH", cleanup_patch(original_state(daemonset)))
        is_done = wait_until_clean(daemonset)
    finally:
        if not is_done:
            revert()
    return 0 if is_done else 1


def first_read() -> Document | None:
    """Fetch the DaemonSet, with retries, because a new pod's network may not work yet. Explain a failure."""
    for attempts_left in reversed(range(FIRST_READ_ATTEMPTS)):
        try:
            return call("GET")
        except OSError as error:
            if isinstance(error, urllib.error.HTTPError) and error.code == HTTPStatus.NOT_FOUND:
                warn("the DaemonSet does not exist, so the nodes are still shaped; nothing was removed.")
                warn(f"bring it back ({REINSTALL}) and try again, or leave the nodes shaped")
                break
            if attempts_left:
                time.sleep(INTERVAL_S)
            else:
                warn(f"the DaemonSet cannot be read from {HOST}, port {PORT} ({error}); nothing was removed.")
                warn("let this pod reach the API server, then run helm uninstall again")
    return None


def wait_until_clean(daemonset: Document) -> bool:
    """Wait until every node is clean; return False on a timeout."""
    print("netqos: waiting until every node is clean", flush=True)
    end_s = time.monotonic() + TIMEOUT_S
    while not is_complete(daemonset := refresh(daemonset)):
        if time.monotonic() > end_s:
            warn(f"after {TIMEOUT_S:g} s {progress(daemonset)}; nothing was removed.")
            warn("fix the remaining nodes and try again, or skip the cleanup: helm uninstall --no-hooks")
            return False
        time.sleep(INTERVAL_S)
    print(f"netqos: {progress(daemonset)}")
    return True


def revert() -> None:
    """Revert the cleanup patch, keeping any later update, so that the nodes are shaped again."""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    try:
        call("PATCH", revert_patch(original_state(call("GET"))))
    except OSError as error:
        warn(f"the DaemonSet could not be restored ({error}): run helm uninstall again, or {REINSTALL}")
    else:
        warn("the DaemonSet is restored; its pods run the daemon again")
        warn(f"to keep netqos and allow later upgrades: {REINSTALL}")


def warn(text: str) -> None:
    """Print a message to stderr."""
    print(f"netqos: {text}", file=sys.stderr, flush=True)


def original_state(daemonset: Document) -> Document:
    """Return the values that the patched fields had before any cleanup patch.

    After a killed run they come from the annotation, but only for fields that still have their patched value. A
    field that was updated since then keeps its new value.
    """
    now = current_state(daemonset)
    before = saved_state(daemonset)
    pod = daemonset["spec"]["template"]["spec"]
    if before is None or INIT_CONTAINER not in [item["name"] for item in pod.get("initContainers") or ()]:
        return now
    container = now["container"]
    earlier = before["container"]
    untouched = [key for key in PATCHED_FIELDS if container[key] == SLEEP.get(key)]
    is_all_at_once = now["updateStrategy"].get("rollingUpdate", {}).get("maxUnavailable") == ALL_PODS
    grace_s = "terminationGracePeriodSeconds"
    return {
        "updateStrategy": before["updateStrategy"] if is_all_at_once else now["updateStrategy"],
        grace_s: before[grace_s] if now[grace_s] == GRACE_S else now[grace_s],
        "container": {**container, **{key: earlier[key] for key in untouched}},
    }


def current_state(daemonset: Document) -> Document:
    """Return the current values of the fields that the patch changes or copies."""
    spec = daemonset["spec"]
    pod = spec["template"]["spec"]
    (container,) = pod["containers"]
    return {
        "updateStrategy": spec["updateStrategy"],
        "terminationGracePeriodSeconds": pod.get("terminationGracePeriodSeconds"),
        "container": {key: container.get(key) for key in ("name", *PATCHED_FIELDS, *COPIED_FIELDS)},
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
        and state.keys() == {"updateStrategy", "terminationGracePeriodSeconds", "container"}
        and isinstance(state["updateStrategy"], dict)
        and isinstance(state["container"], dict)
        and state["container"].keys() >= set(PATCHED_FIELDS)
    )
    return state if is_valid else None


def refresh(before: Document) -> Document:
    """Fetch the DaemonSet; return `before` if the request fails."""
    try:
        return call("GET")
    except OSError as error:
        warn(f"request failed, retrying: {error}")
        return before


def cleanup_patch(original: Document) -> Document:
    """Build the strategic merge patch. Cleanup is an init container, so a ready pod means a clean node."""
    container = original["container"]
    init_container = {
        "name": INIT_CONTAINER,
        "command": ["netqosctl", "cleanup", "--config", "/etc/netqos/netqos.yaml"],
        **{key: container[key] for key in COPIED_FIELDS},
        "env": [*(container["env"] or ()), IGNORE_INVALID],
    }
    sleeper = {**dict.fromkeys(PATCHED_FIELDS), "name": container["name"], **SLEEP}
    pod = {
        "initContainers": [init_container],
        "containers": [sleeper],
        "terminationGracePeriodSeconds": GRACE_S,
    }
    return {
        "metadata": {"annotations": {ANNOTATION: json.dumps(original)}},
        "spec": {
            "updateStrategy": {"rollingUpdate": {"maxUnavailable": ALL_PODS}},
            "template": {"spec": pod},
        },
    }


def revert_patch(original: Document) -> Document:
    """Build the strategic merge patch that reverts `cleanup_patch`."""
    container = {key: original["container"][key] for key in ("name", *PATCHED_FIELDS)}
    pod = {
        "initContainers": [{"$patch": "delete", "name": INIT_CONTAINER}],
        "containers": [container],
        "terminationGracePeriodSeconds": original["terminationGracePeriodSeconds"],
    }
    return {
        "metadata": {"annotations": {ANNOTATION: None}},
        "spec": {"updateStrategy": original["updateStrategy"], "template": {"spec": pod}},
    }


def is_complete(daemonset: Document) -> bool:
    """Return whether all pods are updated and ready."""
    status = daemonset.get("status", {})
    desired: int = status.get("desiredNumberScheduled", 0)
    generation: int = daemonset["metadata"]["generation"]
    return bool(
        status.get("observedGeneration", 0) >= generation
        and status.get("updatedNumberScheduled", 0) >= desired
        and status.get("numberReady", 0) >= desired
    )


def progress(daemonset: Document) -> str:
    """Describe how many nodes are clean."""
    status = daemonset.get("status", {})
    done = min(status.get("updatedNumberScheduled", 0), status.get("numberReady", 0))
    return f"{done} of {status.get('desiredNumberScheduled', 0)} nodes are clean"


def call(method: str, body: Document | None = None) -> Document:
    """Send a request for the DaemonSet, authenticated as this pod's service account."""
    token = (ACCOUNT / "token").read_text(encoding="ascii").strip()
    host = f"[{HOST}]" if ":" in HOST else HOST
    request = urllib.request.Request(
        f"https://{host}:{PORT}{PATH}",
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
    with urllib.request.urlopen(request, timeout=10, context=context) as response:  # noqa: S310 - always https
        document: Document = json.load(response)
        return document


if __name__ == "__main__":
    sys.exit(main())
