"""Run a comparison, interleaving the enforcers and evaluating each run as it ends."""

from __future__ import annotations

import os
import platform
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

import netqos
from bench.compare import edge
from bench.compare.measures import evaluate
from bench.compare.results import Contestant, Picture, Result, picture_of, policy_json
from bench.compare.script import Times
from bench.compare.session import record
from bench.compare.surface import Enforcer, Policy, usual_policy
from bench.harness.options import say, trace
from bench.harness.timing import longest_gap_s

_STALL_S, _REPEATS = 0.25, 2
"""A stall is five missed readings. At most two runs per job are repeated, which bounds its duration."""

LEVELS = "levels"
CASES = (LEVELS, *edge.CASES)


@dataclass(frozen=True, slots=True, kw_only=True)
class Job:
    """The enforcers and cases to run, with the number of runs, the durations, the policy and the congestion control."""

    enforcers: Mapping[str, type[Enforcer]]
    runs: int = 5
    times: Times = field(default_factory=Times)
    policy: Policy = field(default_factory=usual_policy)
    congestion: str = "cubic"
    cases: tuple[str, ...] = CASES

    @property
    def edge_cases(self) -> list[str]:
        """The chosen cases that run behind a line."""
        return [case for case in edge.CASES if case in self.cases]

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
            "cases": " ".join(self.cases),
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
        start_s = time.monotonic()
        try:
            contestants[name], retries = _with_run(contestants[name], job, repeats=_REPEATS - repeated)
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


@dataclass(frozen=True, slots=True, kw_only=True)
class _Part:
    """The values of the cases that share a rig, the meter's longest gap, and the chart's data if there is any."""

    values: Mapping[str, float]
    gap_s: float
    picture: Picture | None = None


def _levels(enforcer: Enforcer, job: Job) -> _Part:
    recording = record(enforcer, job.policy, job.times, congestion=job.congestion)
    return _Part(
        values=evaluate(recording, job.policy),
        gap_s=longest_gap_s(recording.series),
        picture=picture_of(recording),
    )


def _edge(enforcer: Enforcer, job: Job) -> _Part:
    values, gap_s = edge.run_cases(
        enforcer, job.edge_cases, phase_s=job.times.edge_s, congestion=job.congestion
    )
    return _Part(values=values, gap_s=gap_s)


def _with_run(contestant: Contestant, job: Job, *, repeats: int) -> tuple[Contestant, int]:
    """Add one run, repeating a part in which the machine stalled. Also return the number of repeats."""
    values: dict[str, float] = {}
    picture = contestant.picture
    retries = 0
    for measure, is_chosen in ((_levels, LEVELS in job.cases), (_edge, bool(job.edge_cases))):
        if not is_chosen:
            continue
        while (part := measure(job.enforcers[contestant.name](), job)).gap_s > _STALL_S and retries < repeats:
            say(f"compare: {contestant.name}: the machine stalled for {part.gap_s:.2f} s; repeating")
            retries += 1
        values |= part.values
        picture = picture or part.picture
    return replace(contestant, runs=(*contestant.runs, values), picture=picture), retries
