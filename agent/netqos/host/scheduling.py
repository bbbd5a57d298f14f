"""Switch this process between real-time and normal scheduling.

All threads switch together. The control loop needs the GIL, so a normal-priority thread that was preempted while
holding it would stall the loop.
"""

from __future__ import annotations

import contextlib
import os
import threading
from pathlib import Path
from typing import Final

_TASKS: Final = Path("/proc/self/task")
PRIORITY: Final = 1
"""The lowest real-time priority: above normal processes, below other real-time work."""


def enable_realtime() -> str:
    """Switch all threads, including future ones, to SCHED_RR. Return the error text, or "" on success.

    This needs CAP_SYS_NICE or RLIMIT_RTPRIO and, with CONFIG_RT_GROUP_SCHED, a real-time budget in the cgroup.
    """
    problem = _schedule(os.SCHED_RR, PRIORITY)
    if problem:
        disable_realtime()
    return problem


def disable_realtime() -> None:
    """Switch all threads back to SCHED_OTHER, which needs no privilege."""
    _schedule(os.SCHED_OTHER, 0)


def name_thread() -> None:
    """Copy the first 15 characters of the calling thread's Python name to the kernel, for `top -H`."""
    thread = threading.current_thread()
    with contextlib.suppress(OSError):
        (_TASKS / str(threading.get_native_id()) / "comm").write_text(thread.name[:15], encoding="utf-8")


def _schedule(policy: int, priority: int) -> str:
    for task in _TASKS.iterdir():
        try:
            os.sched_setscheduler(int(task.name), policy, os.sched_param(priority))
        except ProcessLookupError:
            continue
        except OSError as problem:
            return problem.strerror or str(problem)
    return ""
