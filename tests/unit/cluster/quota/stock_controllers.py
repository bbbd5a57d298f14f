"""A model of kube-controller-manager and the kubelets for the simulation. Pods are ready at once.

The order of the steps follows pkg/controller/{deployment,replicaset,statefulset,job,garbagecollector} of Kubernetes.
A refused write ends the sync of its object, as there. tests/cluster/quota/test_sequences.py runs the real ones.
"""

from __future__ import annotations

import contextlib
import json
import zlib

from netqos.cluster.model.documents import parse_time
from netqos.cluster.model.resources import PODS, REPLICA_SETS
from testbed.apiserver.client import ApiError
from tests.cluster.quota.sequences import is_live, owned_by, owner_uid
from tests.unit.cluster.quota.simulation import MANAGER, merged

HASH = "pod-template-hash"
DESIRED = "deployment.kubernetes.io/desired-replicas"


def step(simulation, choose=list):
    """Sync the objects that `choose` returns from the list of all. Return whether anything changed."""
    before = dict(simulation.objects)
    for path in choose(
        [path for path, stored_document in before.items() if "namespace" in stored_document["metadata"]]
    ):
        with contextlib.suppress(ApiError):
            if document := simulation.objects.get(path):
                _sync(simulation, path, document)
    simulation.resync()
    return before != simulation.objects


def settle(simulation, *, wait_s=31):
    """Run until nothing changes, although `wait_s` passes and terminating pods end."""
    for _ in range(100):
        if not step(simulation):
            simulation.now_s += wait_s
            if not step(simulation):
                return
    raise AssertionError("the controllers never come to rest")


def _sync(simulation, path, document):
    meta, owner = document["metadata"], owner_uid(document)
    if "orphan" in meta.get("finalizers", ()):
        for child, child_document in list(simulation.objects.items()):
            if owner_uid(child_document) == meta["uid"]:
                simulation.patch(child, {"metadata": {"ownerReferences": None}}, user=MANAGER)
        simulation.store(path, None)
    elif not is_live(document):
        if parse_time(meta["deletionTimestamp"]) <= simulation.now_s:
            simulation.store(path, None)
    elif owner and all(
        other_document["metadata"]["uid"] != owner for other_document in simulation.objects.values()
    ):
        simulation.delete(path)
    elif sync := _SYNCS.get(document["kind"]):
        sync(simulation, document)


def _claim(simulation, parent, resource):
    """Adopt the orphans that match, and return the children by path."""
    collection, children = resource.path(namespace=parent["metadata"]["namespace"]), {}
    selector = parent["spec"].get("selector", {}).get("matchLabels")
    for candidate in simulation.get(collection)["items"]:
        path = f"{collection}/{candidate['metadata']['name']}"
        matches = selector and selector.items() <= candidate["metadata"].get("labels", {}).items()
        if matches and not owner_uid(candidate) and is_live(candidate):
            children[path] = simulation.patch(path, owned_by(parent), user=MANAGER)
        elif owner_uid(candidate) == parent["metadata"]["uid"]:
            children[path] = candidate
    return children


def _create_pod(simulation, parent, **meta):
    body = merged(parent["spec"]["template"], {"metadata": {**meta, **owned_by(parent)["metadata"]}})
    simulation.create(PODS.path(namespace=parent["metadata"]["namespace"]), body, user=MANAGER)


def _sync_count(simulation, parent):
    spec = parent["spec"]
    wanted = 0 if spec.get("suspend") else spec.get("replicas", spec.get("parallelism"))
    live = [path for path, pod in _claim(simulation, parent, PODS).items() if is_live(pod)]
    for path in live[wanted:]:
        simulation.delete(path)
    for _ in range(wanted - len(live)):
        _create_pod(simulation, parent, generateName=f"{parent['metadata']['name']}-")


def _sync_stateful_set(simulation, parent):
    """Take one step: create a missing pod, else delete a surplus one, else the last outdated one."""
    pods = {
        int(path.rpartition("-")[2]): (path, pod) for path, pod in _claim(simulation, parent, PODS).items()
    }
    wanted, revision = parent["spec"]["replicas"], _hash(parent["spec"]["template"])
    for ordinal in range(wanted):
        if ordinal not in pods:
            _create_pod(
                simulation,
                parent,
                name=f"{parent['metadata']['name']}-{ordinal}",
                labels={"revision": revision},
            )
        if ordinal not in pods or not is_live(pods[ordinal][1]):
            return
    for ordinal, (path, pod) in sorted(pods.items(), reverse=True):
        if ordinal >= wanted or pod["metadata"]["labels"].get("revision") != revision:
            simulation.delete(path)
            return


def _sync_deployment(simulation, parent):
    """Follow a change of `replicas`, else take one step of a rollout with maxSurge 1 and maxUnavailable 0."""
    sets, wanted = _claim(simulation, parent, REPLICA_SETS), parent["spec"]["replicas"]
    sizes = {path: replica_set["spec"]["replicas"] for path, replica_set in sets.items()}
    active = sorted((path for path in sets if sizes[path]), key=sizes.get, reverse=True)
    noted = {"annotations": {DESIRED: str(wanted)}}

    def scale(path, replicas):
        if (replicas, noted["annotations"]) != (sizes[path], sets[path]["metadata"]["annotations"]):
            simulation.patch(path, {"metadata": noted, "spec": {"replicas": replicas}}, user=MANAGER)

    if any(sets[path]["metadata"]["annotations"] != noted["annotations"] for path in active):
        change = wanted + (len(active) > 1 and wanted > 0) - sum(sizes.values())
        for path in active:
            size = max(0, sizes[path] + change)
            change -= size - sizes[path]
            scale(path, size)
        return
    labels = {HASH: _hash(parent["spec"]["template"])}
    name, namespace = f"{parent['metadata']['name']}-{labels[HASH]}", parent["metadata"]["namespace"]
    new = REPLICA_SETS.path(name, namespace)
    size = min(wanted, sizes.get(new, 0) + max(0, wanted + 1 - sum(sizes.values())))
    if new not in sets:
        spec = merged(
            parent["spec"],
            {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}}},
        )
        meta = {
            "name": name,
            "labels": spec["selector"]["matchLabels"],
            **noted,
            **owned_by(parent)["metadata"],
        }
        body = {"metadata": meta, "spec": {**spec, "replicas": size, "strategy": None}}
        simulation.create(REPLICA_SETS.path(namespace=namespace), body, user=MANAGER)
    elif size != sizes[new]:
        scale(new, size)
    else:
        pods = [
            owner_uid(pod) for pod in simulation.get(PODS.path(namespace=namespace))["items"] if is_live(pod)
        ]
        spare = sum(sizes.values()) - wanted - max(0, size - pods.count(sets[new]["metadata"]["uid"]))
        for path in [path for path in active if path != new][:1] if spare > 0 else ():
            scale(path, max(0, sizes[path] - spare))


def _hash(template):
    return f"{zlib.crc32(json.dumps(template, sort_keys=True).encode()):x}"


_SYNCS = {
    "Deployment": _sync_deployment,
    "ReplicaSet": _sync_count,
    "Job": _sync_count,
    "StatefulSet": _sync_stateful_set,
}
