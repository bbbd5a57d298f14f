"""Run the shaper of `virtual_time.bpf.c` against simple senders, so that a result does not depend on the machine."""

import heapq
import itertools
import random
from dataclasses import dataclass, field

from netqos.model.levels import Direction
from netqos.rig.devices import BURST_BYTES
from testbed.bpf.programs import MS, PASS, SECOND, frame, run

GSO = 65_102
FRAME = 1514
_ACK_BYTES = 66
_ACK_MARK = 1 << 16
_START_NS = 1000 * SECOND
ROUND_TRIP_NS = 200_000
_RETRY_NS = 20 * MS


@dataclass
class Flow:
    """`sent` has the arrival time, departure time, time after the line and size of each packet that passed."""

    slot: int
    data: bytes
    sent: list = field(default_factory=list)
    drops: int = 0

    @property
    def last_departure_s(self):
        return (max(left for _, left, _, _ in self.sent) - _START_NS) / SECOND

    def bps(self, start_s, end_s):
        start_ns = _START_NS + start_s * SECOND
        end_ns = _START_NS + end_s * SECOND
        return (
            sum(size for _, left, _, size in self.sent if start_ns <= left < end_ns) * 8 / (end_s - start_s)
        )

    def delay_ms(self, percent, start_s=0):
        """Return a percentile of the time from a packet's arrival until it has passed the line."""
        start_ns = _START_NS + start_s * SECOND
        delays = sorted(through - arrived for arrived, _, through, _ in self.sent if arrived >= start_ns)
        return delays[(len(delays) - 1) * percent // 100] / MS


class Simulation:
    """A shaper, and behind it a line like that of `testbed.namespaces.hop_line`."""

    def __init__(self, datapath, line_bps, direction=Direction.TX):
        self._datapath = datapath
        self._program = direction.pod_word
        self._ns_per_byte = 8 * SECOND / line_bps
        self._line_burst_ns = BURST_BYTES * self._ns_per_byte + MS
        self._line_ns = 0
        self.now_ns = _START_NS
        self._events = []
        self._order = itertools.count()
        self._random = random.Random(0)

    def run(self, until_s):
        while self._events and self._events[0][0] < _START_NS + until_s * SECOND:
            self.now_ns, _, action = heapq.heappop(self._events)
            action()

    def window(self, slot, packets, size=GSO, *, grows=False, start_s=0, end_s=1000):
        """Keep packets in flight. A window that grows adds a frame each round trip, and loses 30% after a drop."""
        flow = self._flow(slot)
        in_flight = 0
        shrunk_ns = 0

        def fill():
            nonlocal in_flight, packets, shrunk_ns
            while in_flight < int(packets) and self.now_ns < _START_NS + end_s * SECOND:
                in_flight += 1
                if not self._send(flow, size, acknowledge):
                    self._at(self.now_ns + _RETRY_NS, lambda: acknowledge(growth=0))
                    if grows and self.now_ns > shrunk_ns + 50 * MS:
                        packets = max(2, 0.7 * packets)
                        shrunk_ns = self.now_ns

        def acknowledge(growth=grows):
            nonlocal in_flight, packets
            in_flight -= 1
            packets += growth * FRAME / size / packets
            fill()

        self._at(_START_NS + start_s * SECOND, fill)
        return flow

    def messages(self, slot, sizes, every_s, *, start_s=0, flow_hash=None):
        """Send packets of some sizes at once, again and again."""
        flow = self._flow(slot, flow_hash)

        def send():
            for size in sizes:
                self._send(flow, size, lambda: None)
            self._at(self.now_ns + every_s * SECOND, send)

        self._at(_START_NS + start_s * SECOND, send)
        return flow

    def acks(self, slot, every_s, *, start_s=0):
        """Send bare ACKs at a fixed rate."""
        return self.messages(slot | _ACK_MARK, [_ACK_BYTES], every_s, start_s=start_s)

    def responses(self, slot, sizes, pause_s, *, start_s=0, end_s=1000):
        """Send packets of some sizes at once, and again a pause after the last of them has arrived."""
        flow = self._flow(slot)

        def send_later():
            if self.now_ns < _START_NS + end_s * SECOND:
                self._at(self.now_ns + pause_s * SECOND, send)

        def send():
            for size in sizes[:-1]:
                self._send(flow, size, lambda: None)
            if not self._send(flow, sizes[-1], send_later):
                self._at(self.now_ns + _RETRY_NS, send_later)

        self._at(_START_NS + start_s * SECOND, send)
        return flow

    def _flow(self, slot, flow_hash=None):
        ports = divmod(self._random.getrandbits(32) if flow_hash is None else flow_hash, 1 << 16)
        return Flow(slot, frame(ports=ports, payload=0))

    def _at(self, time_ns, action):
        heapq.heappush(self._events, (int(time_ns), next(self._order), action))

    def _send(self, flow, size, on_ack):
        arrived_ns = self.now_ns
        result = run(
            self._datapath, self._program, flow.data, wire_bytes=size, tstamp=arrived_ns, mark=flow.slot
        )
        if result.verdict != PASS:
            flow.drops += 1
            return False

        def leave():
            self._line_ns = max(self._line_ns, self.now_ns - self._line_burst_ns) + size * self._ns_per_byte
            through_ns = max(self._line_ns, self.now_ns)
            flow.sent.append((arrived_ns, self.now_ns, through_ns, size))
            self._at(through_ns + ROUND_TRIP_NS, on_ack)

        self._at(max(result.tstamp, arrived_ns), leave)
        return True
