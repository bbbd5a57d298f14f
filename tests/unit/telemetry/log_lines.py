"""Capture the log."""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass
class Lines:
    logged: list[tuple[str, str, dict[str, object]]] = field(default_factory=list)

    def info(self, event: str, **values: object) -> None:
        self.logged.append(("info", event, values))

    def warning(self, event: str, **values: object) -> None:
        self.logged.append(("warning", event, values))

    def error(self, event: str, **values: object) -> None:
        self.logged.append(("error", event, values))

    def take(self) -> list[tuple[str, str]]:
        """Return the level and event of each line since the last call."""
        taken, self.logged = self.logged, []
        return [line[:2] for line in taken]
