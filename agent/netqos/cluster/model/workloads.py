"""Slim records of the objects that create pods, and of their autoscalers. The parsers never raise."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace

from netqos.cluster.model import resources
from netqos.cluster.model.claims import Claim, claim_of
from netqos.cluster.model.disruption import replaces_evicted_pods
from netqos.cluster.model.documents import Json, count, dig, mapping, parse_time, sequence, shared_text, text
from netqos.cluster.model.generated_labels import with_generated_labels
from netqos.cluster.model.kinds import Defaults
from netqos.cluster.model.limit_ranges import NO_FIELDS, ResourceFields, unset_fields
from netqos.cluster.model.pod_counts import is_stopped, number_at, replicas_of
from netqos.cluster.model.records import Owner, expires_of, orphan_labels, owner_of
from netqos.cluster.model.resources import Ref, Resource
from netqos.cluster.model.selectors import Constraints, WorkloadSelector, constraints_of, workload_selector_of
from netqos.engine.pods.level import KUBERNETES_CLASS_LEVELS
from netqos.model.inputs import KubernetesQos, Percent
from netqos.parsing.issues import Path
from netqos.settings.values import EACH_ITEM, PartPaths, Settings

__all__ = [
    "BUILT_IN_KINDS",
    "Autoscaler",
    "Part",
    "PartPaths",
    "Revision",
    "Workload",
    "WorkloadKind",
    "parse_autoscaler",
    "parse_revision",
    "parse_workload",
    "workload_kinds",
]


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkloadKind:
    """A kind that creates pods, and where its templates are."""

    resource: Resource
    parts: tuple[PartPaths, ...]
    surge: tuple[str, ...] = ()
    """The path of a declared kind's surge."""
    default_surge: int | Percent = 0

    def parts_in(self, document: object) -> Iterator[PartPaths]:
        """Yield the paths of each template that the object has, with an index in place of each `[*]`."""
        for part in self.parts:
            for indexes in _matches(document, part.template):
                yield PartPaths(
                    replicas=_filled(part.replicas, indexes),
                    template=_filled(part.template, indexes),
                    pods_per_replica=_filled(part.pods_per_replica, indexes),
                )

    def templates(self, document: object) -> Iterator[tuple[Path, Json]]:
        """Yield the path and the content of each template that the object has."""
        return ((part.template, dig(document, *part.template)) for part in self.parts_in(document))

    def pod_templates(self, document: object) -> Iterator[tuple[Path, Json]]:
        """Yield the same, with the labels that Kubernetes adds to the pods."""
        return (
            (path, with_generated_labels(template, self.resource))
            for path, template in self.templates(document)
        )


def _matches(value: object, path: Path) -> Iterator[tuple[int, ...]]:
    """Yield the list indexes with which a path leads to an object."""
    if EACH_ITEM not in path:
        if isinstance(dig(value, *path), dict):
            yield ()
        return
    at = path.index(EACH_ITEM)
    for index, item in enumerate(sequence(value, *path[:at])):
        yield from ((index, *inner) for inner in _matches(item, path[at + 1 :]))


def _filled(path: Path, indexes: tuple[int, ...]) -> Path:
    remaining = iter(indexes)
    return tuple(next(remaining) if step == EACH_ITEM else step for step in path)


@dataclass(frozen=True, slots=True, kw_only=True)
class Part:
    """A pod template and its number of pods, which is 0 for a DaemonSet. The claim is before the project's defaults."""

    replicas: int
    pods_per_replica: int = 1
    """The pods that one step of `scale` or of an HPA adds. `replicas` is already multiplied by it."""
    claim: Claim
    constraints: Constraints = Constraints()  # noqa: RUF009 frozen
    template_path: Path = ("spec", "template")
    unset_fields: ResourceFields = NO_FIELDS
    """The container resources in which a LimitRange's default would change the level."""

    def pod_claim(self, defaults: Defaults | None, defaulted: ResourceFields) -> Claim:
        """Return the claim of a pod after the defaults of its namespace's LimitRanges and of its project."""
        claim = self.claim
        if self.unset_fields & defaulted:
            claim = claim.with_class_level(KUBERNETES_CLASS_LEVELS[KubernetesQos.BURSTABLE])
        return claim.with_defaults(defaults)


@dataclass(frozen=True, slots=True, kw_only=True)
class Revision:
    """The template in a StatefulSet's ControllerRevision."""

    namespace: str
    part: Part


@dataclass(frozen=True, slots=True, kw_only=True)
class Workload:
    """An object that creates pods. `is_stopped` is set if it has finished, is suspended or runs in another cluster."""

    resource: Resource
    kind: str
    uid: str
    version: str = ""
    namespace: str
    name: str
    owner: Owner | None = None
    created_s: float = 0.0
    expires: str = ""
    is_terminating: bool = False
    is_stopped: bool = False
    replaces_evicted_pods: bool = False
    parts: tuple[Part, ...] = ()
    max_surge: int | Percent = 0
    selector: WorkloadSelector | None = None
    """The objects that its controller adopts; None for a CronJob and a declared kind."""
    labels: Mapping[str, str] = field(default_factory=dict)
    """Empty except in a ReplicaSet without an owner, which a Deployment can adopt."""
    first_ordinal: int = 0
    old_revision: str = ""
    """The ControllerRevision from which a StatefulSet recreates the pods that its rollout has not reached."""

    @property
    def ref(self) -> Ref:
        """A reference to this object."""
        api_version = self.resource.api_version
        return Ref(
            api_version=api_version, kind=self.kind, namespace=self.namespace, name=self.name, uid=self.uid
        )

    @property
    def is_declared(self) -> bool:
        """Whether the kind comes from `controller.customKinds`."""
        return self.resource.is_declared

    @property
    def is_scalable(self) -> bool:
        """Whether the kind can have the subresource `scale`."""
        return self.resource not in (resources.DAEMON_SETS, resources.JOBS, resources.CRON_JOBS)

    def scaled_to(self, replicas: int) -> Workload:
        """Return the workload after a write to its `scale`, which applies to the first part."""
        first, *rest = self.parts
        return replace(self, parts=(replace(first, replicas=replicas * first.pods_per_replica), *rest))

    def surge(self, pods: int, pods_per_replica: int = 1) -> int:
        """Return how many pods a rollout may add to `pods`. A percentage rounds up to whole replicas."""
        if isinstance(self.max_surge, Percent):
            replicas = math.ceil(pods / max(1, pods_per_replica))
            return math.ceil(replicas * self.max_surge.value / 100) * pods_per_replica
        return self.max_surge * pods_per_replica


@dataclass(frozen=True, slots=True, kw_only=True)
class Autoscaler:
    """A HorizontalPodAutoscaler."""

    uid: str
    version: str = ""
    namespace: str
    name: str
    target_group: str
    target_kind: str
    target_name: str
    max_replicas: int
    scales_from_zero: bool = False

    def scales(self, workload: Workload) -> bool:
        """Return whether Kubernetes lets it scale a workload. Only then does it count in the workload's charge."""
        target = (self.namespace, self.target_group, self.target_kind, self.target_name)
        return workload.is_scalable and target == (
            workload.namespace,
            workload.resource.group,
            workload.kind,
            workload.name,
        )

    def most_replicas(self, replicas: int) -> int:
        """Return the count to which it may scale a target. It leaves one at 0 alone, unless `minReplicas` is 0."""
        return self.max_replicas if replicas or self.scales_from_zero else 0

    @property
    def ref(self) -> Ref:
        """A reference to this autoscaler."""
        return resources.HPAS.ref(self.name, namespace=self.namespace, uid=self.uid)


def _kind(resource: Resource, replicas: str, spec: tuple[str, ...] = ("spec",)) -> WorkloadKind:
    paths = PartPaths(replicas=(*spec, replicas) if replicas else (), template=(*spec, "template"))
    return WorkloadKind(resource=resource, parts=(paths,))


BUILT_IN_KINDS = (
    _kind(resources.DEPLOYMENTS, "replicas"),
    _kind(resources.REPLICA_SETS, "replicas"),
    _kind(resources.REPLICATION_CONTROLLERS, "replicas"),
    _kind(resources.STATEFUL_SETS, "replicas"),
    _kind(resources.DAEMON_SETS, ""),
    _kind(resources.JOBS, "parallelism"),
    _kind(resources.CRON_JOBS, "parallelism", ("spec", "jobTemplate", "spec")),
)


def workload_kinds(settings: Settings) -> tuple[WorkloadKind, ...]:
    """Return the built-in kinds and those declared in the configuration."""
    declared = (
        WorkloadKind(
            resource=Resource(custom_kind.group, custom_kind.version, custom_kind.plural, ""),
            parts=custom_kind.parts,
            surge=custom_kind.surge,
            default_surge=custom_kind.default_surge,
        )
        for custom_kind in settings.custom_kinds
    )
    return (*BUILT_IN_KINDS, *declared)


def parse_workload(document: object, kind: WorkloadKind, settings: Settings) -> Workload:
    """Parse an object of a built-in or declared kind."""
    metadata = mapping(document, "metadata")
    namespace = shared_text(metadata, "namespace")
    parts = tuple(
        _part(
            with_generated_labels(mapping(document, *paths.template), kind.resource),
            namespace,
            settings,
            replicas=replicas_of(document, kind.resource, paths),
            pods_per_replica=number_at(document, paths.pods_per_replica),
            path=paths.template,
        )
        for paths in kind.parts_in(document)
    )
    return Workload(
        resource=kind.resource,
        kind=kind.resource.kind or shared_text(document, "kind"),
        uid=text(metadata, "uid"),
        version=text(metadata, "resourceVersion"),
        namespace=namespace,
        name=text(metadata, "name"),
        owner=owner_of(document),
        created_s=parse_time(metadata.get("creationTimestamp")) or 0.0,
        expires=expires_of(document),
        is_terminating=metadata.get("deletionTimestamp") is not None,
        is_stopped=is_stopped(document, kind.resource),
        replaces_evicted_pods=replaces_evicted_pods(document, kind.resource),
        parts=parts,
        max_surge=_max_surge(document, kind),
        selector=_selector(document, kind.resource),
        labels=orphan_labels(document) if kind.resource == resources.REPLICA_SETS else {},
        first_ordinal=count(document, "spec", "ordinals", "start") or 0,
        old_revision=_old_revision(document) if kind.resource == resources.STATEFUL_SETS else "",
    )


def parse_revision(document: object, settings: Settings) -> Revision | None:
    """Parse a ControllerRevision. Return None unless it belongs to a StatefulSet, or can be adopted by one."""
    owner = owner_of(document)
    template = mapping(document, "data", "spec", "template")
    if not template or (owner is not None and owner.kind != resources.STATEFUL_SETS.kind):
        return None
    namespace = shared_text(document, "metadata", "namespace")
    template = with_generated_labels(template, resources.STATEFUL_SETS)
    return Revision(namespace=namespace, part=_part(template, namespace, settings, replicas=0, path=()))


def parse_autoscaler(document: object) -> Autoscaler:
    """Parse a HorizontalPodAutoscaler of either version."""
    metadata = mapping(document, "metadata")
    target = mapping(document, "spec", "scaleTargetRef")
    return Autoscaler(
        uid=text(metadata, "uid"),
        version=text(metadata, "resourceVersion"),
        namespace=shared_text(metadata, "namespace"),
        name=text(metadata, "name"),
        target_group=text(target, "apiVersion").rpartition("/")[0],
        target_kind=shared_text(target, "kind"),
        target_name=text(target, "name"),
        max_replicas=count(document, "spec", "maxReplicas") or 0,
        scales_from_zero=count(document, "spec", "minReplicas") == 0,
    )


def _part(
    template: Json,
    namespace: str,
    settings: Settings,
    *,
    replicas: int,
    pods_per_replica: int = 1,
    path: Path,
) -> Part:
    claim = claim_of(template, namespace, settings)
    return Part(
        replicas=replicas,
        pods_per_replica=pods_per_replica,
        claim=claim,
        constraints=constraints_of(template.get("spec")),
        template_path=path,
        unset_fields=unset_fields(template) if claim.has_class_level else NO_FIELDS,
    )


def _selector(document: object, resource: Resource) -> WorkloadSelector | None:
    selector = None if resource.is_declared else dig(document, "spec", "selector")
    is_plain = resource == resources.REPLICATION_CONTROLLERS
    return workload_selector_of({"matchLabels": selector} if is_plain else selector)


def _old_revision(document: object) -> str:
    """Follow the StatefulSet controller, which uses `currentRevision` below a partition or without `rollingUpdate`."""
    strategy = mapping(document, "spec", "updateStrategy")
    is_used = "rollingUpdate" not in strategy or count(strategy, "rollingUpdate", "partition")
    return (
        text(document, "status", "currentRevision")
        if is_used and text(strategy, "type") == "RollingUpdate"
        else ""
    )


def _max_surge(document: object, kind: WorkloadKind) -> int | Percent:
    """Read the surge. The built-in defaults are the API server's, for objects that have not passed through it."""
    if kind.resource not in (resources.DEPLOYMENTS, resources.DAEMON_SETS):
        return _surge(dig(document, *kind.surge) if kind.surge else None, kind.default_surge)
    is_deployment = kind.resource == resources.DEPLOYMENTS
    strategy = mapping(document, "spec", "strategy" if is_deployment else "updateStrategy")
    if text(strategy, "type") in {"Recreate", "OnDelete"}:
        return 0
    return _surge(dig(strategy, "rollingUpdate", "maxSurge"), Percent(25) if is_deployment else 0)


def _surge(value: object, default: int | Percent) -> int | Percent:
    digits = text(value).removesuffix("%")
    if digits.isascii() and digits.isdigit() and len(digits) < 20:
        return Percent(int(digits))
    number = count(value)
    return default if number is None else number
