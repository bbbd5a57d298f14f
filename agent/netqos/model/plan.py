"""A backend's observed state, its planned operations, and the result of applying them.

Kernel objects are a mapping from a stable key to a frozen spec. Desired and observed objects use the same keys and
types, so a plan is a difference by key (`netqos.engine.reconcile`).
"""

from __future__ import annotations

import enum
from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field

from netqos.model.health import Finding
from netqos.model.levels import Direction


@dataclass(frozen=True, slots=True, kw_only=True)
class ObservedState:
    """The objects that a backend read from the node.

    `ours` holds the managed objects, with the backend's own key and spec types. `foreign` maps the name of each
    conflicting foreign object to a description.

    For `trusted_s` seconds after the read, the state may be used for planning without a drift check: a write that
    conflicts with a foreign change fails, and the next read shows the cause. With 0, call `is_untouched` first.
    """

    ours: Mapping[Hashable, object] = field(default_factory=dict)
    foreign: Mapping[str, str] = field(default_factory=dict)
    findings: tuple[Finding, ...] = ()
    trusted_s: float = 0.0


class Verb(enum.Enum):
    """The kind of an operation."""

    CREATE = "create"
    CHANGE = "change"
    DELETE = "delete"


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation:
    """One change to one object. `subject` and `detail` are display text (`class 4e51:1001 on eth0`, `ceil 10M ->
    20M`).

    - `incident`: the subject whose loss caused the operation, such as a deleted root qdisc or parent class. Empty
      means `subject` itself. Repair backoff defers a whole incident, so that no child is created without its parent.
    - `awaits`: other incidents that it depends on. It is deferred while any of them is.
    - `is_vital`: the observed object may disconnect the node, so the operation is never deferred.
    - `concerns`: the finding subjects (`pod default/web`, a device, `rx`) that are not enforced until it is applied.
      Empty means all.
    - `denies`: the part that is not enforced (`egress`, `ingress`, `rules-egress`, `rules-ingress`). Empty means all.
    - `is_repair`: False if it follows a normal change on the node and does not correct drift.
    - `backs_off`: False if ordinary events cause the drift, as a firewall reload deletes every nft table. The
      operation's whole incident is then repaired at once, however often.
    - `payload`: private to the backend that made the plan.
    """

    verb: Verb
    subject: str
    detail: str = ""
    incident: str = ""
    awaits: tuple[str, ...] = ()
    is_vital: bool = False
    concerns: tuple[str, ...] = ()
    denies: str = ""
    is_repair: bool = True
    payload: object = None
    backs_off: bool = True

    @property
    def denied(self) -> tuple[tuple[str, str], ...]:
        """The finding code and subject for each entry of `concerns`."""
        code = f"not-enforced-{self.denies}" if self.denies else "not-enforced"
        return tuple((code, concern) for concern in self.concerns)


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The operations of one backend, in the order in which they are applied.

    `disturbs_loop` is set if they touch an object that the control loop writes; the loop then releases it during the
    apply. `findings` explain the parts of the desired state that the backend will not enforce.

    `deferred` lists the differences that wait until every source has delivered. They are reported and never applied.
    Their `concerns` are shown as not enforced; here, empty `concerns` means no effect.

    `modes` names how each direction is enforced, for a backend that has several mechanisms. Status shows it.

    `is_obstructed` is set if another program's object keeps the backend from shaping an uplink. It then does not
    replace a disabled backend.
    """

    backend: str
    operations: tuple[Operation, ...] = ()
    disturbs_loop: bool = False
    findings: tuple[Finding, ...] = ()
    deferred: tuple[Operation, ...] = ()
    modes: Mapping[Direction, str] = field(default_factory=dict, hash=False)
    is_obstructed: bool = False

    def __bool__(self) -> bool:
        """Return True if the plan has operations."""
        return bool(self.operations)


SKIPPED = "skipped"
"""The failure code of an operation that was not tried, because a prerequisite failed or is missing."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Failure:
    """A failed operation. `code` is an errno name or a short keyword, and `message` the full reason."""

    operation: Operation
    code: str
    message: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ApplyResult:
    """The result of `apply`: the number of successful writes, and the failures."""

    applied: int = 0
    failures: tuple[Failure, ...] = ()

    @property
    def ok(self) -> bool:
        """Whether every operation succeeded."""
        return not self.failures
