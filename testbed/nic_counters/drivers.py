"""Show Python programs on a rig's node the counters that a real NIC's driver would report. The traffic stays real.

    with counting_like(BNXT, rig) as env, running(rig, document, env=env) as daemon:
        ...

A process stands for the driver's timer, and copies a device's counters to a file. In a program that starts with `env`,
`site/sitecustomize.py` puts them into the kernel's replies. So this works with a released netqos too.

`refresh` stands for `ethtool -S` on iavf. There, `iavf_get_ethtool_stats` runs the watchdog at once, which fetches the
counters and schedules its next run a whole period later (drivers/net/ethernet/intel/iavf).
"""

from __future__ import annotations

import contextlib
import json
import math
import os
import select
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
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
    """The period of a driver's timer, or 0 for live counters, and the bytes that it omits of a received packet.

    For simulated traffic, `refreshes_s` has the times of `ethtool -S`, which restart the timer if `restarts`.
    """

    name: str
    period_s: float = 0.0
    missing_bytes: int = 0
    refreshes_s: Sequence[float] = ()
    restarts: bool = True

    def __str__(self) -> str:
        """Name a test's case."""
        return self.name

    def updated_s(self, at_s: float) -> float:
        """Return the time whose counters a reading at `at_s` shows, for simulated traffic."""
        if not self.period_s:
            return at_s
        refreshed_s = max((time_s for time_s in self.refreshes_s if time_s <= at_s), default=-math.inf)
        started_s = max(0, refreshed_s) if self.restarts else 0
        return max(refreshed_s, started_s + math.floor((at_s - started_s) / self.period_s) * self.period_s)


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
            os.mkfifo(_requests_of(path))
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


def refresh(env: Mapping[str, str]) -> None:
    """Update the slow counters of `counting_like` at once, and restart their timers."""
    model = json.loads(env["TESTBED_NIC_COUNTERS"])
    for name in model["devices"] if model["folder"] else ():
        _requests_of(Path(model["folder"], name)).write_bytes(b"1")


def _requests_of(path: Path) -> Path:
    return path.with_name(f"{path.name} refresh")


def _copy_periodically(device: str, path: Path, period_s: float) -> None:
    requests = os.open(_requests_of(path), os.O_RDWR)  # as a writer too, it never reads the end of the file
    while True:
        due_s = time.monotonic() + period_s
        now = psutil.net_io_counters(pernic=True, nowrap=False)[device]
        replace_text(path, f"{now.packets_recv} {now.packets_sent} {now.bytes_recv} {now.bytes_sent}")
        is_requested, _, _ = select.select([requests], [], [], max(0, due_s - time.monotonic()))
        if is_requested:
            os.read(requests, 1)
