"""Run a command in virtual time, under User-Mode Linux with `time-travel=inf-cpu`.

The guest's clock stands still while its one CPU works, and jumps to the next timer when it is idle. So it carries any
rate, and the host's load changes no result. A program that waits by spinning stops that clock for good, and one that
waits for nothing lets it race. The guest reports its clock in a file, from which the host detects both.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import BinaryIO

from testbed.environment import Unavailable
from testbed.vm import guest

MEMORY_BYTES = 3 << 30
FOLDER_IN_GUEST = Path("/run/guest")

MAX_FROZEN_S = 300
"""How long the guest's clock may stand still, in real time."""
MAX_SILENT_S = 3600
"""How long the command may print nothing, in virtual time."""

_KERNEL_OPTIONS = (
    "seccomp=auto time-travel=inf-cpu initrd=initramfs uml_dir=. con=null con0=null,fd:1 oops=panic"
)
_POLL_S = 0.1
_TICK_S = 0.25
"""uml-init adds a byte to the file `ticks` this often, by the guest's clock."""


def run(kernel: Path, command: Sequence[str]) -> int:
    """Run a command as root in the guest, forwarding its output; return its exit code.

    Raises `Unavailable` if the guest crashes or hangs.
    """
    with tempfile.TemporaryDirectory(prefix="netqos-vm-") as name:
        return run_in(Path(name), kernel, command, output=sys.stdout.buffer)


def run_in(folder: Path, kernel: Path, command: Sequence[str], *, output: BinaryIO) -> int:
    """Run a command as `run` does. The guest can write to `folder`, which it sees as `FOLDER_IN_GUEST`."""
    guest.pack(folder, init="uml-init", job=guest.job_for(command), host_folder=folder)
    for name in ("output", "ticks"):
        (folder / name).touch()
    with _boot(kernel, folder) as process:
        try:
            _follow(process, folder, output)
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
    return guest.exit_code(folder)


def _boot(kernel: Path, folder: Path) -> subprocess.Popen[bytes]:
    with (folder / "log").open("wb") as log:
        return subprocess.Popen(
            [
                *guest.DIES_WITH_PARENT,
                *_on_one_cpu(),
                str(kernel),
                f"mem={MEMORY_BYTES}",
                *_KERNEL_OPTIONS.split(),
            ],
            cwd=folder,
            env={**os.environ, "TMPDIR": str(_memory_folder(folder))},
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,  # the kernel signals its whole process group when it ends
        )


def _on_one_cpu() -> list[str]:
    """Give each of a stage's numbered guests a CPU of its own, which saves a fifth of its time.

    The guest's kernel and programs take turns as processes of the host, and waking one on another CPU is slow.
    """
    if "NETQOS_GUEST_NUMBER" not in os.environ:
        return []
    cpus = sorted(os.sched_getaffinity(0))
    return ["taskset", "--cpu-list", str(cpus[int(os.environ["NETQOS_GUEST_NUMBER"])])]


def _memory_folder(fallback: Path) -> Path:
    """Return the folder for the file with the guest's memory. In a container, /dev/shm is small and `noexec`."""
    shared_memory = Path("/dev/shm")
    mount = os.statvfs(shared_memory)
    has_room = mount.f_bavail * mount.f_frsize >= MEMORY_BYTES
    return shared_memory if has_room and not mount.f_flag & os.ST_NOEXEC else fallback


def _follow(process: subprocess.Popen[bytes], folder: Path, output: BinaryIO) -> None:
    """Copy the command's output until the guest ends or hangs."""
    guest_s = printed_at_guest_s = frozen_s = 0.0
    has_ended = False
    with (folder / "output").open("rb") as printed:
        while not has_ended:
            time.sleep(_POLL_S)
            has_ended = process.poll() is not None
            earlier_guest_s = guest_s
            guest_s = (folder / "ticks").stat().st_size * _TICK_S
            frozen_s = frozen_s + _POLL_S if guest_s == earlier_guest_s else 0
            if text := printed.read():
                output.write(text)
                output.flush()
                printed_at_guest_s = guest_s
            if frozen_s > MAX_FROZEN_S:
                raise Unavailable(
                    f"the guest hung and was ended: its clock stood still for {MAX_FROZEN_S} s. A busy wait, a Go "
                    "program or traffic without a rate limit does that; run such a command without --virtual-time"
                )
            if guest_s - printed_at_guest_s > MAX_SILENT_S:
                raise Unavailable(
                    f"the guest hung and was ended: its command printed nothing for {MAX_SILENT_S} s of virtual "
                    "time. Check what it waits for: the guest has no input and no network to the outside"
                )
