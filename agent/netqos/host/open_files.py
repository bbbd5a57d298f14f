"""Raise and read this process's limit of open files. Each pod's BPF programs can keep two or three files open."""

from __future__ import annotations

import contextlib
import os
import resource
from typing import Final

_WANTED: Final = 1 << 20
"""The kernel's default for the highest limit, `fs.nr_open`."""


def raise_limit() -> None:
    """Raise the soft limit to the hard limit, which needs no privilege. Under containerd 2 it is only 1,024."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with contextlib.suppress(OSError, ValueError):  # the daemon also works within the old limit
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, _WANTED)), hard))


def limit() -> int:
    """Return the number of files that may be open at once."""
    soft, _hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    return soft


def unused() -> int:
    """Return the number of files that can still be opened. Raises OSError if there is none."""
    return limit() - len(os.listdir("/proc/self/fd"))  # noqa: PTH208 - only the count is needed
