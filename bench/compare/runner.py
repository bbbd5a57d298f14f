"""Run a comparison, interleaving the enforcers and evaluating each run as it ends."""

from __future__ import annotations

import os
import platform
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

import netqos
from bench.compare.measures import evaluate
from bench.compare.results import Contestant, Result, picture_of, policy_json
from bench.compare.script import Times
from bench.compare.session import Recording, record
from bench.compare.surface import Enforcer, Policy, usual_policy
from bench.options import say, trace
from bench.timing import longest_gap_s

_STALL_S, _REPEATS = 0.25, 2
"""A stall is five missed readings. At most two runs per job are repeated, to stay within twelve minutes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Job:
    """The enforcers to run, with the number of runs, the durations, the policy and the congestion control."""

    enforcers: Mapping[str, type[Enforcer]]
    runs: int = 5
    times: Times = field(default_factory=Times)
    policy: Policy = field(default_factory=usual_policy)
    congestion: str = "cubic"

    @property
    def about(self) -> dict[str, object]:
        """The machine and the durations, for the result file."""
        return {
            "netqos": netqos.__version__,
            "kernel": platform.release(),
            "python": platform.python_version(),
            "cpus": os.cpu_count(),
            "congestion": self.congestion,
            "greedy_s": round(self.times.greedy_s, 2),
            "watched_s": round(self.times.join_s, 2),
        }


def run(job: Job) -> tuple[Result, list[str]]:
    """Run the job and return the result and a list of failures.

    Enforcers are interleaved so that changes in machine load affect them equally. Ctrl-C stops the job and keeps the
    completed runs.
    """
    contestants = {
        name: Contestant(name=name, how=enforcer_class.how) for name, enforcer_class in job.enforcers.items()
    }
    failed: list[str] = []
    repeated = 0
    for number, name in turns(tuple(job.enforcers), job.runs):
        enforcer_class = job.enforcers[name]
        start_s = time.monotonic()
        try:
            recording, retries = _recorded(enforcer_class, job, repeats=_REPEATS - repeated)
            contestants[name] = _with_run(contestants[name], recording, job.policy)
            repeated += retries
        except KeyboardInterrupt:
            failed.append("the rest (interrupted)")
            break
        except (Exception, SystemExit):  # noqa: BLE001 - a failing enforcer must not stop the others
            trace()
            failed.append(f"run {number} of {name}")
        say(f"compare: run {number} of {job.runs}, {name}: {time.monotonic() - start_s:.0f} s")
    about = {"runs": job.runs, "repeated": repeated, **job.about}
    return Result(
        policy=policy_json(job.policy), contestants=tuple(contestants.values()), about=about
    ), failed


def turns(names: Sequence[str], runs: int) -> Iterator[tuple[int, str]]:
    """Yield (round, enforcer) pairs. Each round runs every enforcer and starts with a different one."""
    for number in range(runs):
        first = number % len(names)
        for name in (*names[first:], *names[:first]):
            yield number + 1, name


def _recorded(enforcer_class: type[Enforcer], job: Job, *, repeats: int) -> tuple[Recording, int]:
    """Record one run, repeating it if the machine stalled. Return the recording and the number of repeats."""
    recording, retries = record(enforcer_class(), job.policy, job.times, congestion=job.congestion), 0
    while (gap_s := longest_gap_s(recording.series)) > _STALL_S and retries < repeats:
        say(f"compare: {enforcer_class.name}: the machine stalled for {gap_s:.2f} s; repeating")
        recording, retries = (
            record(enforcer_class(), job.policy, job.times, congestion=job.congestion),
            retries + 1,
        )
    return recording, retries


def _with_run(one: Contestant, recording: Recording, policy: Policy) -> Contestant:
    return replace(
        one,
        runs=(*one.runs, evaluate(recording, policy)),
        picture=one.picture or picture_of(recording),
    )
