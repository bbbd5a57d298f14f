"""Encode netlink attributes by hand, to build kernel replies independently of the code under test."""

from __future__ import annotations

import struct

NESTED = 0x8000


def attribute(kind: int, value: bytes) -> bytes:
    return struct.pack("=HH", 4 + len(value), kind) + value + bytes(-len(value) & 3)


def string(kind: int, text: str) -> bytes:
    return attribute(kind, text.encode() + b"\0")
