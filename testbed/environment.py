"""Locations of the checkout and the test cache, and the error for a missing prerequisite."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path

ROOT = Path(__file__).parents[1]
IN_CI = os.environ.get("CI", "") not in {"", "0", "false"}
EXPLORE_FACTOR = int(os.environ.get("NETQOS_EXPLORE") or 0)
"""The factor on the number of property examples in `./dev test --explore`; 0 in a run with fixed examples."""


class Unavailable(Exception):
    """A prerequisite is missing and cannot be installed. The message gives the reason in one line."""


def cache_folder(env: Mapping[str, str] = os.environ) -> Path:
    """Return the folder for downloads and images: $NETQOS_CACHE, else `netqos` in the user's cache folder."""
    if own := env.get("NETQOS_CACHE"):
        return Path(own)
    users = env.get("XDG_CACHE_HOME") or Path.home() / ".cache"
    return Path(users) / "netqos"


def is_real_root() -> bool:
    """Return whether this is root in the initial user namespace, which maps all UIDs (user_namespaces(7))."""
    uid_map = Path("/proc/self/uid_map").read_text(encoding="ascii").split()
    return os.geteuid() == 0 and uid_map == ["0", "0", "4294967295"]


def is_virtual_time() -> bool:
    """Return whether this is a guest of `./dev vm --virtual-time`."""
    return "User Mode Linux" in Path("/proc/cpuinfo").read_text(encoding="utf-8")
