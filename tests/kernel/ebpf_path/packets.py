"""Send single packets through the shaper."""

import time

from netqos.model.levels import Direction
from netqos_ebpf.kernel.values import (
    FIRST_SLOT,
    Mode,
    Policy,
)
from testbed.bpf.programs import (
    LOOPBACK,
    SECOND,
    TCP,
    bands,
    frame,
    run,
)

TX, RX = Direction
POD, OTHER, THIRD = FIRST_SLOT, FIRST_SLOT + 1, FIRST_SLOT + 2
PROGRAMS = {TX: "pod_to_wire", RX: "wire_to_pod"}
DATA = frame(payload=1208)  # 10,000 bits
BARE_ACK = frame(protocol=TCP, payload=0)


def send(path, number=POD, data=DATA, direction=TX, **options):
    path.devices.set(LOOPBACK, number)
    return run(path, PROGRAMS[direction], data, **options)


def levels(path, total_bps, direction=TX, mode=Mode.EDT):
    """Enforce levels with a horizon of a second, so that a pause of the test changes little."""
    path.set_policy(
        0, direction, Policy(mode=mode, total_bps=total_bps, levels=bands(total_bps), horizon_ns=SECOND)
    )


def seconds_since(start_ns):
    return (time.monotonic_ns() - start_ns) / SECOND
