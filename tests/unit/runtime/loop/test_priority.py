"""Real-time scheduling applies while a loop is active and CPU use is low."""

from __future__ import annotations

from dataclasses import dataclass, field

from netqos.runtime.loop.priority import SUSPEND_S, WINDOW_S, RealtimePriority


@dataclass(slots=True)
class FakeScheduler:
    """A fake clock, CPU time and scheduler."""

    problem: str = ""
    now_s: float = 100.0
    cpu_s: float = 5.0
    calls: list[str] = field(default_factory=list)
    results: list[str] = field(default_factory=list)

    def priority(self) -> RealtimePriority:
        return RealtimePriority(
            enable=self._enable,
            disable=lambda: self.calls.append("disable"),
            on_first_attempt=self.results.append,
            monotonic=lambda: self.now_s,
            cpu_s=lambda: self.cpu_s,
        )

    def _enable(self) -> str:
        self.calls.append("enable")
        return self.problem

    def spend(self, priority: RealtimePriority, *, share: float, seconds: float) -> None:
        """Tick every 50 ms for `seconds`, using `share` of a core."""
        for _ in range(round(seconds / 0.05)):
            self.now_s += 0.05
            self.cpu_s += share * 0.05
            priority.tick()


def test_low_cpu_use_enables_realtime_at_the_first_tick() -> None:
    scheduler = FakeScheduler()
    priority = scheduler.priority()
    scheduler.spend(priority, share=0.3, seconds=30)
    assert (scheduler.calls, scheduler.results) == (["enable"], [""])


def test_high_cpu_use_suspends_realtime_within_two_windows() -> None:
    scheduler = FakeScheduler()
    priority = scheduler.priority()
    scheduler.spend(priority, share=0.01, seconds=1)
    scheduler.spend(priority, share=0.9, seconds=2 * WINDOW_S + 0.05)
    assert scheduler.calls == ["enable", "disable"]
    scheduler.spend(priority, share=0.01, seconds=SUSPEND_S - 0.6)
    assert scheduler.calls == ["enable", "disable"]
    scheduler.spend(priority, share=0.01, seconds=0.7)
    assert (scheduler.calls, scheduler.results) == (["enable", "disable", "enable"], [""])


def test_a_refusal_is_reported_once_and_not_retried() -> None:
    scheduler = FakeScheduler(problem="Operation not permitted")
    priority = scheduler.priority()
    scheduler.spend(priority, share=0.01, seconds=10)
    priority.release()
    assert (scheduler.calls, scheduler.results) == (["enable"], ["Operation not permitted"])


def test_an_idle_loop_disables_realtime_until_the_next_tick() -> None:
    scheduler = FakeScheduler()
    priority = scheduler.priority()
    priority.tick()
    priority.release()
    priority.release()
    assert scheduler.calls == ["enable", "disable"]
    priority.tick()
    assert scheduler.calls == ["enable", "disable", "enable"]
