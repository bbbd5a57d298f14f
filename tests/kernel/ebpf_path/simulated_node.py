"""Set up the slots and the total of a simulation."""

from netqos.model.levels import Direction, PerDirection
from netqos_ebpf.kernel.values import FIRST_SLOT, Mode, Policy
from testbed.bpf.programs import M, bands, slot
from testbed.bpf.simulation import Simulation

TX, RX = Direction
TOTAL_BPS = 200 * M
SERVICE, *PODS = range(FIRST_SLOT, FIRST_SLOT + 60)


def set_total(path, direction, total_bps, mode):
    path.set_policy(
        0, direction, Policy(mode=mode, total_bps=total_bps, levels=bands(total_bps, (40, 30, 30)))
    )


def simulate(path, direction=TX, total_bps=TOTAL_BPS, *, mode=None, line_factor=1.02):
    set_total(path, direction, total_bps, mode or (Mode.EDT if direction is TX else Mode.HOLD))
    return Simulation(path, line_factor * total_bps, direction)


def share_limit(path, limit_bps, numbers=(SERVICE, *PODS)):
    for number in numbers:
        path.set_slot(number, slot(shared_bps=PerDirection(tx=limit_bps, rx=limit_bps), shared_queue=1))
