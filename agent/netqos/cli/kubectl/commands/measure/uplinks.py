"""Print the counters of some devices at given monotonic times: `uplinks.py TIMES DEVICE...`.

The agent's container runs this file's source, because it is in the host's network. It changes nothing.
"""

import fcntl
import json
import socket
import struct
import sys
import time
from pathlib import Path

SIOCGIFMTU = 0x8921  # netdevice(7)


def mtu(device: str) -> int:
    """Ask the kernel, because the container's /sys may be that of another namespace."""
    with socket.socket() as any_socket:
        reply = fcntl.ioctl(any_socket, SIOCGIFMTU, struct.pack("40s", device.encode()))
    return int(struct.unpack_from("16xi", reply)[0])


def read(devices: list[str], at_s: float) -> dict[str, object]:
    """Wait until `at_s`. Return the time, and each device's MTU, and its bytes and packets by direction."""
    time.sleep(max(0, at_s - time.monotonic()))
    lines = Path("/proc/net/dev").read_text(encoding="utf-8", errors="replace").splitlines()[2:]
    rows = {name.strip(): fields.split() for name, _, fields in (line.rpartition(":") for line in lines)}
    counters = {
        key: {name: list(map(int, rows[name][column : column + 2])) for name in devices if name in rows}
        for key, column in (("rx", 0), ("tx", 8))
    }
    return {"at_s": time.monotonic(), "mtus": {name: mtu(name) for name in counters["tx"]}, **counters}


if __name__ == "__main__":
    sys.stdout.write(json.dumps({"result": [read(sys.argv[2:], at_s) for at_s in json.loads(sys.argv[1])]}))
