"""The link speed helpers of release 0.1.0. Use `netqos.host.network.links.link_speeds_mbit` instead."""

import struct

from netqos.host.network.links import link_speeds_mbit


def ethtool_speed(descriptor: int, name: str) -> int | None:  # noqa: ARG001 - the released signature
    """Return the speed in Mbit/s of a device in this process's network namespace, or None if it is unknown."""
    return link_speeds_mbit().get(name)


def decode_speed(command: bytes) -> int:
    """Return the speed in a struct ethtool_cmd, or -1 for SPEED_UNKNOWN."""
    low, high = struct.unpack_from("=12xH14xH", command)
    speed = int(high << 16 | low)
    return -1 if speed == 0xFFFFFFFF else speed
