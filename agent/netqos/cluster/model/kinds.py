"""The controller's four kinds (docs/cluster/reference.md). A broken object is kept with its error."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Annotated, Any, Generic, Literal, Self, TypeVar

from pydantic import (
    ConfigDict,
    Field,
    StrictBool,
    StrictInt,
    ValidationError,
    model_validator,
)

from netqos.cluster.model.documents import Json, count, dig, mapping, text
from netqos.cluster.model.resources import DOMAINS, POLICIES, PROJECTS, QUOTAS, Ref, Resource
from netqos.errors import Rejected
from netqos.model.levels import Direction, Level
from netqos.model.quantities import LIMITS, RANGE, parse_limit
from netqos.model.texts import format_value
from netqos.parsing import scalars
from netqos.parsing.issues import path_text
from netqos.settings.schema_errors import issues_of
from netqos.settings.sections import Bandwidth, LevelName, Section, entries, parsed_by
from netqos.settings.selectors import Selector

_TOTAL_KEYS = ("egress", "ingress", "egressMin", "ingressMin")
HARD_KEYS = tuple(f"{prefix}{key}" for prefix in ("", "l0.", "l1.", "l2.") for key in _TOTAL_KEYS)
"""The keys of a quota's `hard`."""

_YEAR_S = 365 * 24 * 3600
_MAX_ERRORS = 5


def _hard_key(value: object) -> str:
    if not isinstance(value, str) or value not in HARD_KEYS:
        raise Rejected(
            f"{format_value(value)} is not a resource; allowed: {', '.join(_TOTAL_KEYS)}, each also with the "
            "prefix l0., l1. or l2.",
            hint="correct or remove it",
        )
    return value


def _hard_amount(value: object) -> int:
    try:
        return parse_limit(value)
    except Rejected as problem:
        message = problem.message.replace(LIMITS, f"{RANGE}, or 0, which allows nothing")
        raise Rejected(message, hint="correct it, or remove the key for no limit") from None


Percentage = Annotated[StrictInt, Field(ge=0, le=100)]
HardAmount = Annotated[int, parsed_by(_hard_amount)]


class Grants(Section):
    """The levels, protected nodes, quotas and application groups that a project may use."""

    levels: tuple[LevelName, ...] = (Level.L1, Level.L2)
    tolerations: tuple[str, ...] = ()
    quotas: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()


class DefaultsSection(Section):
    """The `spec.defaults` of a NetworkProject, as its owner writes it."""

    level: LevelName | None = None
    egress: Bandwidth | None = None
    ingress: Bandwidth | None = None
    group: str | None = None
    tolerations: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Defaults:
    """The values for a project's pods that set none. Limits are bits per second; None means no default."""

    level: Level | None = None
    egress: int | None = None
    ingress: int | None = None
    group: str | None = None
    tolerations: tuple[str, ...] = ()
    grants_l2: bool = True
    """Whether the project grants L2. If not, the webhook exempts its pods from `policy.batchPods`."""


class ProjectSpec(Section):
    """A NetworkProject's spec."""

    grants: Grants
    defaults_section: DefaultsSection = Field(default=DefaultsSection(), alias="defaults")

    @property
    def defaults(self) -> Defaults:
        """Everything that the webhook adds to the project's pods."""
        return Defaults(**dict(self.defaults_section), grants_l2=Level.L2 in self.grants.levels)


class QuotaSpec(Section):
    """A NetworkQuota's spec. `hard` is in bits per second, where 0 allows nothing; `max_lifetime` is in seconds."""

    scope: Literal["Shared", "Project"] = "Project"
    hard: dict[Annotated[str, parsed_by(_hard_key)], HardAmount] = {}  # noqa: RUF012 pydantic copies it
    max_lifetime: Annotated[float, parsed_by(scalars.duration(1.0, 100 * _YEAR_S))] | None = None
    on_expiry: Literal["Report", "Delete"] = "Report"


class Watermark(Section):
    """When a node or domain counts as congested. `high` and `low` are percentages of its capacity."""

    model_config = ConfigDict(populate_by_name=True)

    levels: Annotated[tuple[LevelName, ...], entries(3)] = (Level.L1, Level.L2)
    high: Percentage = 90
    low: Percentage = 70
    for_s: Annotated[float, parsed_by(scalars.duration(1.0, 24 * 3600))] = Field(default=300.0, alias="for")
    evict: StrictBool = False

    @model_validator(mode="after")
    def _check_order(self) -> Self:
        if self.low >= self.high:
            raise ValueError(f"low ({self.low}) must be below high ({self.high})")
        return self


class PolicySpec(Section):
    """A NodeNetworkPolicy's spec. `node_slo` is unparsed; `overcommit` is the percentage that may be claimed."""

    node_selector: Selector = Selector()
    priority: StrictInt = 0
    node_slo: dict[str, Any] = Field(default={}, alias="nodeSLO")
    overcommit: Annotated[StrictInt, Field(ge=1)] = 100
    watermark: Watermark | None = None


class Capacity(Section):
    """A domain's capacity in bits per second; None means unbounded."""

    egress: Bandwidth | None = None
    ingress: Bandwidth | None = None

    def of(self, direction: Direction) -> int | None:
        """Return the capacity in one direction."""
        return self.egress if direction is Direction.TX else self.ingress


class DomainSpec(Section):
    """A NetworkDomain's spec."""

    node_selector: Selector = Selector()
    capacity: Capacity = Capacity()
    max_nodes: Annotated[StrictInt, Field(ge=0)] | None = None
    watermark: Watermark | None = None


S = TypeVar("S", bound=Section)


@dataclass(frozen=True, slots=True, kw_only=True)
class Custom(Generic[S]):
    """An object of one of the four kinds. `spec` is None if it is invalid, and `error` then says why."""

    ref: Ref
    version: str = ""
    generation: int = 0
    spec: S | None
    error: str = ""
    status: Json = field(default_factory=dict)

    @property
    def name(self) -> str:
        """The object's name."""
        return self.ref.name

    @property
    def uid(self) -> str:
        """The object's UID."""
        return self.ref.uid


Project = Custom[ProjectSpec]
Quota = Custom[QuotaSpec]
Policy = Custom[PolicySpec]
Domain = Custom[DomainSpec]


def parse_project(document: object) -> Project:
    """Parse a NetworkProject; never raises."""
    return _parse(document, PROJECTS, ProjectSpec)


def parse_quota(document: object) -> Quota:
    """Parse a NetworkQuota; never raises."""
    return _parse(document, QUOTAS, QuotaSpec)


def parse_policy(document: object) -> Policy:
    """Parse a NodeNetworkPolicy; never raises."""
    return _parse(document, POLICIES, PolicySpec)


def parse_domain(document: object) -> Domain:
    """Parse a NetworkDomain; never raises."""
    return _parse(document, DOMAINS, DomainSpec)


def winning_policy(policies: Iterable[Policy], labels: Mapping[str, str]) -> Policy | None:
    """Return the valid policy for a node's labels: the highest priority, then the first name."""
    ranked = [
        (-policy.spec.priority, policy.name, policy)
        for policy in policies
        if policy.spec is not None and policy.spec.node_selector.matches(labels)
    ]
    return min(ranked, key=lambda entry: entry[:2])[2] if ranked else None


def _parse(document: object, resource: Resource, model: type[S]) -> Custom[S]:
    metadata = mapping(document, "metadata")
    given = dig(document, "spec")
    spec = None
    error = ""
    try:
        spec = model.model_validate({} if given is None else given)
    except ValidationError as problem:
        issues = list(issues_of(problem, model))[:_MAX_ERRORS]
        error = "; ".join(f"{path_text(('spec', *issue.path))}: {issue.message}" for issue in issues)
    return Custom(
        ref=resource.ref(text(metadata, "name"), uid=text(metadata, "uid")),
        version=text(metadata, "resourceVersion"),
        generation=count(metadata, "generation") or 0,
        spec=spec,
        error=error,
        status=mapping(document, "status"),
    )
