"""Lending between the levels, with simulated senders on a virtual clock."""

import pytest

from netqos.model.levels import Level
from testbed.bpf.programs import M, slot
from testbed.bpf.simulation import FRAME
from tests.kernel.ebpf_path.simulated_node import PODS, simulate


@pytest.mark.parametrize("frames", [2, 5, 10, 20])
def test_l2_does_not_borrow_from_a_busy_l0_in_the_pauses_of_l1(simulated_path, frames):
    """L1 sends a fifth of the total in clumps, as a pod at its own limit does."""
    total_bps = 20 * M
    for pod, level in zip(PODS, Level, strict=False):
        simulated_path.set_slot(pod, slot(level))
    node = simulate(simulated_path, total_bps=total_bps)
    in_l0, in_l2 = (node.window(pod, 10, 2 * FRAME, grows=True) for pod in (PODS[0], PODS[2]))
    node.messages(PODS[1], [frames * FRAME], 8 * frames * FRAME / (0.2 * total_bps))
    node.run(4)
    assert in_l2.bps(1, 4) == pytest.approx(0.3 * total_bps, rel=0.02)
    assert in_l0.bps(1, 4) == pytest.approx(0.5 * total_bps, rel=0.04)
