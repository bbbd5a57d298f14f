"""The wire of what changes something: overrides, plans, and what a reconcile did."""

from __future__ import annotations

from dataclasses import dataclass

from netqos.status.schema.base import FindingWire, LevelName
from netqos.status.schema.node import ResultWire


@dataclass(frozen=True, slots=True, kw_only=True)
class OverrideWire:
    """A temporary override; a limit of 0 means no limit. `pod` is null when no such pod is on the node now.

    `survives_restart` false: it could not be written down, and ends with the daemon at the latest.
    `not_enforced` says which of its limits nobody enforces now, and why: empty where all are.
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
    """All overrides in force."""

    overrides: list[OverrideWire]


@dataclass(frozen=True, slots=True, kw_only=True)
class DeletedWire:
    """The override that was deleted.

    `saved` false: the state folder could not be written, so the override returns if the daemon restarts before a retry
    succeeds.
    """

    uid: str
    deleted: bool = True
    saved: bool = True


@dataclass(frozen=True, slots=True, kw_only=True)
class OverrideBody:
    """What a client asks for.

    Limits are written as an annotation would hold them (`10M`; `0` is no limit), `ttl` as seconds or as `90s`, `10m`,
    `1h30m`. At least one of `egress`, `ingress` and `level` must be given.
    """

    egress: str | None = None
    ingress: str | None = None
    level: str | None = None
    ttl: float | str
    reason: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationWire:
    """One change that would be made; `verb` is create, change or delete."""

    verb: str
    subject: str
    detail: str


@dataclass(frozen=True, slots=True, kw_only=True)
class BackendPlanWire:
    """What one backend would change, in order. `deferred` changes wait until every source has delivered."""

    backend: str
    operations: list[OperationWire]
    deferred: list[OperationWire]
    findings: list[FindingWire]


@dataclass(frozen=True, slots=True, kw_only=True)
class PlanWire:
    """What the next reconcile would change; nothing was changed."""

    plans: list[BackendPlanWire]


@dataclass(frozen=True, slots=True, kw_only=True)
class ReconcileWire:
    """What each backend did."""

    ok: bool
    results: dict[str, ResultWire]
