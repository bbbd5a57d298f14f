"""Detect packet loss with low-rate sequence-numbered UDP streams between a pod and the wire.

The rate, a few Mbit/s, is below anything a pod is shaped to, so only a datapath change can drop a packet. Each stream
starts once its receiver is listening.
"""

from __future__ import annotations

import os
import select
import socket
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from netqos.model.levels import Direction
from netqos.rig.namespaces import NamespaceHandle
from netqos.rig.processes import Call
from testbed.checks.buffers import enlarge_receive_buffer

PAYLOAD_BYTES = 1000
GAP_S = 0.001
_PORT = 7200
_TAIL_S = 1.0
_START_TIMEOUT_S = 20.0

SequenceRanges = tuple[tuple[int, int], ...]
"""Ranges of consecutive sequence numbers, each as (first, last)."""


@dataclass(slots=True, kw_only=True)
class LossReport:
    """Packets sent and lost per direction, filled in when the streams end.

    `missing` lists the lost packets, and `refused` those that the sender's kernel rejected. `lost_at_s` has the lost
    packets' send times, by `time.monotonic`.
    """

    sent: dict[Direction, int] = field(default_factory=dict)
    lost: dict[Direction, int] = field(default_factory=dict)
    missing: dict[Direction, SequenceRanges] = field(default_factory=dict)
    refused: dict[Direction, SequenceRanges] = field(default_factory=dict)
    lost_at_s: dict[Direction, list[float]] = field(default_factory=dict, repr=False)


@contextmanager
def numbered_packets(pod: NamespaceHandle, wire: NamespaceHandle) -> Iterator[LossReport]:
    """Send packets in both directions during the block and for one second after it."""
    lost = LossReport()
    ends = {Direction.TX: (pod, wire), Direction.RX: (wire, pod)}
    stop_reader, stop = os.pipe()
    receivers: dict[Direction, Call[SequenceRanges]] = {}
    senders: dict[Direction, Call[tuple[list[float], SequenceRanges]]] = {}
    for direction, (source, sink) in ends.items():
        receivers[direction] = _start_receiver(sink, stop_reader)
        senders[direction] = source.fork(_send, sink.address, stop_reader)
    try:
        yield lost
    finally:
        time.sleep(_TAIL_S)
        os.write(stop, b"!")
        for direction in Direction:  # also after an exception, because a sender exits only once it is read
            sent_at_s, refused = senders[direction].result(timeout_s=20)
            sent = len(sent_at_s)
            missing = missing_of(receivers[direction].result(timeout_s=20), sent)
            lost.sent[direction] = sent
            lost.missing[direction] = missing
            lost.refused[direction] = refused
            lost.lost_at_s[direction] = [
                at_s for first, last in missing for at_s in sent_at_s[first : last + 1]
            ]
            lost.lost[direction] = len(lost.lost_at_s[direction])
        os.close(stop)
        os.close(stop_reader)


def _start_receiver(sink: NamespaceHandle, stop: int) -> Call[SequenceRanges]:
    """Start a receiver and wait until it is listening."""
    ready, ready_writer = os.pipe()
    receiver = sink.fork(_receive, sink.address, stop, ready_writer)
    os.close(ready_writer)
    select.select([ready], [], [], _START_TIMEOUT_S)
    os.close(ready)
    return receiver


def _send(address: str, stop: int) -> tuple[list[float], SequenceRanges]:
    """Send until `stop` is readable. Return each packet's send time, and the packets that the kernel rejected."""
    sent_at_s = list[float]()
    due_s = time.monotonic()
    refused: list[int] = []
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        while not select.select([stop], [], [], 0)[0]:
            number = len(sent_at_s)
            try:
                sender.sendto(number.to_bytes(4, "big") + bytes(PAYLOAD_BYTES - 4), (address, _PORT))
            except OSError:
                refused.append(number)
            sent_at_s.append(time.monotonic())
            due_s = max(due_s + GAP_S, time.monotonic() - GAP_S)
            time.sleep(max(0.0, due_s - time.monotonic()))
    return sent_at_s, runs_of(refused)


def _receive(address: str, stop: int, ready_writer: int) -> SequenceRanges:
    """Collect sequence numbers until `stop` is readable and nothing has arrived for 0.5 s."""
    seen: set[int] = set()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as receiver:
        enlarge_receive_buffer(receiver, 1 << 24)
        receiver.bind((address, _PORT))
        os.close(ready_writer)
        while True:
            if select.select([receiver], [], [], 0.5)[0]:
                seen.add(int.from_bytes(receiver.recv(2048)[:4], "big"))
            elif select.select([stop], [], [], 0)[0]:
                return runs_of(sorted(seen))


def runs_of(numbers: Iterable[int]) -> SequenceRanges:
    """Group ascending numbers into consecutive ranges."""
    ranges: list[tuple[int, int]] = []
    for number in numbers:
        if ranges and ranges[-1][1] == number - 1:
            ranges[-1] = (ranges[-1][0], number)
        else:
            ranges.append((number, number))
    return tuple(ranges)


def missing_of(taken: SequenceRanges, sent: int) -> SequenceRanges:
    """Return the ranges within 0 to `sent` - 1 that `taken` does not cover."""
    edges = [-1, *(edge for run in taken for edge in run), sent]
    pairs = zip(edges[::2], edges[1::2], strict=True)
    return tuple((before + 1, after - 1) for before, after in pairs if after - before > 1)
