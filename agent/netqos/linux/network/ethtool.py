"""Read a driver's statistics, as `ethtool -S` does."""

from __future__ import annotations

from contextlib import closing

from pyroute2.ethtool.ioctl import EthtoolError, IoctlEthtool


def read_statistics(device: str) -> dict[str, int]:
    """Return the statistics of a device in this thread's network namespace; none if it is gone or has none."""
    try:
        with closing(IoctlEthtool(device)) as ethtool:
            return dict(ethtool.get_statistics())
    except (OSError, UnicodeError, EthtoolError):
        return {}
