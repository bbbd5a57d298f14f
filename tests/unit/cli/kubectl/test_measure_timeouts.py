"""What kubectl netqos measure repeats after a timeout. tests/node/test_measure.py has a real kubectl that hangs."""

import json
from collections import defaultdict
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from netqos.cli.client import Problem, Unreachable
from netqos.cli.kubectl.commands.measure import run, schedule

STEPS = schedule.plan(["peer"])
RESULTS = {
    "status": {
        "mode": "enforce",
        "directions": {key: {"devices": [], "total_bps": None} for key in ("tx", "rx")},
    },
    "history": {"decisions": [{"headroom_bps": 7}]},
    "clocks": {"now_s": 0, "ahead_s": {"192.0.2.1": 0}},
}


class Cluster:
    """Stands for kubectl and the pods. The calls of `command` with the given numbers time out."""

    def __init__(self, command, numbers):
        self.calls = defaultdict(int)
        self._timeouts = {(command, number) for number in numbers}

    def _exec(self, command):
        self.calls[command] += 1
        if (command, self.calls[command]) in self._timeouts:
            raise Unreachable("kubectl exec took more than 15s")
        return RESULTS.get(command, [])

    def create(self, _agent, annotations):
        (level,) = annotations.values()
        return level.upper()

    def wait_running(self, level):
        return {"metadata": {"uid": level}, "status": {"podIP": "192.0.2.1"}}

    def run(self, _pod, role, *_, **__):
        return json.dumps({"result": self._exec(role)})

    def in_agent(self, *_, **__):
        return json.dumps({"result": self._exec("uplinks")})

    def ask(self, _agent, command, *arguments):
        return self._exec(command) or {"pod": {"level": arguments[0], "addresses": ["192.0.2.1"]}}


def measure(cluster, monkeypatch):
    monkeypatch.setattr(run, "probe_pods", lambda *_: nullcontext(cluster))
    session = SimpleNamespace(kubectl=cluster, note=print)
    return run.measure(session, {"node": {}, "peer": {}}, "node", STEPS)


@pytest.mark.parametrize(
    ("command", "number", "rounds", "timers"),
    [
        ("explain", 1, 1, 3),
        ("status", 1, 1, 3),
        ("clocks", 1, 1, 3),
        ("load", 1, 2, 3),
        ("uplinks", 1, 2, 3),
        ("requests", 1, 1, 2),
        ("large", 1, 1, 2),
        ("explain", 3, 1, 3),
        ("status", 2, 1, 3),
        ("history", 1, 1, 3),
    ],
)
def test_one_timeout_keeps_the_result_and_repeats_the_load_only_for_its_rate(
    *, monkeypatch, command, number, rounds, timers
):
    cluster = Cluster(command, [number])
    readings = measure(cluster, monkeypatch)
    assert (set(readings.loads), readings.headroom_bps) == ({"node", "peer"}, 7)
    assert cluster.calls["uplinks"] == rounds
    assert len(readings.requests) + len(readings.large_requests) == timers


def test_the_link_is_not_filled_a_third_time(monkeypatch):
    with pytest.raises(Problem, match="took more than"):
        measure(Cluster("uplinks", [1, 2]), monkeypatch)
