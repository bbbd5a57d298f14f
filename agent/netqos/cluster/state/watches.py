"""The informers that fill the view."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from netqos.cluster.api.informer import Informer
from netqos.cluster.model import kinds, records, resources
from netqos.cluster.model.documents import Json, text
from netqos.cluster.model.keys import LOAD_ANNOTATION
from netqos.cluster.model.limit_ranges import parse_limit_range
from netqos.cluster.model.resources import Resource
from netqos.cluster.model.workloads import (
    Workload,
    WorkloadKind,
    parse_autoscaler,
    parse_revision,
    parse_workload,
)
from netqos.cluster.state.context import Context
from netqos.telemetry.logs import get_logger

HUB_RESOURCES = (resources.PROJECTS, resources.QUOTAS)

_LOG = get_logger("netqos.cluster.watches")


def _parse_report(lease: Json) -> records.NodeLoad | None:
    report = records.parse_load(lease)
    if report is None:
        _LOG.warning(
            "load-report-invalid",
            lease=text(lease, "metadata", "name"),
            hint=f"its node's load counts as unknown until the agent rewrites the annotation {LOAD_ANNOTATION}",
        )
    return report


def create_informers(context: Context) -> dict[Resource, Informer[Any]]:
    """Create one informer for each store of the view. The parsers use the settings that are current at each call."""
    stores = context.view.stores()

    def parse_live_pod(document: Json) -> records.Pod | None:
        pod = records.parse_pod(document, context.settings)
        if not records.is_finished(document):
            return pod
        context.senders.note_ended(pod)
        context.view.note_finished(pod)
        return None

    def workload_parser(kind: WorkloadKind) -> Callable[[Json], Workload]:
        return lambda document: parse_workload(document, kind, context.settings)

    parsers: dict[Resource, Any] = {
        resources.PODS: parse_live_pod,
        resources.NODES: records.parse_node,
        resources.NAMESPACES: records.parse_namespace,
        resources.HPAS: parse_autoscaler,
        resources.LIMIT_RANGES: parse_limit_range,
        resources.REVISIONS: lambda document: parse_revision(document, context.settings),
        resources.POLICIES: kinds.parse_policy,
        resources.DOMAINS: kinds.parse_domain,
        resources.PROJECTS: kinds.parse_project,
        resources.QUOTAS: kinds.parse_quota,
        **{kind.resource: workload_parser(kind) for kind in context.view.kinds},
    }
    informers: dict[Resource, Informer[Any]] = {
        resource: Informer(
            context.hub if resource in HUB_RESOURCES else context.home,
            resource,
            parse,
            store=stores[resource],
        )
        for resource, parse in parsers.items()
    }
    informers[resources.LEASES] = Informer(
        context.home,
        resources.LEASES,
        _parse_report,
        namespace=context.options.namespace,
        selectors={"labelSelector": LOAD_ANNOTATION},
        store=context.view.loads,
        key=lambda lease: text(lease, "metadata", "name"),  # reports are looked up by node name
    )
    for informer in informers.values():
        informer.on_skip = context.events.skipped
    return informers
