"""Validate, store and expire temporary per-pod overrides.

An override expires by the wall clock or the boot clock, whichever comes first, so setting the time back never extends
it. It does not survive a reboot.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping

from netqos.errors import Rejected
from netqos.host.clock import Clock
from netqos.model.ids import PodUid
from netqos.model.inputs import Override
from netqos.model.levels import Level, PerDirection
from netqos.model.quantities import parse_limit
from netqos.status.view import OverrideRequest

MAX_TTL_S = 24 * 3600.0


def is_active(override: Override, clock: Clock) -> bool:
    """Return whether the override has not expired."""
    return (
        override.boot_id == clock.boot_id()
        and clock.wall() < override.expires_wall_s
        and 0 < override.expires_boot_s - clock.boot() <= MAX_TTL_S
    )


class OverrideStore:
    """The active overrides by pod UID."""

    def __init__(self, overrides: Iterable[Override], clock: Clock) -> None:
        """Take the saved overrides. Those that ran out while the daemon was down count as just expired."""
        self._clock = clock
        self._overrides = {override.uid: override for override in overrides}
        self._expired: list[Override] = []
        self.active()

    def active(self) -> Mapping[PodUid, Override]:
        """Drop the expired overrides and return the rest."""
        for override in [
            candidate for candidate in self._overrides.values() if not is_active(candidate, self._clock)
        ]:
            self._expired.append(self._overrides.pop(override.uid))
        return dict(self._overrides)

    def take_expired(self) -> list[Override]:
        """Return the overrides that `active` has dropped since the last call."""
        expired = self._expired
        self._expired = []
        return expired

    def next_expiry_s(self) -> float | None:
        """Return the seconds until the next expiry, or None if there are no overrides."""
        wall = self._clock.wall()
        boot = self._clock.boot()
        ends = [
            min(override.expires_wall_s - wall, override.expires_boot_s - boot)
            for override in self._overrides.values()
        ]
        return max(0.0, min(ends)) if ends else None

    def put(self, override: Override) -> None:
        """Add an override, or replace the pod's earlier one."""
        self._overrides[override.uid] = override

    def remove(self, uid: PodUid) -> bool:
        """Remove a pod's override. Return False if it had none."""
        return self._overrides.pop(uid, None) is not None


def make_override(uid: PodUid, request: OverrideRequest, clock: Clock, *, pod: str = "") -> Override:
    """Build an override from a request, or raise `Rejected` with every problem in it."""
    problems: list[str] = []
    limits = PerDirection(
        tx=_limit("egress", request.egress, problems), rx=_limit("ingress", request.ingress, problems)
    )
    level = _level(request.level, problems)
    if not (math.isfinite(request.ttl_s) and 0 < request.ttl_s <= MAX_TTL_S):
        problems.append(f"ttl {request.ttl_s:g} s: must be above 0 s and at most 24 h")
    if request.egress is None and request.ingress is None and request.level is None:
        problems.append("nothing to override: give egress, ingress or level")
    if problems:
        raise Rejected(
            "; ".join(problems),
            subject=f"override of {pod or uid}",
            hint="nothing was changed",
            problems=tuple(problems),
        )
    return Override(
        uid=uid,
        limits=limits,
        level=level,
        expires_wall_s=clock.wall() + request.ttl_s,
        expires_boot_s=clock.boot() + request.ttl_s,
        boot_id=clock.boot_id(),
        reason=request.reason,
        author_uid=request.author_uid,
        user=request.user,
        pod=pod,
    )


def _limit(direction: str, text: str | None, problems: list[str]) -> int | None:
    if text is None:
        return None
    try:
        return parse_limit(text)
    except Rejected as problem:
        problems.append(f"{direction}: {problem.message}")
        return None


def _level(text: str | None, problems: list[str]) -> Level | None:
    if text is None:
        return None
    level = Level.parse(text)
    if level is None:
        problems.append(f"level {text!r}: must be l0, l1 or l2")
    return level
