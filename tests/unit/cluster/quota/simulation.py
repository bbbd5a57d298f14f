"""The real webhooks, ledgers and resync of one replica, behind an API server that is a dictionary.

Its client has the methods of testbed.apiserver.client.Api that the tests need. Watches have no delay unless a test
holds them back. stock_controllers.py creates the pods.
"""

from __future__ import annotations

import asyncio
import copy
import itertools
import json
import math
import selectors
import time
from contextlib import ExitStack, contextmanager

from netqos.cluster.admission.review import parse_review
from netqos.cluster.admission.webhooks import Webhooks
from netqos.cluster.api.events import Events
from netqos.cluster.ledgers.ledger import Ledger
from netqos.cluster.model.documents import format_time
from netqos.cluster.model.keys import PROJECT_LABEL
from netqos.cluster.model.resources import EVENTS, NAMESPACES, PODS, PROJECTS, QUOTAS
from netqos.cluster.quota import review as quota_review
from netqos.cluster.quota.resync import QuotaResync
from netqos.cluster.state.context import create_context
from netqos.cluster.state.options import Options
from netqos.cluster.state.watches import create_informers
from netqos.model.inputs import NamespaceRule
from netqos.model.levels import Level
from netqos.settings.values import Settings
from testbed.apiserver.client import ApiError

MANAGER = "system:kube-controller-manager"
M = 10**6


def merged(document, patch):
    """Apply a JSON merge patch."""
    if not isinstance(patch, dict):
        return copy.deepcopy(patch)
    result = dict(document) if isinstance(document, dict) else {}
    for key, value in patch.items():
        result[key] = merged(result.get(key), value)
        if value is None:
            del result[key]
    return result


L0_FOR_ALL = Settings(namespaces=(NamespaceRule(match=("*",), levels=frozenset(Level)),))
"""Settings under which only the projects' grants restrict the levels."""


class Replica:
    """A controller whose view follows the simulation."""

    def __init__(self, simulation, settings):
        self.context = context = create_context(Options(), settings)
        context.home = context.hub = _Client(simulation)
        context.events = Events(context.home)
        self.informers = create_informers(context)
        for informer in self.informers.values():
            informer.store.is_synced = informer.store.is_fresh = True
            informer.store.complete_until_s = math.inf
        self.webhooks = Webhooks(context)

    def deliver(self, resource, key, document):
        if informer := self.informers.get(resource):
            informer.store.put(key, document and informer._parse(document))
            informer.store.version = (
                document["metadata"]["resourceVersion"] if document else informer.store.version
            )


class _VirtualSelector(selectors.DefaultSelector):
    """Advances a simulation's clock in place of each sleep."""

    def __init__(self, simulation):
        super().__init__()
        self._simulation = simulation

    def select(self, timeout=None):
        self._simulation.now_s += (timeout or 0) + 1e-6
        return super().select(0)


class Simulation:
    """Projects `shop` and `other`, each with a namespace of its name, under the shared quota `uplink`."""

    def __init__(self, monkeypatch, hard, *, settings=None, replicas=1, has_virtual_time=False, **quota):
        """With `has_virtual_time`, the monotonic clock and the event loop follow `now_s`, and reviews may wait."""
        self.now_s = 1.8e9
        monkeypatch.setattr(time, "time", lambda: self.now_s)
        self.objects, self.fails_later, self.refusals = {}, lambda _document: False, []
        self.warnings = []
        """Those of the last review."""
        self._numbers, self._held, self._stack = itertools.count(1), None, ExitStack()
        runner = asyncio.Runner()
        if has_virtual_time:
            monkeypatch.setattr(time, "monotonic", lambda: self.now_s - 1.8e9)
            runner = asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(_VirtualSelector(self)))
        else:
            monkeypatch.setattr(quota_review, "_VIEW_LAG_S", 0)
            monkeypatch.setattr(quota_review, "_RECOUNT_S", 0)
        self.run = self._stack.enter_context(runner).run
        self.replicas = [Replica(self, settings or L0_FOR_ALL) for _ in range(replicas)]
        self.context = self.replicas[0].context
        self.resources = {resource.plural: resource for resource in (*self.replicas[0].informers, EVENTS)}
        self.leader = QuotaResync(self.context, self._stack)
        self.put(
            QUOTAS.path(),
            {"metadata": {"name": "uplink"}, "spec": {"scope": "Shared", "hard": hard, **quota}},
        )
        for name in ("shop", "other"):
            self.put(
                PROJECTS.path(), {"metadata": {"name": name}, "spec": {"grants": {"quotas": ["uplink"]}}}
            )
            self.put(NAMESPACES.path(), {"metadata": {"name": name, "labels": {PROJECT_LABEL: name}}})

    def close(self):
        self._stack.close()

    def get(self, path):
        if path in self.objects:
            return copy.deepcopy(self.objects[path])
        if path.rpartition("/")[2] not in self.resources:
            raise _error(404, f"{path} not found")
        return {
            "items": [document for key, document in self.objects.items() if key.rpartition("/")[0] == path]
        }

    def create(self, collection, body, *, user="tenant"):
        return self.run(self.create_through(self.replicas[0], collection, body, user=user))

    async def create_through(self, replica, collection, body, *, user="tenant"):
        document = self._new(collection, body)
        path = f"{collection}/{document['metadata']['name']}"
        await self._admit(replica, path, document, old=None, user=user)
        if path in self.objects:
            raise _error(409, f"{path} already exists")
        if self.fails_later(document):
            raise _error(403, "exceeded quota of the stock ResourceQuota")
        return self.store(path, document)

    def patch(self, path, patch, *, user="tenant"):
        old = self.get(path)
        new = merged(old, patch)
        self.run(self._admit(self.replicas[0], path, new, old=old, user=user))
        return self.store(path, new)

    def delete(self, path, **options):
        """Remove an object, or mark a pod or an owner that orphans its children as terminating."""
        document = self.get(path)
        grace_s = options.get("gracePeriodSeconds", document["spec"].get("terminationGracePeriodSeconds", 30))
        if options.get("propagationPolicy") == "Orphan":
            self.edit(
                path, {"metadata": {"deletionTimestamp": format_time(self.now_s), "finalizers": ["orphan"]}}
            )
        elif document["kind"] != PODS.kind or not grace_s:
            self.store(path, None)
        elif "deletionTimestamp" not in document["metadata"]:
            self.edit(path, {"metadata": {"deletionTimestamp": format_time(self.now_s + grace_s)}})

    def put(self, collection, body):
        """Create an object without admission, as if it had been there before."""
        document = self._new(collection, body)
        return self.store(f"{collection}/{document['metadata']['name']}", document)

    def edit(self, path, patch):
        """Change an object without admission."""
        return self.store(path, merged(self.objects[path], patch))

    def store(self, path, document):
        meta = (document or self.objects[path])["metadata"]
        if document is None:
            del self.objects[path]
        else:
            document = {**document, "metadata": {**meta, "resourceVersion": str(next(self._numbers))}}
            self.objects[path] = document
        resource = self.resources[path.split("/")[-2]]
        event = (resource, "/".join(filter(None, (meta.get("namespace"), meta["name"]))), document)
        if self._held is not None and resource.is_namespaced:
            self._held.append(event)
        else:
            for replica in self.replicas:
                replica.deliver(*event)
        return document

    @contextmanager
    def lagging(self):
        """Hold back the watches of pods and workloads."""
        self._held = []
        yield
        self.catch_up()

    def catch_up(self):
        events, self._held = self._held or [], None
        for event, replica in itertools.product(events, self.replicas):
            replica.deliver(*event)

    def resync(self):
        return self.run(self.leader.run_once())

    def ledger(self, path=QUOTAS.path("uplink")):  # noqa: B008 a string
        return Ledger(self.objects[path].get("status", {}))

    def charged(self, resource="egress"):
        """Return the quota's usage and reservations after a resync, in Mbit/s."""
        self.resync()
        return self.ledger().total()[resource] / M

    def _new(self, collection, body):
        parts, number = collection.split("/"), next(self._numbers)
        resource, meta = self.resources[parts[-1]], body["metadata"]
        identity = {
            "name": meta.get("name") or f"{meta['generateName']}x{number}",
            "uid": f"uid-{number}",
            "creationTimestamp": format_time(self.now_s),
            "namespace": parts[-2] if resource.is_namespaced else None,
        }
        return merged(
            body,
            {"kind": resource.kind or body["kind"], "apiVersion": resource.api_version, "metadata": identity},
        )

    async def _admit(self, replica, path, new, *, old, user):
        resource = self.resources[path.split("/")[-2]]
        request = {
            "uid": str(next(self._numbers)),
            "operation": "UPDATE" if old else "CREATE",
            "resource": {"group": resource.group, "resource": resource.plural},
            "namespace": new["metadata"].get("namespace", ""),
            "userInfo": {
                "username": user,
                "groups": ["system:nodes"] if user.startswith("system:node:") else [],
            },
            "object": new,
            "oldObject": old,
        }
        body = {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request}
        verdict = await replica.webhooks.validate(parse_review(json.dumps(body).encode()))
        self.warnings = list(verdict.warnings)
        if verdict.refusals:
            self.refusals += verdict.refusals
            raise _error(verdict.code, "\n".join(verdict.refusals))


class _Client:
    """The requests that the controller sends."""

    def __init__(self, simulation):
        self._simulation = simulation

    async def find(self, path, **_):
        return self._simulation.objects.get(path)

    get = find

    async def list(self, path, **_):
        return self._simulation.get(path)["items"]

    async def create(self, path, body, **_):
        return self._simulation.put(path, body)

    async def replace(self, path, body, **_):
        path = path.removesuffix("/status")
        stored = self._simulation.objects[path]
        assert stored["metadata"]["resourceVersion"] == body["metadata"]["resourceVersion"]
        return self._simulation.store(path, {**stored, "status": body["status"]})

    async def delete(self, path, _options):
        self._simulation.delete(path)
        return True


def _error(status, message):
    return ApiError(status, message, "simulation")
