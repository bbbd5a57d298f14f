"""Seeded sequences of a tenant's operations, and the rules that must hold between them.

They use only an API client, so the same seed runs in the simulation and on a real control plane. The expected charge
is computed here from the objects, without the controller's code.
"""

from __future__ import annotations

import contextlib
import itertools
import random

from netqos.cluster.model.keys import MBPS
from netqos.cluster.model.resources import (
    CRON_JOBS,
    DEPLOYMENTS,
    HPAS,
    JOBS,
    PODS,
    REPLICA_SETS,
    STATEFUL_SETS,
)
from testbed.apiserver.client import ApiError
from testbed.cluster.objects import deployment, pod, template
from testbed.cluster.quotas import EGRESS

KINDS = {
    resource.kind: resource for resource in (DEPLOYMENTS, STATEFUL_SETS, REPLICA_SETS, CRON_JOBS, JOBS, PODS)
}
LIMITS = (50, 100, 200)
SURGE_ONLY = {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}


def workload(kind, name, count, mbps, **fields):
    """Build a workload of `count` pods, or a pod. `fields` are keywords of `template`."""
    fields = {"egress": f"{mbps}M" if mbps else None} | fields
    body = deployment(name, count, strategy=SURGE_ONLY, **fields)
    if kind == "Pod":
        return pod(name, **fields)
    if kind in {"Job", "CronJob"}:
        run = {"parallelism": count, "template": template(restartPolicy="Never", **fields)}
        body["spec"] = run if kind == "Job" else {"schedule": "0 0 29 2 *", "jobTemplate": {"spec": run}}
    elif kind != "Deployment":
        del body["spec"]["strategy"]
    return {**body, "apiVersion": KINDS[kind].api_version, "kind": kind}


def autoscaler(api_version, kind, name, maximum):
    target = {"apiVersion": api_version, "kind": kind, "name": name}
    return {"metadata": {"name": name}, "spec": {"scaleTargetRef": target, "maxReplicas": maximum}}


def requesting(mbps):
    """Build the keyword of `template` for the request that the mutating webhook adds."""
    amounts = {MBPS.tx: str(mbps)}
    return {
        "containers": [
            {"name": "main", "image": "none", "resources": {"requests": amounts, "limits": amounts}}
        ]
    }


def generated(body, owner="operator"):
    """Give an object a generated name, and an owner of a kind that the controller does not know."""
    parent = {"apiVersion": "example.org/v1", "kind": "Run", "metadata": {"name": owner, "uid": owner}}
    meta = {key: value for key, value in body["metadata"].items() if key != "name"}
    return {
        **body,
        "metadata": {**meta, "generateName": "run-", **(owned_by(parent)["metadata"] if owner else {})},
    }


def limited(mbps):
    """Build the patch that sets a template's limit."""
    return {"spec": {"template": {"metadata": {"annotations": {EGRESS: f"{mbps}M"}}}}}


def owned_by(parent):
    meta = parent["metadata"]
    owner = {
        "apiVersion": parent["apiVersion"],
        "kind": parent["kind"],
        "name": meta["name"],
        "uid": meta["uid"],
    }
    return {"metadata": {"ownerReferences": [{**owner, "controller": True}]}}


def owner_uid(document):
    return next((owner["uid"] for owner in document["metadata"].get("ownerReferences", ())), "")


def is_live(document):
    return "deletionTimestamp" not in document["metadata"]


def backup(document):
    """Return what a backup tool restores: the object without its identity, owners and status."""
    meta = {key: document["metadata"].get(key, {}) for key in ("name", "labels", "annotations")}
    return {**{key: document[key] for key in ("apiVersion", "kind", "spec")}, "metadata": meta}


def mbps_of(document):
    spec = document["spec"].get("jobTemplate", document)["spec"]
    return int(spec.get("template", document)["metadata"]["annotations"][EGRESS].removesuffix("M"))


def count_of(document):
    spec = document["spec"].get("jobTemplate", document)["spec"]
    return 0 if document["spec"].get("suspend") else spec.get("replicas", spec.get("parallelism", 1))


class Sequence:
    """One tenant in one namespace. `rest` waits until the controllers have finished."""

    is_autoscaled = False
    """Whether the placement mode charges requests."""

    def __init__(self, api, namespace, seed, rest, **pod_fields):
        self.api, self.namespace, self.rest, self.log = api, namespace, rest, []
        self._random, self._fields = random.Random(seed), pod_fields
        self._names = (f"w{number}" for number in itertools.count())
        self._backups, self._earlier = [], {}

    def objects(self, *kinds):
        return [
            {**document, "kind": kind, "apiVersion": KINDS[kind].api_version}
            for kind in kinds or KINDS
            for document in self.api.get(KINDS[kind].path(namespace=self.namespace))["items"]
        ]

    def claimed(self):
        """Return the Mbit/s of the running pods, and of all pods."""
        pods = self.objects("Pod")
        return sum(map(self._held_by, filter(is_live, pods))), sum(map(self._held_by, pods))

    def at_rest(self):
        """Return the objects that lack pods or have wrong ones, and the charge that is right once there are none."""
        objects = self.objects()
        uids = {document["metadata"]["uid"] for document in objects}
        stuck = [
            document["metadata"]["name"]
            for document in objects
            if not is_live(document) or owner_uid(document) not in {"", *uids}
        ]
        charge = 0
        maxima = {
            tuple(hpa["spec"]["scaleTargetRef"][key] for key in ("apiVersion", "kind", "name")): hpa["spec"][
                "maxReplicas"
            ]
            for hpa in self.api.get(HPAS.path(namespace=self.namespace))["items"]
        }
        for document in objects:
            limits = [
                mbps_of(member) for member in self._family(document, objects) if member["kind"] == "Pod"
            ]
            if document["kind"] != "CronJob" and limits != [mbps_of(document)] * count_of(document):
                stuck.append(document["metadata"]["name"])
            count = count_of(document)
            if count and document["kind"] in {"Deployment", "StatefulSet"}:
                count = max(
                    count,
                    maxima.get((document["apiVersion"], document["kind"], document["metadata"]["name"]), 0),
                )
            surge = document["kind"] == "Deployment" and count > 0
            charge += (
                0 if owner_uid(document) else max(sum(limits), (count + surge) * self._held_by(document))
            )
        return stuck, charge

    def act(self):
        """Take a random step. Most may be refused; those that cannot raise a charge must not be."""
        operation = self._random.choice(
            [self._create] * 3
            + [self._scale, self._edit, self._drain, self._drain] * 2
            + [self._undo, self._restart, self._orphan, self._adopt, self._restore, self._retry]
            + [self._delete, self._run_job, self._suspend, self._take_pod]
            + [self._autoscale, self._autoscale, self._lower_pod]
        )
        self.log.append(operation.__name__)
        operation()

    def _create(self):
        kind = self._random.choice(
            ["Deployment", "Deployment", "StatefulSet", "StatefulSet", "CronJob", "Pod"]
        )
        count, mbps = self._random.randint(1, 3), self._random.choice(LIMITS)
        body = workload(kind, next(self._names), count, mbps, **self._fields)
        if kind != "Pod" and self._random.random() < 0.3:
            self._add_autoscaler(body)
        self._try_create(body)

    def _autoscale(self):
        for target in self._pick("Deployment", "StatefulSet", "CronJob"):
            self._add_autoscaler(target)

    def _add_autoscaler(self, target):
        """Create an HPA, or change the existing one. Some name a group or a kind that they cannot scale."""
        name, version = (
            target["metadata"]["name"],
            self._random.choice([target["apiVersion"], "extensions/v1beta1"]),
        )
        body = autoscaler(version, target["kind"], name, self._random.choice([2, 4, 20]))
        with self._allowing(403, 409):
            self.api.create(HPAS.path(namespace=self.namespace), body)
        with self._allowing(403, 404):
            self.api.patch(HPAS.path(name, self.namespace), body)

    def _lower_pod(self):
        mbps = self._random.choice(LIMITS)
        body = workload("Pod", next(self._names), 1, mbps, **requesting(mbps), **self._fields)
        self._try_create(body)
        self._patch(body, {"metadata": {"annotations": {EGRESS: "1M"}}}, must_pass=True)

    def _held_by(self, document):
        containers = document["spec"].get("containers", ()) if self.is_autoscaled else ()
        requests = (container.get("resources", {}).get("requests", {}) for container in containers)
        return max(
            mbps_of(document), sum(int(container_requests.get(MBPS.tx, 0)) for container_requests in requests)
        )

    def _scale(self):
        for workload in self._pick("Deployment", "StatefulSet"):
            count = self._random.randint(0, 4)
            self._patch(workload, {"spec": {"replicas": count}}, must_pass=count <= count_of(workload))

    def _edit(self):
        for workload in self._pick("Deployment", "StatefulSet"):
            self._set_limit(workload, self._random.choice(LIMITS))

    def _undo(self):
        for workload in self._pick("Deployment", "StatefulSet"):
            self._set_limit(workload, self._earlier.get(workload["metadata"]["name"], mbps_of(workload)))

    def _restart(self):
        for workload in self._pick("Deployment", "StatefulSet"):
            restarted = {"metadata": {"annotations": {"restartedAt": next(self._names)}}}
            self._patch(workload, {"spec": {"template": restarted}}, must_pass=True)

    def _drain(self):
        for listed_pod in self.objects("Pod"):
            if owner_uid(listed_pod) and self._random.random() < 0.8:
                self._remove(listed_pod)

    def _orphan(self):
        self.rest()
        for workload in self._pick("Deployment", "StatefulSet", "CronJob"):
            self._remove(workload, propagationPolicy="Orphan")
            self.rest()
            if workload["kind"] == "StatefulSet":  # without a surge or an HPA, it adds nothing to its pods
                with self._allowing(404):
                    self.api.delete(HPAS.path(workload["metadata"]["name"], self.namespace))
                self.api.create(STATEFUL_SETS.path(namespace=self.namespace), backup(workload))
            else:
                self._backups.append(backup(workload))

    def _adopt(self):
        if self._backups:
            self._try_create(self._backups.pop())

    def _restore(self):
        self.rest()
        for workload in self._pick("Deployment", "StatefulSet"):
            family = [backup(member) for member in self._family(workload, self.objects())]
            self._remove(workload)
            self.rest()
            for member_backup in self._random.sample(family, len(family)):
                self._try_create(member_backup)

    def _retry(self):
        for document in self._pick("Pod", "StatefulSet"):
            for _ in range(3):
                self._try_create(backup(document))

    def _delete(self):
        for workload in self._pick("Deployment", "StatefulSet", "ReplicaSet", "CronJob", "Job", is_top=False):
            self._remove(workload)

    def _run_job(self):
        for picked_cron_job in self._pick("CronJob"):
            meta = {"name": next(self._names), **owned_by(picked_cron_job)["metadata"]}
            self._try_create(
                {"kind": "Job", "metadata": meta, "spec": picked_cron_job["spec"]["jobTemplate"]["spec"]}
            )

    def _suspend(self):
        for picked_cron_job in self._pick("CronJob"):
            is_suspended = picked_cron_job["spec"].get("suspend", False)
            self._patch(picked_cron_job, {"spec": {"suspend": not is_suspended}}, must_pass=not is_suspended)

    def _take_pod(self):
        for picked_pod in self._pick("Pod", is_top=False):
            if "pod-template-hash" in picked_pod["metadata"].get("labels", {}):
                self._patch(picked_pod, {"metadata": {"ownerReferences": None, "labels": {"app": "taken"}}})

    def _set_limit(self, workload, mbps):
        self._earlier[workload["metadata"]["name"]] = mbps_of(workload)
        self._patch(workload, limited(mbps), must_pass=mbps <= mbps_of(workload))

    def _pick(self, *kinds, is_top=True):
        candidates = [
            document
            for document in self.objects(*kinds)
            if is_live(document) and not (is_top and owner_uid(document))
        ]
        index = self._random.random()
        picked = [candidates[int(index * len(candidates))]] if candidates else []
        self.log[-1] += "".join(f" {document['metadata']['name']}" for document in picked)
        return picked

    def _family(self, parent, objects):
        children = [document for document in objects if owner_uid(document) == parent["metadata"]["uid"]]
        return [parent, *(descendant for child in children for descendant in self._family(child, objects))]

    def _path(self, document):
        return KINDS[document["kind"]].path(document["metadata"]["name"], self.namespace)

    def _try_create(self, body):
        with self._allowing(403, 409):
            self.api.create(KINDS[body["kind"]].path(namespace=self.namespace), body)

    def _patch(self, document, patch, *, must_pass=False):
        with self._allowing(404, 404 if must_pass else 403):
            self.api.patch(self._path(document), patch)

    def _remove(self, document, propagationPolicy="Background"):  # noqa: N803 the API's name
        with self._allowing(404):
            self.api.delete(self._path(document), propagationPolicy=propagationPolicy)

    @contextlib.contextmanager
    def _allowing(self, *statuses):
        try:
            yield
        except ApiError as problem:
            if problem.status not in statuses or (
                problem.status == 403 and "exceeded quota" not in str(problem)
            ):
                raise
            self.log[-1] += f" ({problem.status})"
