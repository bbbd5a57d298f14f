"""The record of an override being set, ended or expiring, and its text for the log, `history` and Events."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from netqos.model.inputs import Override
from netqos.model.levels import Direction
from netqos.model.quantities import format_bandwidth

Action = Literal["set", "ended", "expired"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Author:
    """The sender of a request. The kernel vouches for `uid`; `user` and `reason` are the sender's own words."""

    uid: int = 0
    user: str = ""
    reason: str = ""

    @classmethod
    def of(cls, override: Override) -> Author:
        """Return the author who set an override."""
        return cls(uid=override.author_uid, user=override.user, reason=override.reason)

    def __str__(self) -> str:
        name = f"{self.user} (self-reported, uid {self.uid})" if self.user else f"uid {self.uid}"
        return f"{name}, reason: {self.reason}" if self.reason else name


@dataclass(frozen=True, slots=True, kw_only=True)
class OverrideChange:
    """One change at the monotonic time `at_s`. For an expiry, `author` is the one who had set the override."""

    action: Action
    at_s: float
    unix_s: float
    override: Override
    author: Author
    replaced: Override | None = None

    @property
    def pod(self) -> str:
        """The pod's full name, or its UID if the override was saved without a name."""
        return self.override.pod or self.override.uid

    @property
    def ttl_s(self) -> float:
        """The lifetime that an override was set for, to a tenth of a second."""
        return round(self.override.expires_wall_s - self.unix_s, 1)

    @property
    def dropped(self) -> list[str]:
        """The settings of the replaced override that the new one does not set at all."""
        before = _settings(self.replaced) if self.replaced is not None else {}
        return [f"{name} {value}" for name, value in before.items() if name not in _settings(self.override)]

    def describe(self) -> str:
        """Describe the change, such as `override set: egress 10M for 10m; by uid 0, reason: load test`."""
        head = f"override {self.action}: {describe_settings(self.override)}"
        if self.action == "expired":
            return f"{head}; set by {self.author}"
        if self.action == "ended":
            return f"{head}; by {self.author}; set by {Author.of(self.override)}"
        parts = [f"{head} for {format_ttl(self.ttl_s)}"]
        if self.replaced is not None and describe_settings(self.replaced) != ", ".join(self.dropped):
            parts.append(f"replaces {describe_settings(self.replaced)}")
        if self.dropped:
            parts.append(f"dropped {', '.join(self.dropped)}")
        return "; ".join([*parts, f"by {self.author}"])


def describe_settings(override: Override) -> str:
    """List an override's settings, such as `level L1, egress 10M`."""
    return ", ".join(f"{name} {value}" for name, value in _settings(override).items())


def _settings(override: Override) -> dict[str, str]:
    settings = {"level": override.level.name} if override.level is not None else {}
    for direction in Direction:
        if (bps := override.limits[direction]) is not None:
            settings[direction.pod_word] = format_bandwidth(bps) if bps else "unlimited"
    return settings


def format_ttl(seconds: float) -> str:
    """Format an override's lifetime without dropping a unit: `1.5s`, `15m30s`, `1h`."""
    minutes, rest = divmod(max(0.1, seconds), 60)
    parts = zip((*divmod(minutes, 60), rest), "hms", strict=True)
    return "".join(f"{amount:g}{unit}" for amount, unit in parts if amount)
