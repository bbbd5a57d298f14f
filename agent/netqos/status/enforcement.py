"""Determine from a snapshot which backends enforce a level, limit or rule, or why none does.

A backend counts only if it is working, shapes the direction, and reports no finding against the item. The kernel is
never read here.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from netqos.backend import Capabilities
from netqos.engine.usage.record import pods_and_downloads
from netqos.engine.usage.weights import yielding_teams
from netqos.model.composed import PodView
from netqos.model.desired import MARKS_SUBJECT, DesiredDirection
from netqos.model.evidence import TrafficVerdict
from netqos.model.finding_codes import Scope, effect_of
from netqos.model.health import Finding, Severity
from netqos.model.host_ingress import DOWNLOADS_SUBJECT, DOWNLOADS_UID
from netqos.model.ids import WORKLOAD_PREFIX, PodUid
from netqos.model.levels import Direction, Level, PerDirection
from netqos.model.mode import Mode
from netqos.status.evidence import evidence_of
from netqos.status.findings.collect import Findings
from netqos.status.host_ingress import configured_level, why_bypassed, why_off
from netqos.status.view import AgentView, BackendView

WORKING_STATES = ("ok", "degraded")
_STATE_CAUSES = {"backing-off": {"repair-backoff"}, "failing": {"backend-failed", "not-applied"}}
"""Codes of the findings that explain a backend state."""

_MANY_PODS = frozenset({Scope.PODS_BELOW_L0, Scope.UNVERIFIED_PODS})


@dataclass(frozen=True, slots=True)
class Verdict:
    """The backends that enforce an item, in configured order. If there are none, `obstacle` gives the reason."""

    by: tuple[str, ...] = ()
    obstacle: str = ""


OBSERVING = Verdict(obstacle="the agent only observes")


class Enforcement:
    """Enforcement queries on one snapshot."""

    def __init__(self, view: AgentView) -> None:
        """Index the backends' findings by subject, so that each per-pod query is cheap."""
        self.view = view
        self.findings = Findings(view)
        self._by_subject = self.findings.by_subject
        self._about_many_pods = [
            (backend.name, finding)
            for backend in view.backends.values()
            for finding in backend.findings
            if effect_of(finding.code).scope in _MANY_PODS
        ]
        self._blocked = {direction: self._find_blocked(direction) for direction in Direction}

    @cached_property
    def parts_bps(self) -> PerDirection[dict[PodUid, int]]:
        """The rate of the team of each pod that yields to another team's higher weights."""
        pods = pods_and_downloads(self.view.composition.desired) if self.view.composition else ()
        uses = self.view.usage.latest.uses
        return PerDirection(tx=yielding_teams(pods, uses.tx), rx=yielding_teams(pods, uses.rx))

    def levels(self, direction: Direction) -> Verdict:
        """Check whether the levels of a direction are enforced."""
        if self.view.mode is Mode.OBSERVE:
            return OBSERVING
        if self.view.composition is None:
            return Verdict(obstacle="the desired state is not known yet: a source has not synced")
        desired = self.view.composition.desired
        obstacle = _levels_obstacle(desired.directions[direction], enabled=desired.enabled)
        if obstacle:
            return Verdict(obstacle=obstacle)
        verdict = self._direction_verdict(direction)
        denials = {
            name: f"{name}: {finding.message}"
            for name, finding in self._by_subject.get(direction.value, ())
            if effect_of(finding.code).scope is Scope.GUARANTEES and name in verdict.by
        }
        names = tuple(name for name in verdict.by if name not in denials)
        return Verdict(by=names, obstacle="" if names else verdict.obstacle or "; ".join(denials.values()))

    def level(self, pod: PodView, direction: Direction) -> Verdict:
        """Check whether a pod's level is enforced: the node's levels must be, and its packets must be classified."""
        if pod.uid == DOWNLOADS_UID:
            return self.downloads()
        verdict = self.levels(direction)
        return self._pod_verdict(pod, direction, list(verdict.by), "level") if verdict.by else verdict

    def downloads(self) -> Verdict:
        """Check whether the host's downloads are shaped in their level. As for a pod, traffic can disprove that."""
        verdict = self.downloads_class()
        if verdict.by and self.view.pulls is TrafficVerdict.BYPASSED:
            return Verdict(obstacle=why_bypassed(self.view))
        return verdict

    def downloads_class(self) -> Verdict:
        """Check whether a backend has a class for the host's downloads."""
        if self.view.composition is not None and configured_level(self.view) is None:
            return Verdict(obstacle=why_off(self.view.composition))
        verdict = self.levels(Direction.RX)
        denials = {
            name: f"{name} cannot shape them on this node"
            for name in verdict.by
            if not ((able := self.view.backends[name].capabilities) and able.host_ingress)
        } | {
            name: f"{name}: {finding.message}"
            for name, finding in self._by_subject.get(DOWNLOADS_SUBJECT, ())
            if (effect := effect_of(finding.code)).denies("level", Direction.RX)
            and effect.scope not in _MANY_PODS
        }
        names = tuple(name for name in verdict.by if name not in denials)
        return Verdict(by=names, obstacle="" if names else "; ".join(denials.values()) or verdict.obstacle)

    def limit(self, pod: PodView, direction: Direction) -> Verdict:
        """Check whether a pod's limit is enforced. The verdict is empty if the pod has no limit."""
        if not pod.limits[direction].bps:
            return Verdict()
        if self.view.mode is Mode.OBSERVE:
            return OBSERVING
        if (escape := self.view.escapes.get((pod.uid, direction))) is not None:
            return Verdict(obstacle=escape.message)
        capable = [
            backend.name
            for backend in self._shapers(direction, pod)
            if backend.capabilities and backend.capabilities.limits
        ]
        return self._pod_verdict(pod, direction, capable, "limit")

    def shared_limit(self, pod: PodView, direction: Direction) -> Verdict:
        """Check whether a pod counts towards its shared limit. The verdict is empty if it has none."""
        if pod.shared_bps(direction) is None:
            return Verdict()
        # It misses whatever a lower level misses. Traffic that counts as the host's keeps L0, but not this limit.
        return self._optional_verdict(
            replace(pod, level=Level.L2),
            direction,
            "level",
            supports=lambda able: able.shared_limits,
            unsupported="no backend in use enforces shared limits",
        )

    def packet_rate(self, pod: PodView, direction: Direction) -> Verdict:
        """Check whether a pod's packet rate is enforced. The verdict is empty if the pod has none."""
        if not pod.packet_rates[direction].value:
            return Verdict()
        # With tc, a packet rate is part of the pod's rule chain, and fails with it.
        return self._optional_verdict(
            pod,
            direction,
            "rules",
            supports=lambda able: able.packet_rates,
            unsupported="no backend in use enforces packet rates on this node",
        )

    def burst(self, pod: PodView, direction: Direction) -> Verdict:
        """Check whether a pod gets its burst: a backend that has bursts must enforce its limit."""
        limit = self.limit(pod, direction)
        names = tuple(
            name for name in limit.by if (able := self.view.backends[name].capabilities) and able.bursts
        )
        return Verdict(by=names, obstacle="" if names else limit.obstacle or "no backend in use has bursts")

    def rules(self, pod: PodView, direction: Direction) -> Verdict:
        """Check whether a pod's rules are enforced."""
        return self._optional_verdict(
            pod,
            direction,
            "rules",
            supports=lambda able: able.rules,
            unsupported="no backend in use enforces rules inside a pod; they are only published in the pods file",
        )

    def dscp(self, pod: PodView) -> int | None:
        """Return the value that `policy.dscp` gives a pod's level."""
        composition = self.view.composition
        return (
            None if composition is None or pod.uid == DOWNLOADS_UID else composition.desired.dscp[pod.level]
        )

    def mark(self, pod: PodView) -> Verdict:
        """Check whether a pod's packets get that value. Unlike a level, it needs no guarantees."""
        composition = self.view.composition
        if composition is None or not composition.desired.has_marks:
            return self.levels(Direction.TX)
        # As L0, the pod is spared by `tunnel-hides-levels`. Its other traffic is marked, and `mark_findings` says so.
        verdict = self._optional_verdict(
            replace(pod, level=Level.L0),
            Direction.TX,
            "level",
            supports=lambda able: able.marks,
            unsupported="no backend in use marks packets",
        )
        denials = {
            name: f"{name}: {finding.message}"
            for name, finding in self._by_subject.get(MARKS_SUBJECT, ())
            if finding.severity is not Severity.INFO and name in verdict.by
        }
        names = tuple(name for name in verdict.by if name not in denials)
        return Verdict(by=names, obstacle="" if names else verdict.obstacle or "; ".join(denials.values()))

    def mark_findings(self, pod: PodView) -> list[Finding]:
        """Return the backends' findings about `policy.dscp`, if that gives the pod's level a value."""
        about_marks = () if self.dscp(pod) is None else self._by_subject.get(MARKS_SUBJECT, ())
        return [finding for _name, finding in about_marks]

    def _optional_verdict(
        self,
        pod: PodView,
        direction: Direction,
        feature: str,
        *,
        supports: Callable[[Capabilities], bool],
        unsupported: str,
    ) -> Verdict:
        """Check a setting that only some backends support. `unsupported` is the obstacle if none in use does."""
        shapers = self._shapers(direction, pod)
        capable = [
            backend.name for backend in shapers if backend.capabilities and supports(backend.capabilities)
        ]
        if shapers and not capable:
            return Verdict(obstacle=unsupported)
        return self._pod_verdict(pod, direction, capable, feature)

    def _find_blocked(self, direction: Direction, verified_s: float = -math.inf) -> dict[str, str]:
        """Map each backend that cannot enforce a direction, for a pod verified at that time, to the reason.

        An error about the direction blocks it on all devices. An error about a device blocks it only if every uplink
        has one, because an uplink that was never taken over leaves the others enforced. The exception is an unapplied
        change: on any uplink, it means that the values in status are not in the kernel. Uplink errors do not count
        for a direction that is shaped on a separate device, such as the IFB.
        """
        composition = self.view.composition
        uplinks = (
            {uplink.name for uplink in composition.desired.uplinks} if composition is not None else set()
        )
        errors: dict[str, dict[str, str]] = defaultdict(dict)
        unapplied = set()
        for device in (direction.value, *sorted(uplinks)):
            for name, finding in self._by_subject.get(device, ()):
                raised_s = self.view.backends[name].raised_s.get((finding.code, device), math.inf)
                is_outweighed = effect_of(finding.code).yields_to_verdict and verified_s > raised_s
                if finding.severity is Severity.ERROR and not is_outweighed:
                    errors[name].setdefault(device, f"{device}: {finding.message}")
                    if effect_of(finding.code).is_unapplied:
                        unapplied.add(name)
        return {
            name: "; ".join(by_device.values())
            for name, by_device in errors.items()
            if direction.value in by_device
            or (
                (name in unapplied or len(by_device) == len(uplinks))
                and not self._uses_separate_device(name, direction)
            )
        }

    def _uses_separate_device(self, name: str, direction: Direction) -> bool:
        capabilities = self.view.backends[name].capabilities
        return capabilities is not None and direction in capabilities.apart

    def _shapers(self, direction: Direction, pod: PodView | None = None) -> list[BackendView]:
        blocked = self._blocked[direction]
        if blocked and pod is not None:
            blocked = self._find_blocked(direction, evidence_of(self.view, pod.uid, direction).verified_s)
        backends = self.view.backends.values()
        return [
            backend
            for backend in backends
            if backend.state in WORKING_STATES and _shapes(backend, direction) and backend.name not in blocked
        ]

    def _direction_verdict(self, direction: Direction) -> Verdict:
        if self.view.composition is not None and not self.view.composition.desired.uplinks:
            return Verdict(obstacle="no uplink is known")
        names = tuple(backend.name for backend in self._shapers(direction))
        if names:
            return Verdict(by=names)
        obstacles = [
            self._obstacle(backend, direction)
            for backend in self.view.backends.values()
            if _should_shape(backend)
        ]
        return Verdict(obstacle="; ".join(obstacles) or "no backend is in use")

    def _obstacle(self, backend: BackendView, direction: Direction) -> str:
        if backend.state not in WORKING_STATES:
            return f"{backend.name} is {backend.state}{_state_cause(backend)}"
        if backend.name in self._blocked[direction]:
            return f"{backend.name}: {self._blocked[direction][backend.name]}"
        return f"{backend.name} does not shape {direction.pod_word}"

    def _pod_verdict(
        self, pod: PodView, direction: Direction, capable: Sequence[str], feature: str
    ) -> Verdict:
        """Remove from `capable` the backends whose findings say that they do not enforce `feature` for the pod."""
        if self.view.mode is Mode.OBSERVE:
            return OBSERVING
        if self.view.composition is not None and not self.view.composition.desired.uplinks:
            return Verdict(obstacle="no uplink is known")
        if not pod.addresses and pod.cgroup is None:
            if pod.uid.startswith(WORKLOAD_PREFIX):
                return Verdict(obstacle="the workload's `match` names no running unit or usable address")
            return Verdict(obstacle="the pod has no IP address or cgroup yet")
        # A packet loses its cgroup when it leaves the pod's network namespace.
        if not pod.addresses and not pod.host_network:
            return Verdict(obstacle="it has a network namespace of its own, and no known IP address")
        evidence = evidence_of(self.view, pod.uid, direction)
        denials = (
            dict.fromkeys(capable, evidence.detail) if evidence.verdict is TrafficVerdict.BYPASSED else {}
        )
        for name, finding in (*self._about_many_pods, *self.findings.naming(pod)):
            if effect_of(finding.code).denies(feature, direction) and _includes(
                finding, pod, evidence.verdict
            ):
                denials[name] = finding.message
        names = tuple(name for name in capable if name not in denials)
        if names:
            return Verdict(by=names)
        reasons = [f"{name}: {denials[name]}" for name in capable]
        return Verdict(obstacle="; ".join(reasons)) if reasons else self._direction_verdict(direction)


def _includes(finding: Finding, pod: PodView, verdict: TrafficVerdict) -> bool:
    """Check whether a finding about this pod, or about many, applies to it."""
    scope = effect_of(finding.code).scope
    if scope not in _MANY_PODS:
        return True
    if scope is Scope.PODS_BELOW_L0:
        return pod.level is not Level.L0
    # A suspicion counts until the pod's traffic decides. A host-network pod has no device that could be skipped.
    return bool(pod.addresses) and verdict not in {TrafficVerdict.VERIFIED, TrafficVerdict.BYPASSED}


def _state_cause(backend: BackendView) -> str:
    """Format the first error that explains a backend's state as a suffix, or return an empty string."""
    codes = _STATE_CAUSES.get(backend.state)
    errors = (finding for finding in backend.findings if finding.severity is Severity.ERROR)
    first = next((finding for finding in errors if codes is None or finding.code in codes), None)
    return f": {first.subject}: {first.message}" if first is not None else ""


def _levels_obstacle(desired: DesiredDirection, *, enabled: bool) -> str:
    if not enabled:
        return "network QoS is off"
    if desired.total_bps is None:
        return "the total bandwidth is unknown"
    return "" if desired.levels is not None else "there is no policy for the levels"


def _should_shape(backend: BackendView) -> bool:
    """Check whether a backend is expected to shape traffic: it is not off and does not only publish files."""
    publishes = (
        backend.capabilities is not None
        and backend.capabilities.available
        and not backend.capabilities.enforces
    )
    return backend.state != "off" and not publishes


def _shapes(backend: BackendView, direction: Direction) -> bool:
    return (
        backend.capabilities is not None
        and backend.capabilities.available
        and direction in backend.capabilities.enforces
    )
