"""Schema of overrides, plans and reconcile results."""

from __future__ import annotations

from dataclasses import dataclass

from netqos.status.schema.base import FindingWire, LevelName
from netqos.status.schema.node import ResultWire


@dataclass(frozen=True, slots=True, kw_only=True)
class OverrideWire:
    """A temporary override. A limit of 0 means unlimited. `pod` is null if the pod is not on the node.

    `survives_restart` is false if the override could not be persisted. `not_enforced` lists its limits that are not
    enforced, with the reasons.
    """

    uid: str
    pod: str | None
    egress_bps: int | None
    ingress_bps: int | None
    level: LevelName | None
    expires_in_s: float
    expires_unix_s: float
    reason: str
    author_uid: int
    survives_restart: bool
    not_enforced: list[str]


@dataclass(frozen=True, slots=True, kw_only=True)
class OverridesWire:
    """All active overrides."""

    overrides: list[OverrideWire]


@dataclass(frozen=True, slots=True, kw_only=True)
class DeletedWire:
    """The deleted override.

    `saved` is false if the state directory could not be written. The override then returns if the daemon restarts
    before a retry succeeds.
    """

    uid: str
    deleted: bool = True
    saved: bool = True


@dataclass(frozen=True, slots=True, kw_only=True)
class OverrideBody:
    """A request for an override.

    Limits use the annotation syntax (`10M`; `0` is unlimited). `ttl` is a number of seconds or a duration such as
    `90s`, `10m` or `1h30m`. At least one of `egress`, `ingress` and `level` is required.
    """

    egress: str | None = None
    ingress: str | None = None
    level: str | None = None
    ttl: float | str
    reason: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationWire:
    """A planned change. `verb` is create, change or delete."""

    verb: str
    subject: str
    detail: str


@dataclass(frozen=True, slots=True, kw_only=True)
class BackendPlanWire:
    """One backend's planned changes, in order. `deferred` changes wait until every source has synced."""

    backend: str
    operations: list[OperationWire]
    deferred: list[OperationWire]
    findings: list[FindingWire]


@dataclass(frozen=True, slots=True, kw_only=True)
class PlanWire:
    """The changes that the next reconcile would make."""

    plans: list[BackendPlanWire]


@dataclass(frozen=True, slots=True, kw_only=True)
class ReconcileWire:
    """The result of a reconcile, by backend."""

    ok: bool
    results: dict[str, ResultWire]
