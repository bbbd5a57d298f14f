"""Show Python programs on a rig's node the counters that a real NIC's driver would report. The traffic stays real.

    with counting_like(BNXT, rig) as env, running(rig, document, env=env) as daemon:
        ...

A process stands for the driver's timer, and copies a device's counters to a file. In a program that starts with `env`,
`site/sitecustomize.py` puts them into the kernel's replies. So this works with a released netqos too.
"""

from __future__ import annotations

import contextlib
import json
import math
import os
import tempfile
import time
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import psutil

from netqos.rig.daemon import replace_text
from netqos.rig.node import Rig
from testbed.waiting import wait_until

HOOK = Path(__file__).parent / "site" / "sitecustomize.py"
"""`python -I` ignores PYTHONPATH. Run such a program as `python -I HOOK PROGRAM ARGUMENT...`."""


class Driver(NamedTuple):
    """The period of a driver's timer, or 0 for live counters, and the bytes that it omits of a received packet."""

    name: str
    period_s: float = 0.0
    missing_bytes: int = 0

    def __str__(self) -> str:
        """Name a test's case."""
        return self.name

    def updated_s(self, at_s: float) -> float:
        """Return the time whose counters a reading at `at_s` shows, for simulated traffic."""
        return math.floor(at_s / self.period_s) * self.period_s if self.period_s else at_s


VETH = Driver("veth")
BNXT = Driver("bnxt_en", period_s=1.024)
"""Also tg3 and bnx2x. The kernel's timer wheel rounds their second up."""
IAVF = Driver("iavf", period_s=2.0)
IDPF = Driver("idpf", period_s=10.0)
ENA = Driver("ena", missing_bytes=14)
"""Also hv_netvsc with a VF, and any VLAN."""


@contextlib.contextmanager
def counting_like(driver: Driver, rig: Rig, devices: Sequence[str] = ()) -> Iterator[dict[str, str]]:
    """Provide the environment variables with which `devices`, by default the uplinks, count like `driver`."""
    names = list(devices or rig.uplinks)
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        copies = {name: Path(folder, name) for name in names if driver.period_s}
        for name, path in copies.items():
            timer = rig.node.fork(partial(_copy_periodically, name, path, driver.period_s))
            stack.callback(timer.kill)
            wait_until(path.exists)
        model = {
            "devices": names,
            "folder": folder if copies else None,
            "missing_bytes": driver.missing_bytes,
        }
        search_path = filter(None, (str(HOOK.parent), os.environ.get("PYTHONPATH")))
        yield {"PYTHONPATH": os.pathsep.join(search_path), "TESTBED_NIC_COUNTERS": json.dumps(model)}


def _copy_periodically(device: str, path: Path, period_s: float) -> None:
    while True:
        due_s = time.monotonic() + period_s
        now = psutil.net_io_counters(pernic=True, nowrap=False)[device]
        replace_text(path, f"{now.packets_recv} {now.packets_sent} {now.bytes_recv} {now.bytes_sent}")
        time.sleep(max(0, due_s - time.monotonic()))
