"""Run a command under another kernel, in an emulated machine that can read but not modify the host's files.

The guest has no external network. Its clock advances one nanosecond per instruction, so its programs see the same
slow machine however busy the host is. While the guest is idle, its clock follows the host's.
"""

from __future__ import annotations

import shlex
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from testbed.vm import guest
from testbed.vm.kernels import Kernel

_ROOT_MODULES = ("virtio_pci", "9pnet_virtio", "9p", "overlay")
# With address randomization, QEMU would retranslate a program each time it starts.
_KERNEL_OPTIONS = "console=ttyS0 quiet panic=-1 oops=panic mitigations=off norandmaps init_on_alloc=0"

# QEMU counts at least a nanosecond for an instruction. So a fast guest gets a slow clock instead: its kernel assumes
# that the TSC runs at 4 GHz instead of 1, and the divisor of the APIC's timer is raised from 16 to 64 to match.
_FAST_KERNEL_OPTIONS = "tsc_early_khz=4000000 tsc=reliable iomem=relaxed nohz=off"
_SLOW_DOWN_TIMER = "busybox devmem 0xfee003e0 32 9"


def run(kernel: Kernel, command: Sequence[str], *, is_steady: bool = False, is_fast: bool = False) -> int:
    """Run a command as root in the guest, forwarding its output; return its exit code.

    With `is_steady`, the guest is never idle. With `is_fast`, it runs four instructions a nanosecond. Raises
    `Unavailable`, with the end of the kernel log, if the guest exits before the command does.
    """
    with tempfile.TemporaryDirectory(prefix="netqos-vm-") as name:
        folder = Path(name)
        job = _job(command, is_steady=is_steady, is_fast=is_fast)
        modules = kernel.modules(*_ROOT_MODULES)
        guest.pack(folder, init="qemu-init", job=job, host_folder=kernel.folder, modules=modules)
        subprocess.run(_qemu(kernel, is_fast=is_fast), cwd=folder, stdin=subprocess.DEVNULL, check=False)
        return guest.exit_code(folder)


def _job(command: Sequence[str], *, is_steady: bool, is_fast: bool) -> str:
    job = guest.job_for(command)
    spin = shlex.join([sys.executable, "-IS", str(Path(__file__).with_name("spin.py"))])
    if is_fast:
        job = f"{_SLOW_DOWN_TIMER} && {job}"
    return f"{spin} &\n{job}" if is_steady else job


def _qemu(kernel: Kernel, *, is_fast: bool) -> list[str]:
    options = f"{_KERNEL_OPTIONS} {_FAST_KERNEL_OPTIONS}" if is_fast else _KERNEL_OPTIONS
    return [
        *guest.DIES_WITH_PARENT,
        *("qemu-system-x86_64", "-nodefaults", "-no-reboot", "-display", "none", "-m", "2G"),
        *("-accel", "tcg", "-icount", "shift=0"),
        *("-cpu", "Nehalem"),  # x86-64-v2, which some Python wheels need and QEMU's default lacks
        *("-kernel", str(kernel.image), "-initrd", "initramfs", "-append", options),
        *("-virtfs", "local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap"),
        *("-serial", "file:log", "-serial", "stdio", "-serial", "file:code"),
    ]
