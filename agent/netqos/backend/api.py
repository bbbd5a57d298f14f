"""Protocols between the agent and its enforcement backends.

A backend reads its objects (`observe`), computes the changes (`plan`, a pure function) and makes them (`apply`). The
agent calls the async methods in one event loop, never two at once for one backend. `FastPath` is optional: the control
loop calls it synchronously from its own thread, so it must never block.

An entry point in the group `netqos.backends` names a factory `create(context: BackendContext) -> Backend`. The factory
does no I/O, and reports all invalid options in one `Rejected`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from pathlib import PurePath
from typing import NamedTuple, Protocol, runtime_checkable

from netqos.model.desired import DesiredState
from netqos.model.health import Finding
from netqos.model.ids import PodUid
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.plan import ApplyResult, ObservedState, Plan
from netqos.model.traffic import Unit, UnitSample, Written
from netqos.model.weights import Weights

API_VERSION = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class Capabilities:
    """What a backend can do on this host, as found by `Backend.probe`.

    Attributes:
        available: False if the backend cannot work here; `findings` then names each missing piece and the next step.
        enforces: The directions that it shapes.
        apart: The directions that it shapes on a device of its own (an IFB), which an uplink's error does not affect.
        lends: The mechanism lends unused bandwidth by itself, as HTB does, so the loop adjusts only L0's ceiling.
        limits: It enforces pod limits.
        rules: It enforces the rules inside a pod.
        sees_redirects: It also classifies packets that a program or filter redirects past nftables.
        only_observes: Its fast path's `adjust` writes nothing, so its loop needs no real-time scheduling.
        host_ingress: It gives the host's downloads a class of their own (`netqos.model.host_ingress`).
        pulls_up_to_bps: The highest ingress total at which `node.hostIngress: auto` is on; 0 means never. Above 0,
            the backend honours `DesiredState.has_only_pulls`.
        packet_rates: It enforces `DesiredPod.packet_rates`.
        bursts: It grants `DesiredPod.burst_bytes`.
        shared_limits: It enforces `DesiredPod.shared_limit`.
        marks: It writes `DesiredState.dscp` into packets.
        can_clean_up: It can remove its objects even while it is not `available`.
        degraded: Why it runs here only with a workaround, if it does. `backends: [auto]` then prefers another.
        expected_findings: The codes of the findings about the host that are no problem while it is enabled, because
            it works with the software that they report.
    """

    available: bool
    enforces: frozenset[Direction] = frozenset()
    apart: frozenset[Direction] = frozenset()
    lends: bool = False
    limits: bool = True
    rules: bool = False
    sees_redirects: bool = False
    only_observes: bool = False
    findings: tuple[Finding, ...] = ()
    host_ingress: bool = False
    packet_rates: bool = False
    bursts: bool = False
    degraded: str = ""
    shared_limits: bool = False
    marks: bool = False
    can_clean_up: bool = False
    pulls_up_to_bps: float = 0
    expected_findings: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class PacketWay:
    """A pod's packet path for `explain`: the devices and classes in order, and the matches that classify it."""

    steps: tuple[str, ...]
    claims: tuple[str, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class LeafCounters:
    """The counters of one pod, or of one of its rules, in one direction.

    Attributes:
        where: The kernel object that counts, such as `class 4e51:1001 on eth0`.
        rule: The index of the pod's rule; None for the traffic that matches no rule.
        way: Computes the packet path on demand; None if the backend does not know it.
        delays: Grows whenever packets have to wait; 0 if the backend does not count that.
        is_inside_pod: It shapes in the pod's namespace, and so also packets that skip the pod's host-side device.
        level: The level in which the kernel counts this traffic; None if that is unknown.
        device: The device of the shaping point (`Unit.device`), which `guarantee-missed` needs with several uplinks.
        limit_hits: The packets that the pod's own limit or packet rate delayed or dropped, counted like
            `sent_packets`. It is 0 if the backend cannot tell.
        limit_backlog_bytes: The backlog, if the pod's own limit may be its cause but does not show in `limit_hits`.
        has_own_share: A full level gives this rule a share beside its pod's. A rule in another level always has one.
    """

    direction: Direction
    sent_bytes: int
    sent_packets: int
    drops: int
    backlog_bytes: int
    where: str = ""
    rule: int | None = None
    way: Callable[[], PacketWay] | None = field(default=None, compare=False)
    delays: int = 0
    is_inside_pod: bool = False
    level: Level | None = None
    device: str = ""
    limit_hits: int = 0
    limit_backlog_bytes: int = 0
    has_own_share: bool = False


class FastPath(Protocol):
    """The control loop's handle on one backend's shaping points. Every method returns within microseconds.

    A handle is valid for the objects that existed when it was created. Once they are gone (device removed, tree
    replaced), every method raises `Retryable` and the reconciler creates a new handle.
    """

    @property
    def units(self) -> tuple[Unit, ...]:
        """The shaping points: a direction of an uplink, or of a device that stands for all uplinks (an IFB)."""
        ...

    @property
    def lends(self) -> bool:
        """See `Capabilities.lends`."""
        ...

    def pace_s(self, unit: Unit) -> float:
        """Return the shortest useful interval between two samples of the unit; 0 for the loop's own interval."""
        ...

    def sample(self, units: Collection[Unit] | None = None) -> tuple[UnitSample, ...]:
        """Read the counters of these units, or of all units for None, each with the time of the reading."""
        ...

    def current_ceilings(self, unit: Unit) -> PerLevel[int] | None:
        """Return the applied ceilings in bits per second, or None if they cannot be read."""
        ...

    def current_room(self, unit: Unit) -> int | None:
        """Return the unit's applied total in bits per second, or None if it is fixed or cannot be read."""
        ...

    def adjust(
        self,
        unit: Unit,
        ceilings_bps: PerLevel[int],
        *,
        room_bps: int | None = None,
        guarantees_bps: PerLevel[int] | None = None,
    ) -> int:
        """Apply new ceilings and return the number of writes; a value that is already applied costs no write.

        Args:
            unit: The shaping point.
            ceilings_bps: A backend that lends applies only L0's, unless `guarantees_bps` is given.
            room_bps: The unit's new total; None if its total is fixed. Where a class within its rate ignores its
                parent (HTB), L0's guarantee becomes this total less the guarantees of L1 and L2, at most its own.
            guarantees_bps: Given for an uplink that shares a total with others (`DesiredUplink.pool_bps`). The total,
                the guarantees and all three ceilings then describe that uplink's share.
        """
        ...

    def close(self) -> None:
        """Release sockets and descriptors. The applied ceilings stay."""
        ...


@runtime_checkable
class Rewriting(FastPath, Protocol):
    """A fast path that applies other ceilings than it is given, or applies them later."""

    def written(self, unit: Unit) -> PerLevel[Written] | None:
        """Return the applied ceilings from memory, or None for no limits.

        Any thread may call this, also after `close`. It never raises.
        """
        ...


@runtime_checkable
class Withholding(FastPath, Protocol):
    """A fast path that can lend less than a unit's total. Its samples of such a unit have `arrived_bytes`."""

    def withhold(self, unit: Unit, headroom_bps: int) -> int:
        """Let no level borrow this part of the total, and return the number of writes. Guarantees stay whole.

        The loop calls this after each decision for such a unit, and with 0 before it closes the fast path.
        """
        ...


class Backend(Protocol):
    """A mechanism that enforces a desired state."""

    @property
    def name(self) -> str:
        """The entry point's name."""
        ...

    async def probe(self) -> Capabilities:
        """Find out what this host can do, without changing anything that outlives the call."""
        ...

    async def observe(self) -> ObservedState:
        """Read back every managed object, and the foreign objects that conflict with them."""
        ...

    def plan(self, desired: DesiredState, observed: ObservedState) -> Plan:
        """Compute the smallest safe, ordered change from observed to desired. Pure; empty if they match.

        With `desired.complete` False no managed object is deleted, unless `desired.is_policy_known` and the object
        belongs to no unlisted pod; `Plan.deferred` lists the changes that wait. `netqos.model.desired.NOTHING` removes
        all managed objects and restores the original ones.
        """
        ...

    async def apply(self, plan: Plan) -> ApplyResult:
        """Run the operations in order. A failure skips only the operations that depend on it."""
        ...

    async def is_untouched(self) -> bool:
        """Return False if a managed object may have changed since the last observe or apply.

        The agent calls this several times a second, so it must be cheap.
        """
        ...

    def fast_path(self) -> FastPath | None:
        """Return a handle for the control loop, based on the last apply or observe; None if nothing is adjustable."""
        ...

    async def counters(self) -> Mapping[PodUid, tuple[LeafCounters, ...]]:
        """Read the per-pod counters; an empty mapping if the mechanism has none.

        The class of the host's downloads is listed under `netqos.model.host_ingress.DOWNLOADS_UID`.
        """
        ...

    async def close(self) -> None:
        """Release this process's resources. Enforcement stays in place."""
        ...


@runtime_checkable
class Discoverable(Protocol):
    """A backend whose objects carry its mark, so that they are found although the state folder was lost."""

    async def has_objects(self) -> bool:
        """Check whether a managed object affects this network namespace. The backend need not have been probed."""
        ...


@runtime_checkable
class Balancing(Protocol):
    """A backend that adjusts single pods to their traffic, so that a light pod does not wait for the busy ones."""

    async def balance(self) -> bool:
        """Act on the last result of `counters`, and return whether pods are still waiting for each other.

        The agent calls this twice a second, and keeps the counters fresh, while a level may be full or the last call
        returned True. The changes must show neither in plans nor as drift.
        """
        ...


@runtime_checkable
class Dividing(Protocol):
    """A backend that can share a full level among its pods by weight."""

    async def set_weights(self, weights: Weights) -> None:
        """Give these pods their weights, and all others a weight of 1. That must show neither in plans nor as drift.

        The agent calls this about once a second while the levels are shared by namespace, and without any weight when
        it starts and before it stops.
        """
        ...


@runtime_checkable
class Splitting(Protocol):
    """A backend that can split GSO packets. A pod then needs a shorter queue for its share, and a smaller window."""

    def split_ingress_levels(self) -> frozenset[Level]:
        """Return the levels whose pods receive in turns of one frame. No I/O."""
        ...


class InnerDevice(NamedTuple):
    """A pod's own end of its device pair: the file of its network namespace, and its ifindex there."""

    netns: str
    ifindex: int


@runtime_checkable
class EnteringPods(Protocol):
    """A backend that shapes ingress inside the pods. The agent's window programs follow it there."""

    def inner_devices(self) -> Mapping[int, InnerDevice]:
        """Return the devices on which the backend shapes, by the ifindex of their host-side ends. No I/O."""
        ...


class StateStore(Protocol):
    """Small JSON documents that survive a restart, in the backend's own folder."""

    def load(self, name: str) -> object | None:
        """Return the document, or None if it is missing or unreadable (which is logged)."""
        ...

    def save(self, name: str, document: object) -> None:
        """Replace the document atomically and durably; equal content is not written again."""
        ...

    def delete(self, name: str) -> None:
        """Delete the document, if it exists."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class FileSignature:
    """A file's `stat` values. Equal signatures mean that it was not written, replaced or given another mode."""

    inode: int
    size: int
    mtime_ns: int
    ctime_ns: int
    mode: int


class FileStore(Protocol):
    """Whole files shared with other programs, replaced atomically and never through a symbolic link.

    Any thread may call these methods. They raise `Rejected` if the path holds something that must not be touched, and
    `Retryable` if the file system fails (full, read-only, no permission). Both name the path and the next step.
    """

    def read(self, path: PurePath) -> bytes | None:
        """Return the content, or None if the file does not exist."""
        ...

    def replace(self, path: PurePath, content: bytes) -> bool:
        """Write the file (0644, parents 0755) unless it already has this content; return whether it was written."""
        ...

    def delete(self, path: PurePath) -> bool:
        """Remove the file; return whether it existed."""
        ...

    def signature(self, path: PurePath) -> FileSignature | None:
        """Return the file's signature without reading it, or None if the path does not exist."""
        ...


class NftRunner(Protocol):
    """Runs nftables commands in this network namespace."""

    def run(self, commands: str) -> None:
        """Run a script as one transaction. On failure nothing changes, and `Rejected` or `Retryable` is raised."""
        ...

    def check(self, commands: str) -> None:
        """Have the kernel validate a script without applying it. Raises as `run` does."""
        ...

    def query(self, command: str) -> dict[str, object]:
        """Return the JSON output of a `list` command. Raises `Retryable` if the object does not exist."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class BackendContext:
    """The services that a backend's factory receives.

    Attributes:
        options: The section `backendOptions.NAME` of the configuration.
        nft: Opens libnftables; raises `Unsupported` if it is missing.
        log: `log(event, **key_values)` writes one structured log line.
    """

    name: str
    options: Mapping[str, object]
    state: StateStore
    files: FileStore
    nft: Callable[[], NftRunner]
    log: Callable[..., None]
    monotonic: Callable[[], float]
    cgroup_root: PurePath
    proc_root: PurePath = field(default=PurePath("/proc"))
    sys_root: PurePath = field(default=PurePath("/sys"))
