"""Paced datagrams between two ports."""

from __future__ import annotations

import contextlib
import socket
import time
from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Stream:
    """Send paced datagrams between two ports for some time."""

    address: str
    port: int
    own_port: int
    rate_bps: int
    seconds: float

    def run(self) -> None:
        family = socket.AF_INET6 if ":" in self.address else socket.AF_INET
        with socket.socket(family, socket.SOCK_DGRAM) as sender:
            sender.bind(("::" if family is socket.AF_INET6 else "0.0.0.0", self.own_port))
            began_s, sent = time.monotonic(), 0
            while (now_s := time.monotonic() - began_s) < self.seconds:
                while sent < now_s * self.rate_bps / 8 / 1242:
                    with contextlib.suppress(OSError):
                        sender.sendto(bytes(1200), (self.address, self.port))
                    sent += 1
                time.sleep(0.001)
