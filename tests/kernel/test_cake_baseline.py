"""The CAKE that the benchmarks compare with gives the jobs a lower priority, as netqos does."""

import json

import pytest

from bench.service.shapers import CAKE, Setup, shaped
from netqos.model.levels import Level
from netqos.rig.node import Rig
from testbed.namespaces.checked_download import checked_download

pytestmark = pytest.mark.kernel("virtual-time")

LEVELS = {"job": Level.L2, "service": Level.L1}


def test_only_the_jobs_use_the_bulk_tin_in_both_directions():
    with Rig(tuple(LEVELS)) as rig, shaped(rig, CAKE, Setup(total_bps=100_000_000, levels=LEVELS)):
        for name, size in (("job", 2_000_000), ("service", 1_000_000)):
            for receiver, sender in ((rig.pod(name), rig.wire), (rig.wire, rig.pod(name))):
                with checked_download(receiver, sender, sender.address) as download:
                    download.window_after(size)
        qdiscs = json.loads(rig.node.run(["tc", "-json", "-statistics", "qdisc", "show"]).stdout)
    tins = [qdisc["tins"] for qdisc in qdiscs if qdisc["kind"] == "cake"]
    assert [[round(tin["sent_bytes"] / 1e6) for tin in own] for own in tins] == [[2, 1, 0]] * 2
