"""Send datagrams, and read the counters of a pod's rules."""

from __future__ import annotations

import socket
import time
from typing import Any


def send(address: str, port: int, own_port: int, count: int) -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        sender.bind(("0.0.0.0", own_port))
        for _ in range(count):
            sender.sendto(bytes(200), (address, port))
            time.sleep(0.001)


def counted(answer: dict[str, Any]) -> dict[tuple[str, int | None], int]:
    return {
        (counter["direction"], counter["rule"]): counter["sent_packets"]
        for counter in answer["pod"]["counters"]
    }
