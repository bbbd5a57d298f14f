"""link-storm: the daemon's CPU use during 1,000 link events per second."""

from __future__ import annotations

import time
from collections.abc import Callable

from bench.harness.figures import Figure, at_most
from bench.harness.options import Options, say
from bench.harness.process_cost import cpu_s
from bench.harness.shapers import Case, running_daemon
from netqos.model.levels import Level
from netqos.rig.node import Rig
from netqos.rig.processes import Call
from netqos.testing.states import M
from testbed.faults.link_storm import churn, flaps, storm

_PODS = {"web": Level.L0, "api": Level.L1, "batch": Level.L2}
_CASE = Case(total_bps=200 * M, pods=_PODS)
_WATCH_S = 5.0
_RATE = 1000.0
_UNRELATED = "stray0"


def link_storm(options: Options) -> list[Figure]:
    """Measure the process's CPU use over 5 s for each kind of link event and for pod churn."""
    idle: list[float] = []
    churned: list[float] = []
    cpu_by_storm: dict[str, list[float]] = {}
    with Rig(pods=tuple(_PODS)) as rig:
        _add_unrelated_link(rig)
        with running_daemon(rig, _CASE) as daemon:
            time.sleep(2)
            for _ in range(options.runs):
                say("link-storm: idle, and pods come and go")
                idle.append(_cpu_percent(daemon.pid))
                churned.append(_cpu_during_churn(rig, daemon.pid))
                for what, begin in _storms(rig).items():
                    say(f"link-storm: {what}")
                    cpu_by_storm.setdefault(what, []).append(_cpu_during_storm(daemon.pid, begin))
    return [
        *(_figure(what, runs, idle) for what, runs in cpu_by_storm.items()),
        _figure("pod link churn", churned, idle, note="30 veth pairs created and deleted per second"),
    ]


def _add_unrelated_link(rig: Rig) -> None:
    rig.node.run(["ip", "link", "add", _UNRELATED, "type", "veth", "peer", "name", f"{_UNRELATED}p"])
    for device in (_UNRELATED, f"{_UNRELATED}p"):
        rig.node.run(["ip", "link", "set", device, "up"])
    rig.node.run(["ip", "address", "add", "198.18.77.1/24", "dev", _UNRELATED])


def _storms(rig: Rig) -> dict[str, Callable[[], Call[int]]]:
    """Return each storm's starter by label. Uplink flaps come last, because they remove the uplink's routes."""
    pod = rig.pod("web").link

    def of(changes: Callable[..., int], device: str) -> Callable[[], Call[int]]:
        return lambda: rig.node.fork(changes, device, seconds=_WATCH_S, rate=_RATE)

    return {
        "events of a pod's link": of(storm, pod),
        "events of the uplink": of(storm, rig.uplink),
        "an unrelated link goes down and up": of(flaps, _UNRELATED),
        "a pod's link goes down and up": of(flaps, pod),
        "the uplink goes down and up": of(flaps, rig.uplink),
    }


def _cpu_during_storm(pid: int, begin: Callable[[], Call[int]]) -> float:
    call = begin()
    percent = _cpu_percent(pid)
    if call.result() < 0.95 * _WATCH_S * _RATE:
        raise RuntimeError("this machine is too busy for the storm")
    return percent


def _cpu_during_churn(rig: Rig, pid: int) -> float:
    call = rig.node.fork(churn, seconds=_WATCH_S)
    percent = _cpu_percent(pid)
    call.result()
    return percent


def _cpu_percent(pid: int) -> float:
    began_s = time.monotonic()
    before_s = cpu_s(pid)
    time.sleep(_WATCH_S)
    return 100 * (cpu_s(pid) - before_s) / (time.monotonic() - began_s)


def _figure(what: str, runs: list[float], idle: list[float], *, note: str = "1,000 per second") -> Figure:
    return Figure(
        bench="link-storm",
        what=f"{what}: CPU",
        unit="% of a core",
        runs=tuple(runs),
        target=at_most(10),
        baseline=tuple(idle),
        baseline_name="without events",
        note=note,
    )
