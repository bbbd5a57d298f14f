"""kubectl netqos quota --workloads: who is charged how much, computed here with the controller's own code."""

from __future__ import annotations

import argparse
import contextlib
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from typing import Any

from netqos.cli.client import Json, NotFound, Problem
from netqos.cli.kubectl.access.client import PARALLEL, Forbidden, Kubectl, name_of
from netqos.cli.kubectl.session import Session
from netqos.cli.output.decisions import short
from netqos.cli.output.screen import Column, Screen
from netqos.cluster.api.store import key_of
from netqos.cluster.model import records, resources
from netqos.cluster.model.documents import mapping, sequence, text
from netqos.cluster.model.keys import EXEMPT_NAMESPACES, NAME
from netqos.cluster.model.kinds import Quota, parse_project, parse_quota
from netqos.cluster.model.limit_ranges import parse_limit_range
from netqos.cluster.model.placement import Mode, Placement
from netqos.cluster.model.resources import Resource
from netqos.cluster.model.workloads import parse_autoscaler, parse_revision, parse_workload
from netqos.cluster.quota.payers import payers_of
from netqos.cluster.quota.reports import PLACEMENT
from netqos.cluster.state.view import View
from netqos.errors import Rejected
from netqos.settings.loader import parse_documents
from netqos.settings.values import Settings


def run(session: Session, quotas: list[Json], projects: list[Json]) -> int:
    """List the workloads that are charged to each quota, the largest first."""
    namespace = "" if session.arguments.all_namespaces else session.arguments.namespace
    settings, exempt, cluster = _read_controller(session)
    view = read_view(session.kubectl, settings, namespace)
    if any(text(quota, "status", "observed", cluster, PLACEMENT) == Mode.AUTOSCALED for quota in quotas):
        view.set_placement(Placement(mode=Mode.AUTOSCALED, reason="the controller says so"))
    for project in projects:
        view.projects.put(name_of(project), parse_project(project))
    rows = [row for document in quotas for row in _rows(view, parse_quota(document), exempt)]
    session.emit({"workloads": rows}, partial(_show, session=session))
    for document in () if namespace else quotas:
        _note_other_clusters(session, document)
    return 0


def _rows(view: View, quota: Quota, exempt: set[str]) -> list[Json]:
    limited = sorted(quota.spec.hard) if quota.spec else []
    rows: list[Json] = [
        {
            "quota": quota.name,
            "project": payer.project,
            "namespace": payer.ref.namespace,
            "kind": payer.ref.kind,
            "name": payer.ref.name,
            "charged": {key: payer.amounts[key] for key in limited or ("egress", "ingress")},
        }
        for payer in payers_of(view, quota.name, exempt)
    ]
    charged = [row for row in rows if any(row["charged"].values())]
    return sorted(charged, key=lambda row: (-sum(row["charged"].values()), row["namespace"], row["name"]))


def read_installation(session: Session) -> tuple[Settings, set[str]]:
    """Return the controller's settings and exempt namespaces, or the defaults if they cannot be read."""
    return _read_controller(session)[:2]


def _read_controller(session: Session) -> tuple[Settings, set[str], str]:
    """Return the settings, the exempt namespaces and the cluster's name."""
    kubectl = session.kubectl

    def read(resource: Resource, name: str) -> Json:
        try:
            return kubectl.get(resource.path(name, kubectl.agent_namespace))
        except NotFound:
            return {}
        except Forbidden:
            session.note(
                f"assuming the default settings, because you may not read the {resource.kind} {name}"
            )
            return {}

    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    parser.add_argument("--exempt-namespaces", default=",".join(EXEMPT_NAMESPACES))
    parser.add_argument("--cluster-name", default="default")
    containers = sequence(read(resources.DEPLOYMENTS, NAME), "spec", "template", "spec", "containers")
    flags, _ = parser.parse_known_args(
        [word for container in containers[:1] for word in sequence(container, "args")]
    )
    files = mapping(read(resources.CONFIG_MAPS, "netqos"), "data")
    try:
        settings = parse_documents(
            sorted(files.items(), key=lambda file: (file[0] != "netqos.yaml", file[0]))
        )
    except Rejected as problem:
        raise Problem(
            f"this plugin cannot read the ConfigMap netqos: {problem.message}",
            hint="use the plugin of the cluster's version, which kubectl netqos version shows",
        ) from None
    return settings, {*flags.exempt_namespaces.split(","), kubectl.agent_namespace}, flags.cluster_name


def read_view(kubectl: Kubectl, settings: Settings, namespace: str) -> View:
    """List everything that a charge depends on, in one namespace or in all."""
    view = View(settings)
    parsers: dict[Resource, Callable[[Json], Any]] = {
        resources.PODS: lambda pod: None if records.is_finished(pod) else records.parse_pod(pod, settings),
        resources.NAMESPACES: records.parse_namespace,
        resources.NODES: records.parse_node,
        resources.HPAS: parse_autoscaler,
        resources.LIMIT_RANGES: parse_limit_range,
        resources.REVISIONS: partial(parse_revision, settings=settings),
        **{kind.resource: partial(parse_workload, kind=kind, settings=settings) for kind in view.kinds},
    }

    def read(resource: Resource) -> list[Json]:
        if resource == resources.NAMESPACES and namespace:
            return [kubectl.get(resource.path(namespace))]
        for served in _versions(kubectl, resource):
            with contextlib.suppress(NotFound):
                return kubectl.items(served, namespace)
        return []  # a declared kind whose CRD is not installed

    kinds = [resource for resource in parsers if resource != resources.NODES]
    with ThreadPoolExecutor(PARALLEL) as pool:
        listed = dict(zip(kinds, pool.map(read, kinds), strict=True))
    if listed[resources.DAEMON_SETS]:  # only their charge depends on the nodes, which a tenant may not list
        listed[resources.NODES] = read(resources.NODES)
    for resource, documents in listed.items():
        store = view.stores()[resource]
        for document in documents:
            store.put(
                key_of(name_of(document), text(document, "metadata", "namespace")),
                parsers[resource](document),
            )
    return view


def _versions(kubectl: Kubectl, resource: Resource) -> Iterator[Resource]:
    """Yield a resource, and then its group's other versions, which the controller follows too."""
    yield resource
    with contextlib.suppress(NotFound):
        for entry in sequence(kubectl.get(f"/apis/{resource.group}"), "versions"):
            yield replace(resource, version=text(entry, "version"))


def _note_other_clusters(session: Session, quota: Json) -> None:
    if len(clusters := mapping(quota, "status", "used")) > 1:
        session.note(
            f"{name_of(quota)} is used by the clusters {', '.join(clusters)}; this lists one cluster"
        )


def _show(_: Screen, answer: Json, *, session: Session) -> None:
    rows = answer["workloads"]
    if not rows:
        session.note("no workloads are charged")
        return
    heads = [head for head in ("quota", "project") if session.is_wide or len({row[head] for row in rows}) > 1]
    totals: Counter[str] = Counter()
    for row in rows:
        totals.update(row["charged"])
    columns = [Column(head=head, flexible=True) for head in (*heads, "namespace", "workload")]
    columns += [Column(head=key.upper(), right=True) for key in totals]
    cells = [
        [
            *(row[head] for head in (*heads, "namespace")),
            f"{row['kind'].lower()}/{row['name']}",
            *(short(row["charged"].get(key)) for key in totals),
        ]
        for row in rows
    ]
    total = (
        ""
        if "quota" in heads
        else f"total: {', '.join(f'{key} {short(bps)}' for key, bps in totals.items())}; "
    )
    session.table(columns, cells, f"{total}charges include a rollout's extra pods and an HPA's maximum")
