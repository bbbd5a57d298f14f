"""Schema of overrides, the history, plans and reconcile results."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from netqos.status.schema.base import FindingWire, LevelName
from netqos.status.schema.loop import DecisionWire, PathStepWire
from netqos.status.schema.node import ResultWire


@dataclass(frozen=True, slots=True, kw_only=True)
class OverrideWire:
    """A temporary override. A limit of 0 means unlimited. `pod` is null if the pod is not on the node.

    `survives_restart` is false if the override could not be persisted. `not_enforced` lists its limits that are not
    enforced, with the reasons. `author_uid` is the client's uid as the kernel reports it; `self_reported_user` is
    the name that the client gave, unverified. In the response to a PUT, `replaced` describes the pod's previous
    override, and `dropped` lists those of its settings that the new one does not set; elsewhere both are empty.
    `ttl_s` is the requested lifetime in that response, and null elsewhere.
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
    self_reported_user: str
    replaced: str
    dropped: list[str]
    ttl_s: float | None


@dataclass(frozen=True, slots=True, kw_only=True)
class OverrideChangeWire:
    """An override was `set`, `ended` or has `expired`.

    `author_uid`, `self_reported_user` and `reason` belong to the request that set or ended it; for an expiry, to
    the one that had set it. `dropped` lists the settings that it lost by replacing another. `text` says all this.
    """

    action: Literal["set", "ended", "expired"]
    at_s: float
    unix_s: float
    uid: str
    pod: str
    egress_bps: int | None
    ingress_bps: int | None
    level: LevelName | None
    author_uid: int
    self_reported_user: str
    reason: str
    dropped: list[str]
    text: str


@dataclass(frozen=True, slots=True, kw_only=True)
class HistoryWire:
    """Recent decisions, capacity adjustments and changes of overrides, oldest first."""

    now_s: float
    steps: list[PathStepWire]
    overrides: list[OverrideChangeWire]
    decisions: list[DecisionWire]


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
    `90s`, `10m` or `1h30m`. At least one of `egress`, `ingress` and `level` is required. `user` is recorded as
    self-reported.
    """

    egress: str | None = None
    ingress: str | None = None
    level: str | None = None
    ttl: float | str
    reason: str = ""
    user: str = ""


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
