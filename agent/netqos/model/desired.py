"""The desired state of the node's traffic shaping, independent of any backend.

`netqos.engine.compose` builds it. It contains no sources, reasons or timestamps and compares by value, so an equal
state needs no work. Bandwidths are bits per second.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from netqos.model.ids import CgroupPath, IfName, PodUid
from netqos.model.inputs import NO_LIMITS, Tunnel
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.model.routing import RoutedRule
from netqos.model.rules import Rule

MAX_OVERLOADING_PODS = 8
"""The highest `DesiredState.overloading_pods`. From this many pods on, each gets the shortest long queue."""

NO_MARKS: PerLevel[int | None] = PerLevel(None, None, None)

MARKS_SUBJECT = "policy.dscp"
"""The subject of the findings about `DesiredState.dscp`."""

FAST_UPLINK_BPS = 9_000_000_000
"""The lowest total of a fast uplink. It leaves room for the margins that are usual on a 10G NIC."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Band:
    """A level's guarantee and ceiling in one direction: guarantee <= ceiling <= total.

    `enabled` is True in every band that the agent computes, because a disabled class gets the defaults. False (with
    guarantee 0 and the total as ceiling) occurs in older recordings, and as a backend's placeholder for "no levels".
    """

    guarantee_bps: int
    ceiling_bps: int
    enabled: bool = True


@dataclass(frozen=True, slots=True, kw_only=True)
class DesiredDirection:
    """The node's capacity and levels in one direction.

    `levels` is None if network QoS is off or the total is unknown. `is_narrowed` is set if the total was lowered
    below the configured one because of a bottleneck outside the node. `cut_bps` is the amount by which the capacity
    estimator lowered it, and `baseline_cut_bps` the further step down to a cloud machine's baseline. With
    `has_l1_overload`, a lowered ingress total is not enough to keep the downloads of L1 from starving another level.
    """

    total_bps: int | None
    levels: PerLevel[Band] | None
    is_narrowed: bool = False
    cut_bps: int = 0
    has_l1_overload: bool = False
    baseline_cut_bps: int = 0

    @property
    def uncut_total_bps(self) -> int | None:
        """The total before netqos lowered it to an estimate or a baseline."""
        return self.total_bps and self.total_bps + self.cut_bps + self.baseline_cut_bps


@dataclass(frozen=True, slots=True, kw_only=True)
class DesiredUplink:
    """A device to shape. `total_bps` is its own capacity, None where unknown.

    `pool_bps` is the capacity that it shares with other uplinks, if any. The control loop then assigns each uplink a
    share, `total_bps` is the largest possible share, and the levels' guarantees refer to the pool. See `UplinkFacts`
    for `egress_program`; fq may honour the departure times that such a program sets.

    An uplink `is_fast` if its NIC has several active TX queues and its total in either direction is at least
    `FAST_UPLINK_BPS`, before any estimate lowers it. A lock that all CPUs share may then limit the node.
    """

    name: IfName
    index: int
    mtu: int
    total_bps: PerDirection[int | None]
    pool_bps: PerDirection[int | None] = NO_LIMITS
    egress_program: str = ""
    is_fast: bool = False


class Team(NamedTuple):
    """The traffic of one namespace in one level. It can have a shared limit."""

    namespace: str
    level: Level


@dataclass(frozen=True, slots=True, kw_only=True)
class SharedLimit:
    """The limit for all pods of a namespace in one level together. It covers the same traffic as the level.

    `bps` is None in a direction that has no such limit, or no levels.
    """

    namespace: str
    level: Level
    bps: PerDirection[int | None]


@dataclass(frozen=True, slots=True, kw_only=True)
class DesiredPod:
    """A pod or workload: its level, limits (None if unlimited), rules, and the keys that classify its packets.

    `name` is `namespace/name`. `addresses` never contains a node address, so a host-network pod is matched by cgroup
    only. See `PodFacts` for `inner_cgroups`. `packet_rates` are in packets per second. `burst_bytes` may pass above the
    limit after a pause, and are set only where there is a limit. A pod that `is_starting` has its network, but its
    runtime may still be building a sandbox around it. No burst, minimum or rule may lift the `shared_limit`.
    A pod `asks_cni_for_ingress_limit` with the ingress annotation of Kubernetes or Calico.
    `is_test_load` marks the pods of `kubectl netqos measure` and `check` for reports, and must not affect shaping.
    `weight` is that of the pod's namespace if the levels are shared by namespace, and else 0.
    `foreign_annotations` has the key and the unchecked value of each of the pod's `FOREIGN_ANNOTATIONS`.
    """

    uid: PodUid
    name: str
    level: Level
    limits_bps: PerDirection[int | None]
    rules: PerDirection[tuple[Rule, ...]]
    addresses: tuple[str, ...] = ()
    cgroup: CgroupPath | None = None
    cgroup_id: int | None = None
    inner_cgroups: tuple[tuple[CgroupPath, int], ...] = ()
    host_network: bool = False
    packet_rates: PerDirection[int | None] = NO_LIMITS
    burst_bytes: PerDirection[int | None] = NO_LIMITS
    is_starting: bool = False
    shared_limit: SharedLimit | None = None
    asks_cni_for_ingress_limit: bool = False
    is_test_load: bool = False
    weight: int = 0
    foreign_annotations: tuple[tuple[str, str], ...] = ()

    @property
    def namespace(self) -> str:
        """The pod's namespace. A workload is a namespace of its own, which has its UID as the name."""
        if self.shared_limit is not None:
            return self.shared_limit.namespace
        namespace, separator, _name = self.name.partition("/")
        return namespace if separator else self.uid

    @property
    def team(self) -> Team | None:
        """The team with which the pod shares a limit, if any."""
        return None if self.shared_limit is None else Team(self.namespace, self.level)

    def shared_bps(self, direction: Direction) -> int | None:
        """Return the shared limit in one direction."""
        return None if self.shared_limit is None else self.shared_limit.bps[direction]

    @property
    def is_limited(self) -> bool:
        """Whether the pod or one of its rules has a limit in either direction."""
        return any(
            self.limits_bps[direction] is not None or self._has_maximum(direction) for direction in Direction
        )

    def has_limit(self, direction: Direction) -> bool:
        """Check for a bandwidth limit or a packet rate."""
        return self.limits_bps[direction] is not None or self.packet_rates[direction] is not None

    def is_held(self, direction: Direction) -> bool:
        """Check for a limit, packet rate, rule maximum or DSCP mark. These apply even with network QoS off."""
        rules = self.rules[direction]
        is_marked = any(rule.dscp is not None for rule in rules)
        return self.has_limit(direction) or is_marked or self._has_maximum(direction)

    def _has_maximum(self, direction: Direction) -> bool:
        return any(rule.maximum_bps is not None for rule in self.rules[direction])


@dataclass(frozen=True, slots=True, kw_only=True)
class DesiredState:
    """Everything that a backend needs to plan.

    `complete` is False until every source has delivered; until then a plan may only add objects. If `is_policy_known`
    is set meanwhile, the levels and totals are final and only pods may be missing, so a plan may change or remove
    anything that does not belong to an unlisted pod.

    `missing_uplinks` names configured devices that do not exist; it explains an empty `uplinks`. `routing` gives the
    egress devices for each source address. With `limits_within_node`, traffic that stays on the node also counts
    towards the pods' limits, but towards no level. `host_ingress` is the configured level of the host's downloads;
    `netqos.model.host_ingress` says when it applies. With `has_only_pulls`, only connections to the remote
    ports `netqos.model.host_ingress.PULL_PORTS` are downloads.

    `overloading` has the pods of L1 and L2 whose downloads keep losing packets although headroom is taken, and can
    include `netqos.model.host_ingress.DOWNLOADS_UID`. A backend should slow their senders by delay rather than by
    drops. `overloading_pods` is their number, up to `MAX_OVERLOADING_PODS`.

    `is_leaving` is set just before a backend is emptied, if its successor needs the uplinks' root qdiscs. A backend
    that can keep the limits without them should then restore the original ones.

    `pod_network` is one of the names in `netqos.model.pod_networks`, or empty. `dscp` is the mark of each level's
    pods on the outermost IP header at the uplinks; `has_marks` says whether it applies.
    """

    enabled: bool
    complete: bool
    uplinks: tuple[DesiredUplink, ...]
    directions: PerDirection[DesiredDirection]
    pods: tuple[DesiredPod, ...]
    critical_cgroups: tuple[tuple[CgroupPath, int], ...] = ()
    missing_uplinks: tuple[IfName, ...] = ()
    is_policy_known: bool = False
    routing: tuple[RoutedRule, ...] = ()
    tunnels: tuple[Tunnel, ...] = ()
    limits_within_node: bool = False
    host_ingress: Level | None = None
    overloading_pods: int = 0
    is_leaving: bool = False
    overloading: frozenset[PodUid] = frozenset()
    has_only_pulls: bool = False
    pod_network: str = ""
    dscp: PerLevel[int | None] = NO_MARKS

    @property
    def has_marks(self) -> bool:
        """Whether packets get their level's DSCP. That needs a value for some level, and levels for egress."""
        return self.dscp != NO_MARKS and self.directions.tx.levels is not None

    @property
    def is_idle(self) -> bool:
        """Whether there is nothing to enforce: network QoS is off, and no pod has a limit or DSCP mark."""
        return not self.enabled and not any(
            pod.is_held(direction) for pod in self.pods for direction in Direction
        )

    @property
    def shared_limits(self) -> dict[SharedLimit, list[DesiredPod]]:
        """The pods under each shared limit."""
        pods_by_limit: dict[SharedLimit, list[DesiredPod]] = {}
        for pod in self.pods:
            if pod.shared_limit is not None:
                pods_by_limit.setdefault(pod.shared_limit, []).append(pod)
        return pods_by_limit

    @property
    def shares_by_namespace(self) -> bool:
        """Whether a full level is shared among the namespaces, and not among the pods."""
        return any(pod.weight for pod in self.pods)

    @property
    def lacks_uplink(self) -> bool:
        """Whether there is something to enforce, but no route or setting names an uplink. Objects then stay."""
        return not (self.is_idle or self.uplinks or self.missing_uplinks)


UNSHAPED = DesiredDirection(total_bps=None, levels=None)

NOTHING = DesiredState(
    enabled=False, complete=True, uplinks=(), directions=PerDirection(tx=UNSHAPED, rx=UNSHAPED), pods=()
)
"""The desired state that removes all managed objects."""
