"""Run real downloads while every CPU is busy, so that their readers pause. Virtual time cannot show that."""

from __future__ import annotations

from dataclasses import replace
from itertools import product
from statistics import median

from bench.harness.figures import Figure, at_most
from bench.harness.options import Options
from bench.programs.data import Data
from bench.programs.jobs import DISTANT_PULL, PULL, RSYNC
from bench.programs.running import Run, measure
from bench.service.shapers import TC, UNSHAPED, at_commit
from netqos.rig.namespaces import scratch_folder
from testbed.setups.delayed_link import busy_cpus

_JOBS = (RSYNC, PULL, replace(RSYNC, name="rsync from 20 ms away", server_ms=20), DISTANT_PULL)


def on_busy_cpus(options: Options) -> list[Figure]:
    """Beside a pull, the service's p95 may be twice that beside a job in a pod."""
    shapers = [UNSHAPED, *([at_commit(TC, options.base)] if options.base else []), TC]
    jobs = options.chosen(_JOBS)
    runs: dict[tuple[str, str], list[Run]] = {(job.name, shaper): [] for job in jobs for shaper in shapers}
    with scratch_folder("data") as folder:
        data = Data(folder)
        for job, _, shaper in product(jobs, range(options.runs), shapers):
            runs[job.name, shaper].append(measure(job, shaper, data, load=busy_cpus))
    beside_job_ms = [run.p95_ms for run in runs.get((RSYNC.name, TC), ())]
    figures = []
    for (name, shaper), own_runs in runs.items():
        has_target = (name, shaper) == (PULL.name, TC) and beside_job_ms
        figures += [
            Figure(
                bench="busy-cpus",
                what=f"{name}, {shaper}: the service's p95",
                unit="ms",
                runs=tuple(run.p95_ms for run in own_runs),
                target=at_most(2 * median(beside_job_ms)) if has_target else None,
            ),
            Figure(
                bench="busy-cpus",
                what=f"{name}, {shaper}: the job's duration",
                unit="s",
                runs=tuple(run.job_s for run in own_runs),
            ),
        ]
    return figures
