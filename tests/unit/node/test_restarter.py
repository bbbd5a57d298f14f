from __future__ import annotations

from testbed.node.runtime import Restarter


class FakeService:
    """A service that the test can mark as exited."""

    def __init__(self) -> None:
        self.runs = True
        self.launched = 0

    def launch(self) -> None:
        self.runs = True
        self.launched += 1

    def is_running(self) -> bool:
        return self.runs


def test_service_that_ran_for_a_while_is_restarted_at_the_next_poll() -> None:
    service = FakeService()
    revival = Restarter(service, 100.0)
    assert not revival.poll(200.0)
    service.runs = False
    assert revival.poll(201.0)
    assert not revival.poll(202.0)
    assert service.launched == 1


def test_repeated_exits_double_the_restart_delay() -> None:
    service = FakeService()
    revival = Restarter(service, 0.0)
    starts = []
    for now in range(1, 120):
        service.runs = False
        if revival.poll(float(now)):
            starts.append(now)
    assert starts == [1, 3, 7, 15, 31, 61, 91]
