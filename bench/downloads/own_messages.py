"""Time the messages of a receiver whose own windows are lowered. They must be no slower for it."""

from __future__ import annotations

import time
from contextlib import ExitStack
from dataclasses import dataclass

from bench.downloads.running import PROMPT_FLOW_BPS
from bench.service.latency import total_for
from bench.service.shapers import Setup, shaped
from netqos.model.levels import Direction, Level
from netqos.rig.namespaces import Namespace
from netqos.rig.node import Rig
from netqos.testing.states import M
from testbed.namespaces import open_loop
from testbed.namespaces.batch_jobs import Job, batch_jobs
from testbed.namespaces.hop_line import network_for
from testbed.namespaces.open_loop import LARGE_BYTES, Demand
from testbed.namespaces.rack_lines import RACK_1G, add_rack_line

_SECONDS = 3.0
_PAGE_BYTES = 16_384
_LIGHT = Demand(direction=Direction.RX, rate_bps=M, sizes={open_loop.SMALL_BYTES: 1})


@dataclass(frozen=True, slots=True)
class Receiver:
    """A pod in L1 or the host, beside a light service. It may also run a `job`. Its largest messages are timed."""

    name: str
    demand: Demand
    is_host: bool = False
    job: Job | None = None

    def __str__(self) -> str:
        return self.name


BUSY_SERVICE = Receiver(
    "a service that receives 60% of the link", Demand(direction=Direction.RX, rate_bps=600 * M)
)
DATABASE = Receiver(
    "a database's reads from a volume beside a backup's",
    Demand(direction=Direction.RX, rate_bps=50 * M, sizes={_PAGE_BYTES: 1}),
    is_host=True,
    job=Job(2, object_bytes=LARGE_BYTES, port=2049, is_lasting=True),
)
RECEIVERS = (BUSY_SERVICE, DATABASE)


def measure(receiver: Receiver, shaper: str, *, seeds: int) -> list[tuple[float, float]]:
    """Return the p50 and the p99 in ms of each seed."""
    levels = {"light": Level.L1, "busy": Level.L1}
    with Rig(pods=tuple(levels), network=network_for(RACK_1G.rate_bps)) as rig:
        add_rack_line(rig, RACK_1G)
        place = rig.node if receiver.is_host else rig.pod("busy")
        with (
            shaped(rig, shaper, Setup(total_bps=total_for(RACK_1G.rate_bps), levels=levels)),
            ExitStack() as stack,
        ):
            seconds = (seeds + 3) * _SECONDS
            stack.enter_context(
                open_loop.serving(_LIGHT, [rig.pod("light")], rig.wire, seed=0, seconds=seconds)
            )
            time.sleep(_SECONDS)  # the programs must see the job's handshakes
            if receiver.job:
                stack.enter_context(
                    batch_jobs([(receiver.job, [place])], rig.wire, max_flow_bps=PROMPT_FLOW_BPS)
                )
            # The first run only makes the receiver heavy, because in virtual time no connection can be adopted.
            _first, *runs = (_time(receiver.demand, place, rig.wire, seed) for seed in range(seeds + 1))
            return runs


def _time(demand: Demand, place: Namespace, peer: Namespace, seed: int) -> tuple[float, float]:
    with open_loop.serving(demand, [place], peer, seed=seed, seconds=_SECONDS) as service:
        delays = service.result().delays[max(demand.sizes)]
    return 1000 * delays.percentile_s(50), 1000 * delays.percentile_s(99)
