"""An API server that records requests or fails them."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from netqos.telemetry.kube_reporter import Reporter
from netqos.testing.clock import FakeClock


@dataclass
class Failure:
    code: int
    retry_after_s: float | None = None


def failed(code: int, retry_after_s: float | None = None) -> Exception:
    """Build an error like the API client's."""
    problem = Exception(f"answer {code}")
    problem.failure = Failure(code, retry_after_s)  # type: ignore[attr-defined]  # like the API client's error
    return problem


@dataclass
class Server:
    """A fake API server that accepts every request, or raises `problem` if it is set."""

    problem: Exception | None = None
    attempts: int = 0
    accepted: list[tuple[str, str, Any]] = field(default_factory=list)
    logged: list[str] = field(default_factory=list)
    clock: FakeClock = field(default_factory=FakeClock)

    def __post_init__(self) -> None:
        self.reporter = Reporter("n1", self.post, self.clock, log=self.log, chance=lambda: 1.0)

    def post(self, method: str, path: str, body: object, _content_type: str) -> None:
        self.attempts += 1
        if self.problem is not None:
            raise self.problem
        self.accepted.append((method, path, body))

    def log(self, event: str, **_values: object) -> None:
        self.logged.append(event)

    def run(self, duration_s: float = 0.0) -> float | None:
        """Step the reporter for up to `duration_s` of virtual time. Return its next wait."""
        end_s = self.clock.monotonic() + duration_s
        for _ in range(10_000):
            wait_s = self.reporter.step()
            if wait_s is None or self.clock.monotonic() + wait_s > end_s:
                return wait_s
            self.clock.advance(wait_s)
        raise AssertionError("the reporter never becomes idle")

    def codes(self) -> list[str]:
        return [finding.code for finding in self.reporter.findings()]
