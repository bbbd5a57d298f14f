"""Schema of the node: directions, levels, sources and backends."""

from __future__ import annotations

from dataclasses import dataclass, field

from netqos.status.schema.base import FindingWire, LevelName, NodeDirection
from netqos.status.schema.delay import DelayWire
from netqos.status.schema.loop import LoopWire, UplinkPathWire
from netqos.status.schema.observation import ObservationWire, ProtectionWire, RecentlyFullWire
from netqos.status.schema.windows import NodeWindowsWire


@dataclass(frozen=True, slots=True, kw_only=True)
class LevelWire:
    """One priority level in one direction.

    `current_ceiling_bps` is null while the control loop does not adjust the level. `why` explains its value.
    `rate_bps`, `backlogged` and `why` describe the last tick; `mean_rate_bps`, `mean_backlogged` and `summary` the
    last second.
    """

    enabled: bool
    guarantee_bps: int
    ceiling_bps: int | None
    current_ceiling_bps: int | None
    rate_bps: int
    backlogged: bool
    pods: int
    enforced: bool
    why: str
    mean_rate_bps: int
    mean_backlogged: bool
    summary: str


@dataclass(frozen=True, slots=True, kw_only=True)
class DirectionWire:
    """One direction of the node's traffic.

    `not_enforced` is empty if the levels are enforced, and otherwise gives the reason. `room_bps` is the part of the
    link capacity `total_bps` that is currently available to the levels; the host's unshaped ingress reduces it.
    `why` describes the contention state, how contention started, and any such reduction, with the rates of the last
    tick; `summary` describes the load of the last second. `host_bps` is the host's unshaped ingress in that second;
    null for egress, and while the control loop does not measure it. `baseline_bps` is the sustained bandwidth to which
    the total falls when a burst ends; null unless `node.baseline` applies. `headroom_bps` is the part of `room_bps`
    that is not lent, so that the queue outside the node drains; 0 for egress. `sustained_bps` is the uplinks' highest
    mean over 5 s since the agent started in this mode, or null before there is one. `sustained_s` is the time at
    95% of it or more. `recently_full` starts afresh with the mode, and is null until a second with a total has passed.
    `protection` says whether the services were protected in that time. `host_rates_bps` is all of the host's own
    traffic in about the last second, in either mode; null if the pods' traffic cannot be told from it.
    `delay` is what the probes measured. `share_by` is `namespace` if a backend shares the full levels among the
    namespaces, and else `pod`.
    """

    total_bps: int | None
    total_source: str
    room_bps: int | None
    contention: bool
    why: str
    devices: list[str]
    levels: dict[LevelName, LevelWire]
    enforced_by: list[str]
    not_enforced: str
    summary: str
    host_bps: int | None = None
    baseline_bps: int | None = None
    headroom_bps: int = 0
    sustained_bps: int | None = None
    sustained_s: float = 0.0
    share_by: str = "pod"
    recently_full: RecentlyFullWire | None = None
    protection: ProtectionWire | None = None
    host_rates_bps: dict[LevelName, int] | None = None
    delay: DelayWire | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class HostDownloadsWire:
    """The class of the host's downloads. `level` is null if `node.hostIngress` is off.

    `not_enforced` is empty if they are shaped, and otherwise gives the reason. With `auto`, `ports` lists the
    remote ports whose connections count. Where `auto` shapes nothing, `level` is null too.
    `evidence` is what their traffic has shown, as for a pod: verified, bypassed or no-traffic-yet.
    """

    level: LevelName | None
    enforced_by: list[str]
    not_enforced: str
    ports: list[int] = field(default_factory=list)
    evidence: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceWire:
    """An input source. `state` is waiting, fresh or stale.

    `age_s` is the time since it was last fresh: 0 while it is, null if it never was.
    """

    state: str
    age_s: float | None
    detail: str


@dataclass(frozen=True, slots=True, kw_only=True)
class FailureWire:
    """A failed operation."""

    verb: str
    subject: str
    detail: str
    code: str
    message: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ResultWire:
    """The result of a backend's last apply."""

    ok: bool
    applied: int
    failures: list[FailureWire]


@dataclass(frozen=True, slots=True, kw_only=True)
class BackendWire:
    """A backend's state and its capabilities on this host.

    `state` is ok, degraded, failing, unavailable, backing-off or off. Degraded means that some changes failed or are
    waiting, as the findings describe, and the rest is applied. `lends` is true if levels can borrow unused bandwidth.

    `pending` counts the changes that were not applied at the last read-back, by reason: `deferred` until a source
    syncs, in repair `backoff`, or `failed`. `modes` names the mechanism of each direction, if the backend has several.
    """

    state: str
    enforces: list[NodeDirection]
    lends: bool
    limits: bool
    rules: bool
    applied_age_s: float | None
    last_result: ResultWire | None
    repairs: int
    pending: dict[str, int]
    modes: dict[NodeDirection, str]
    findings: list[FindingWire]


@dataclass(frozen=True, slots=True, kw_only=True)
class RejectedWire:
    """The number of rejected or conflicting pod inputs, and of pods that have any. The pods' findings list them."""

    inputs: int
    pods: int


@dataclass(frozen=True, slots=True, kw_only=True)
class StatusWire:
    """A summary of the node's state.

    `scope` describes the traffic to which enforcement applies. `paths` holds the capacity estimate of each device
    that the control loop adjusts independently. `waited_for` maps each source that blocks readiness to its problem.
    `passes` counts reconciles since startup.
    `evidence` counts the pods by the first of bypassed, verified, no-traffic-yet and not-checked that a direction has.
    `mode` is `enforce` or `observe`. `mode_source` is `file`, `pool`, `label`,
    `kept` (the label is invalid or not read yet) or `unknown` (a new agent waits for its Node and changes nothing).
    `observation` is null unless the agent observes.
    `backend_reason` says which backend `auto` chose and why; it is empty if a setting names the backends.
    `pod_findings` has the first finding of each code and severity in `/v1/pods`.
    `nic_bps` is the sum of the speeds that the uplinks' NICs report, whatever the total is; null if none reports one.
    """

    version: str
    node: str
    ready: bool
    waited_for: dict[str, str]
    passes: int
    mode: str = "enforce"
    mode_source: str
    observation: ObservationWire | None
    enabled: bool
    uptime_s: float
    pods: int
    evidence: dict[str, int]
    rejected: RejectedWire
    overrides: int
    scope: str
    directions: dict[NodeDirection, DirectionWire]
    host_downloads: HostDownloadsWire
    receive_windows: NodeWindowsWire
    sources: dict[str, SourceWire]
    backends: dict[str, BackendWire]
    backend_reason: str = ""
    loop: LoopWire
    paths: list[UplinkPathWire]
    findings: list[FindingWire]
    pod_findings: list[FindingWire]
    nic_bps: int | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class UplinkWire:
    """A managed uplink and its link capacity."""

    name: str
    index: int
    mtu: int
    total_bps: dict[NodeDirection, int | None]


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeWire:
    """The node's desired state. Until every source has synced, `complete` is false and changes may be deferred.

    `counting_programs` has the ids of the BPF programs with which the daemon verifies the pods' traffic or lowers
    their receive windows. `window_problems` says why it cannot lower those of some receivers.
    """

    node: str
    enabled: bool
    complete: bool
    uplinks: list[UplinkWire]
    directions: dict[NodeDirection, DirectionWire]
    critical_cgroups: list[str]
    findings: list[FindingWire]
    counting_programs: list[int]
    window_problems: list[str]
