"""Send packets past every HTB class."""

from __future__ import annotations

import socket


def send_direct_packets(device: str) -> None:
    """Send frames whose priority is the root handle, which HTB puts in its direct queue."""
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as sender:
        sender.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, 0x4E510000)
        sender.bind((device, 0x0800))
        for _ in range(20):
            sender.send(b"\xff" * 6 + bytes(6) + b"\x08\x00" + bytes(100))
