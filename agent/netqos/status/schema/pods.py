"""Schema of pods and workloads, and of the explain response."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from netqos.status.schema.base import Feature, FindingWire, LevelName, NodeDirection, PodDirection
from netqos.status.schema.changes import OverrideWire
from netqos.status.schema.loop import LevelNowWire
from netqos.status.schema.windows import PodWindowsWire


@dataclass(frozen=True, slots=True, kw_only=True)
class LimitWire:
    """A pod's limit in one direction (null if it has none), its source, and the backends that enforce it.

    `throttled_share` is the share of the last minute in which the limit held the pod back; null without a limit or
    without counters. While the agent observes, it is the share in which the pod was above the limit.
    `waiting_share` estimates the share in which packets waited for the limit or the packet rate, which also covers
    short bursts; null without either, and while the agent observes.
    `packet_rate` is the pod's limit in packets per second, and `burst_bytes` its burst.
    `shared_bps` is the limit that the pod shares with its namespace's other pods in its level, and
    `shared_throttled_share` the share of the last minute in which that held it back, or would have while observing.
    `held_by` is what holds the pod back now: limit, packet-rate, shared-limit, level, or empty for nothing.
    `held_shares` has each of these causes that did so in the last minute, with its share of that time.
    `part_bps` is the rate of the pod's namespace, while the pod yields to the higher weights of another; else null.
    """

    bps: int | None
    source: str
    enforced_by: list[str]
    not_enforced: str
    throttled_share: float | None = None
    packet_rate: int | None = None
    packet_rate_enforced: bool = False
    burst_bytes: int | None = None
    waiting_share: float | None = None
    shared_bps: int | None = None
    shared_throttled_share: float | None = None
    held_by: str = ""
    held_shares: dict[str, float]
    part_bps: int | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class EvidenceWire:
    """Whether a pod's traffic with other machines passes its classes in one direction, as measured.

    `verdict` is verified, bypassed, no-traffic-yet or not-checked. `detail` describes a bypass, or says why the pod is
    not checked.
    """

    verdict: str
    detail: str


@dataclass(frozen=True, slots=True, kw_only=True)
class CounterWire:
    """A pod's kernel counters in one direction. `where` names the kernel object that counts.

    `rule` is the rule's number if the counter belongs to one rule, and null for the pod's other traffic. `level`
    is the level in which the kernel counts the traffic; null if the backend does not report it.
    """

    direction: NodeDirection
    sent_bytes: int
    sent_packets: int
    drops: int
    backlog_bytes: int
    where: str
    rule: int | None = None
    level: LevelName | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class MovedWire:
    """A counter's increase since the previous explain request for the pod, `seconds` ago."""

    seconds: float
    sent_bytes: int
    sent_packets: int
    drops: int


@dataclass(frozen=True, slots=True, kw_only=True)
class PathWire:
    """The path of a pod's packets through one counting object, as read from the kernel.

    `steps` run from source to destination. `claims` are the classifier entries that assign packets to the pod. `used`
    is false until the object has counted a packet. `moved` is null on the first request.
    """

    direction: PodDirection
    where: str
    steps: list[str]
    claims: list[str]
    used: bool
    moved: MovedWire | None


@dataclass(frozen=True, slots=True, kw_only=True)
class PodWire:
    """A pod or workload. `counters` is null unless they were requested."""

    uid: str
    namespace: str
    name: str
    level: LevelName
    level_source: str
    limits: dict[PodDirection, LimitWire]
    evidence: dict[PodDirection, EvidenceWire]
    addresses: list[str]
    cgroup: str | None
    host_network: bool
    overridden: bool
    counters: list[CounterWire] | None = None
    findings: list[FindingWire]


@dataclass(frozen=True, slots=True, kw_only=True)
class PodsWire:
    """All pods of the node, sorted by full name. `counters_at_s` is the monotonic time of their counters, or null.

    `host_downloads` describes the class of the host's downloads like a workload; null if `node.hostIngress` is off.
    """

    counters_at_s: float | None
    host_downloads: PodWire | None
    pods: list[PodWire]


@dataclass(frozen=True, slots=True, kw_only=True)
class ChoiceWire:
    """A candidate input, listed in order of precedence. `verdict` is used, shadowed, rejected or absent."""

    source: str
    value: str
    verdict: str
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ExtraWire:
    """A pod's packet rate (per second) or burst (bytes), and its inputs. `value` is null if none applies."""

    what: Feature
    direction: PodDirection
    value: int | None
    source: str
    choices: list[ChoiceWire]


@dataclass(frozen=True, slots=True, kw_only=True)
class RuleWire:
    """A rule of a pod. `number` is its index within its direction; an action that it does not set is null.

    `not_enforced` is empty if all its actions are enforced, and otherwise gives the reason.
    """

    number: int
    direction: PodDirection
    matches: list[str]
    level: LevelName | None
    dscp: int | None
    minimum_bps: int | None
    maximum_bps: int | None
    not_enforced: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class EnforcementWire:
    """Whether one of a pod's settings is enforced in one direction. If not, `reason` says why."""

    what: Feature
    direction: PodDirection
    enforced: bool
    by: list[str]
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ExplainWire:
    """How a pod got its level, limits and rules, from the candidate inputs to the kernel's counters.

    `now` gives its level's current allocation, for the directions in which the level is enforced for this pod.
    `summary` begins with the node's `protection`, and then says what holds the pod back now, and what to change.
    `receive_windows` is null above L2, except for a heavy receiver or the host that windows may cover.
    `dscp` is the value that `policy.dscp` gives the pod's level, or null.
    """

    pod: PodWire
    summary: str = ""
    mode: str = "enforce"
    choices: dict[Literal["level", "egress", "ingress"], list[ChoiceWire]]
    extras: list[ExtraWire]
    dscp: int | None = None
    rules: list[RuleWire]
    override: OverrideWire | None
    enforcement: list[EnforcementWire]
    scope: str
    now: list[LevelNowWire]
    receive_windows: PodWindowsWire | None
    paths: list[PathWire]
    findings: list[FindingWire]
