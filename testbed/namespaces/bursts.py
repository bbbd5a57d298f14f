"""Time a service's requests during the bursts of a job."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence

from netqos.rig.node import Rig
from netqos.rig.probes import Delays
from netqos.rig.processes import Call
from testbed.namespaces.batch_jobs import Job, batch_job

_LEAD_S = 0.2
"""The job needs this long to open its sockets."""


def delays_in_bursts(
    rig: Rig,
    job: Job,
    pods: Sequence[str],
    ask: Callable[[float], Call[Delays]],
    *,
    bursts: int,
    line_bps: int,
) -> list[Delays]:
    """Run the job, and return for each burst the requests that were sent while it would fill the line.

    `ask` starts a client that sends requests for some seconds.
    """
    first_s = job.next_burst_s(time.monotonic() + _LEAD_S)
    starts_s = [first_s + number * job.every_s for number in range(bursts)]
    burst_s = 8 * job.flows * job.object_bytes / line_bps
    client = ask(starts_s[-1] + 2 * burst_s - time.monotonic())
    time.sleep(max(0, first_s - _LEAD_S - time.monotonic()))
    with batch_job(job, [rig.pod(name) for name in pods], rig.wire):
        delays = client.result()
    return [delays.between(start_s, start_s + burst_s) for start_s in starts_s]
