"""status-cost: the CPU that `kubectl netqos status` takes in an agent's pod, beside the previous release's.

Both daemons run at the same time with 110 workloads and enforce, and are asked in turn. The idle daemon's CPU includes
its tracking of the time at a full link. `--base` names another commit to compare with.
"""

from __future__ import annotations

import contextlib
import json
import os
import resource
import subprocess
import time
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from bench.harness import crowd
from bench.harness.figures import Figure, at_most
from bench.harness.options import Options
from bench.harness.process_cost import cpu_s
from netqos.rig.daemon import Daemon, netqosctl, running
from netqos.rig.namespaces import scratch_folder
from netqos.rig.node import Rig
from testbed.releases import unpack
from tools.image import PREVIOUS

COUNT = 110
QUERIES = 5
IDLE_S = 20


class _Agent(NamedTuple):
    daemon: Daemon
    env: Mapping[str, str]


def status_cost(options: Options) -> list[Figure]:
    """Measure both versions in each run."""
    commit = options.base or PREVIOUS
    with scratch_folder("previous") as folder, _agent({}) as new, _agent(unpack(commit, folder)) as old:
        queries = [[_query_ms(new), _query_ms(old)] for _ in range(QUERIES * options.runs)]
        idle = [_idle_percent(new, old) for _ in range(options.runs)]
    return [
        Figure(
            bench="status-cost",
            what=what,
            unit=unit,
            runs=tuple(pair[0] for pair in pairs),
            target=target,
            baseline=tuple(pair[1] for pair in pairs),
            baseline_name=commit,
        )
        for what, unit, pairs, target in (
            ("CPU of netqosctl and the daemon for one node's status", "ms", queries, at_most(200)),
            ("CPU of the idle daemon", "% of a core", idle, None),
        )
    ]


@contextlib.contextmanager
def _agent(env: Mapping[str, str]) -> Iterator[_Agent]:
    with Rig(pods=(crowd.NAME,)) as rig:
        crowd.add_devices(rig, COUNT)
        with running(rig, crowd.config(crowd.workloads(COUNT)), env=env) as daemon:
            agent = _Agent(daemon, env)
            _query_ms(agent)  # writes the bytecode
            yield agent


def _query_ms(agent: _Agent) -> float:
    """Run what the plugin runs through kubectl exec."""

    def used_s() -> float:
        children = resource.getrusage(resource.RUSAGE_CHILDREN)
        return children.ru_utime + children.ru_stime + cpu_s(agent.daemon.pid)

    def ask(command: str) -> bytes:
        env = {**os.environ, **agent.env, "PYTHONDONTWRITEBYTECODE": ""}
        return subprocess.check_output(netqosctl(agent.daemon, ["--json", command]), env=env)

    before_s = used_s()
    if "pod_findings" not in json.loads(ask("status")):
        ask("pods")
    return 1000 * (used_s() - before_s)


def _idle_percent(*agents: _Agent) -> list[float]:
    before_s = {agent.daemon.pid: cpu_s(agent.daemon.pid) for agent in agents}
    time.sleep(IDLE_S)
    return [100 * (cpu_s(pid) - start_s) / IDLE_S for pid, start_s in before_s.items()]
