"""The demo's first part: what the controller refuses at submission."""

from __future__ import annotations

import json

from testbed.apiserver.client import Document
from testbed.cluster.objects import Objects, condition, deployment, pod
from testbed.cluster.plane import PROJECTS, QUOTAS, Plane
from tools.cluster_demo.terminal import DemoFailed, heading, quote, say, wait_for


def show(plane: Plane) -> None:
    objects = Objects(plane)
    objects.quota("uplink", {"egress": "1G"})
    objects.project("shop", levels=["l1", "l2"], quotas=["uplink"], defaults={"level": "l2", "egress": "50M"})
    namespace = objects.namespace("shop")

    def apply(document: Document, *, is_refused: bool) -> None:
        done = plane.kubectl("apply", "-n", namespace, "-f", "-", stdin=json.dumps(document), check=False)
        quote(f"$ kubectl apply -f {document['metadata']['name']}.yaml\n{done.stdout}{done.stderr}")
        if ("denied the request" in done.stderr) != is_refused or bool(done.returncode) != is_refused:
            raise DemoFailed(f"expected {'a refusal by the webhook' if is_refused else 'success'}")

    def get(kind: str) -> None:
        quote(f"$ kubectl get {kind}\n{plane.kubectl('get', kind).stdout}")

    heading("The project shop may use L1 and L2, and claim 1 Gbit/s of egress")
    wait_for(
        "the project's status",
        lambda: condition(plane.api.get(f"{PROJECTS}/shop"), "Ready").get("status") == "True",
    )
    get("networkprojects")

    heading("1. A pod with egress-bandwidth: fast")
    apply(pod("typo", egress="fast"), is_refused=True)

    heading("2. A pod that asks for L0")
    apply(pod("greedy", labels={"koordinator.sh/qosClass": "SYSTEM"}), is_refused=True)

    heading("3. A Deployment of 8 pods at 200M each")
    apply(deployment("web", 8, egress="200M"), is_refused=True)

    heading("4. The same with 3 pods")
    apply(deployment("web", 3, egress="200M"), is_refused=False)
    wait_for("the quota's usage", lambda: plane.api.get(f"{QUOTAS}/uplink")["status"].get("used"))
    get("networkquotas")
    say("The charge includes the extra pod of a rolling update, so a rollout never stalls at a full quota.")
    objects.close()
