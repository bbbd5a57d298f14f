"""Read a driver's statistics and queues, as `ethtool -S` and `ethtool -l` do."""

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


def read_tx_queues(device: str) -> int | None:
    """Return the number of a device's active TX queues, or None if it is gone or its driver does not tell."""
    try:
        with closing(IoctlEthtool(device)) as ethtool:
            channels = ethtool.get_channels()
    except (OSError, UnicodeError, EthtoolError):
        return None
    return int(channels.combined_count + channels.tx_count)
