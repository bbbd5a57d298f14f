"""A pod that changes its level gets new classes, which count from zero. That is neither a bypass nor an escape."""

import contextlib
import itertools
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from netqos.backend import LeafCounters
from netqos.host.network.pod_traffic import DeviceReading
from netqos.linux.network.links import Link
from netqos.model.levels import Direction, Level, PerDirection
from netqos.runtime.monitors.evidence.monitor import EvidenceMonitor
from netqos.runtime.reconciler import _count_revisions
from netqos.status.rates.reading import Reading
from tests.unit.status.sample import DESIRED, PODS, composition

DEVICE, UPLINK = 7, 2
LINKS = {index: Link(index=index, name=f"d{index}", mtu=1500) for index in (DEVICE, UPLINK)}
FRAME_BYTES = 1250
LIMIT_FRAMES = 1000
"""The frames per second at the limit of 10 Mbit/s. The pod floods twice as many."""
POD = replace(
    DESIRED.pods[0],
    addresses=("10.0.0.5",),
    limits_bps=PerDirection(tx=8 * FRAME_BYTES * LIMIT_FRAMES, rx=None),
)


def readings(now_s, class_age_s, level):
    """Return the counters of the flooding pod, whose class drops the excess."""
    frames = round(class_age_s * LIMIT_FRAMES)
    leaf = LeafCounters(
        direction=Direction.TX,
        sent_bytes=frames * FRAME_BYTES,
        sent_packets=frames,
        drops=frames,
        backlog_bytes=0,
        where=f"the class in {level.name}",
        level=level,
    )
    passed = (now_s * LIMIT_FRAMES * FRAME_BYTES, now_s * LIMIT_FRAMES)
    flooded = (2 * passed[0], 2 * passed[1])
    traffic = {DEVICE: (flooded, (0, 0)), UPLINK: ((0, 0), passed)}
    devices = DeviceReading(
        at_s=now_s, traffic=traffic, links=LINKS, uplinks=frozenset({UPLINK}), devices={POD.uid: (DEVICE,)}
    )
    return devices, Reading(at_s=now_s, leaves={POD.uid: (leaf,)})


@pytest.fixture
async def monitor():
    """Provide a monitor that leaves the kernel alone, because the pod's device does not exist."""
    with contextlib.ExitStack() as stack:
        built = EvidenceMonitor(lambda: 0.0)
        stack.callback(built._skipped.close)
        stack.callback(built._programs.close)
        built._programs.watch = AsyncMock()
        built._skipped.take = AsyncMock(return_value={})
        yield built


@pytest.mark.parametrize("every_s", [0.9, 1.3, 1.9], ids=["there and back", "mixed", "once in an interval"])
async def test_a_flooding_pod_that_keeps_changing_its_level_is_never_suspected(monitor, every_s):
    node = SimpleNamespace(value=SimpleNamespace(held=None))
    reconciler = SimpleNamespace(
        pod_revisions={},
        backend_set=SimpleNamespace(runners={}),
        inputs=SimpleNamespace(node=node),
        choice=None,
    )
    levels = itertools.cycle((Level.L2, Level.L1))
    pod, changed_s = replace(POD, level=Level.L1), 0.0
    for now_s in range(2, 120, 2):
        while changed_s + every_s < now_s:
            changed_s += every_s
            earlier, pod = pod, replace(pod, level=next(levels))
            reconciler.pod_revisions = _count_revisions(reconciler.pod_revisions, [earlier], [pod])
        composed = composition(replace(DESIRED, pods=(pod,)), PODS[:1])
        await monitor._update(reconciler, composed, *readings(now_s, now_s - changed_s, pod.level))
        assert [track.check.doubts for track in monitor._tracks[POD.uid]] == [0]
        assert not any(state.streaks for state in monitor.escapes._states.values())
