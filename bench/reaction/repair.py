"""repair: the time until a deleted root qdisc is back with all its classes, at 500 limited workloads."""

import time

from bench.harness import crowd
from bench.harness.figures import Figure, at_most
from bench.harness.options import say
from netqos.rig.daemon import running
from netqos.rig.node import Rig
from testbed.waiting import wait_until

WORKLOADS = 500


def repair(options):
    """Use a new daemon for each run, because repeated drift makes the repair back off."""
    runs = tuple(_repair_s(run) for run in range(options.runs))
    return [Figure(bench="repair", what="deleted root qdisc is back", unit="s", runs=runs, target=at_most(1))]


def _repair_s(run):
    say(f"repair: run {run + 1}")
    with Rig(pods=(crowd.NAME,)) as rig:
        crowd.add_addresses(rig, WORKLOADS)
        with running(rig, crowd.config(crowd.workloads(WORKLOADS, limit=lambda _place: "50M"))):
            # Vary the phase against the drift poll.
            time.sleep(2 + 0.13 * run)
            qdiscs = _count_qdiscs(rig)
            rig.node.run(["tc", "qdisc", "del", "dev", rig.uplink, "root"])
            start_s = time.monotonic()
            wait_until(lambda: _count_qdiscs(rig) == qdiscs)
            return time.monotonic() - start_s


def _count_qdiscs(rig):
    return len(rig.node.run(["tc", "qdisc", "show", "dev", rig.uplink]).stdout.splitlines())
