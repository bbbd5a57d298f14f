"""Sample the counters of some devices until a measurement ends: `uplinks.py ZERO SECONDS DEVICE...`.

The agent's container runs this file's source, because it is in the host's network. It changes nothing.
"""

import array
import fcntl
import json
import socket
import struct
import sys
import time
from pathlib import Path
from typing import Any

POLL_S = 0.02
"""Some drivers update their counters only once a second. This finds that moment to 2% of their period."""

SIOCGIFMTU = 0x8921  # netdevice(7)
SIOCETHTOOL, ETHTOOL_GDRVINFO, DRVINFO_BYTES = 0x8946, 3, 196  # linux/ethtool.h


def mtu(device: str) -> int:
    """Ask the kernel, because the container's /sys may be that of another namespace."""
    with socket.socket() as any_socket:
        reply = fcntl.ioctl(any_socket, SIOCGIFMTU, struct.pack("40s", device.encode()))
    return int(struct.unpack_from("16xi", reply)[0])


def driver(device: str) -> str:
    """Return the driver's name as `ethtool -i` does; empty if the device reports none."""
    info = array.array("B", struct.pack("I", ETHTOOL_GDRVINFO).ljust(DRVINFO_BYTES, b"\0"))
    try:
        with socket.socket() as any_socket:
            fcntl.ioctl(
                any_socket, SIOCETHTOOL, struct.pack("16sP16x", device.encode(), info.buffer_info()[0])
            )
    except OSError:
        return ""
    return info.tobytes()[4:].partition(b"\0")[0].decode(errors="replace")


def nics_of(device: str) -> list[str]:
    """Return a bond's members, whose counters move at different moments, or else the device itself."""
    try:
        lines = Path("/proc/net/bonding", device).read_text(encoding="utf-8", errors="replace").splitlines()
    except OSError:
        return [device]
    return [line.split()[-1] for line in lines if line.startswith("Slave Interface:")]


def read_rows() -> dict[str, str]:
    """Return each device's row of counters."""
    lines = Path("/proc/net/dev").read_text(encoding="utf-8", errors="replace").splitlines()[2:]
    return {name.strip(): row for name, _, row in (line.rpartition(":") for line in lines)}


def sample(devices: list[str], *, zero_s: float, seconds: float) -> dict[str, Any]:
    """Return each device's driver, and each NIC's MTU and samples by direction.

    A sample has the seconds since the monotonic time `zero_s`, the bytes and the packets.
    """
    drivers = {name: driver(name) for name in read_rows() if name in devices}
    nics: dict[str, Any] = {
        nic: {"mtu": mtu(nic), "rx": [], "tx": []} for name in drivers for nic in nics_of(name)
    }
    while True:
        rows = read_rows()
        at_s = round(time.monotonic() - zero_s, 4)
        for name in nics.keys() & rows.keys():
            fields = list(map(int, rows[name].split()))
            nics[name]["rx"].append([at_s, *fields[:2]])
            nics[name]["tx"].append([at_s, *fields[8:10]])
        if at_s >= seconds:
            return {"drivers": list(drivers.values()), "nics": nics}
        time.sleep(POLL_S)


if __name__ == "__main__":
    result = sample(sys.argv[3:], zero_s=float(sys.argv[1]), seconds=float(sys.argv[2]))
    sys.stdout.write(json.dumps({"result": result}))
