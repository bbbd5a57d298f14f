"""Detect a mismatch between a device's byte counter and the counters of its HTB classes.

A mismatch reveals traffic that the classes do not see: a program that bypasses the qdisc, a driver that drops
packets, or an external device that is not an uplink. The comparison allows for these differences in accounting:

- HTB counts a GSO packet as its segments, each with headers; a virtual device counts it once. The classes may
  therefore be ahead by one set of headers for each extra packet that they counted.
- A NIC may count the frame checksum, a VLAN tag that it inserts, and padding to 60 bytes.
- A VLAN and some drivers count a received packet without its Ethernet header.
- A slow counter (`netqos.model.counter_rate`) lags by up to its period, so it gets longer windows and that tolerance.

A window closes once it is long enough and has carried enough bytes. Two consecutive mismatches of the same sign raise
the finding, and three consecutive matches clear it, so noise cannot make it flap.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final

from netqos.model.counter_rate import MAX_PERIOD_S

WINDOW_S: Final = 2.0
"""The counters are read milliseconds apart, which causes an error far below 1% of this window."""

SLOW_WINDOW_S: Final = 10 * MAX_PERIOD_S

MIN_WINDOW_BYTES: Final = 2_000_000
RAISE_SHARE: Final = 0.02
CLEAR_SHARE: Final = 0.01
RAISE_AFTER: Final = 2
CLEAR_AFTER: Final = 3
EXPIRY_S: Final = 300.0
"""How long a mismatch stays reported when there is too little traffic to clear it."""

MIN_HEADER_BYTES: Final = 14 + 20 + 8
"""Ethernet, IPv4 and UDP."""

MAX_HEADER_BYTES: Final = 14 + 4 + 40 + 60 + 70
"""Ethernet with a tag, IPv6, TCP with all its options, and the outer headers of VXLAN over IPv6."""

_TRAILER_BYTES: Final = 8
"""The frame checksum and a VLAN tag inserted by the hardware."""

_MIN_FRAME_BYTES: Final = 60


@dataclass(frozen=True, slots=True, kw_only=True)
class Reading:
    """Cumulative counters of the classes and of the device (or the sum of several devices).

    The device may omit `omitted_header_bytes` of each packet.
    """

    at_s: float
    class_bytes: int
    class_packets: int
    device_bytes: int
    device_packets: int
    omitted_header_bytes: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Gap:
    """The byte counts of one window. `unexplained_bytes` is positive if the device counted more than the classes."""

    span_s: float
    class_bytes: int
    device_bytes: int
    unexplained_bytes: int

    @property
    def share(self) -> float:
        """The unexplained bytes as a signed fraction of the window's traffic."""
        return self.unexplained_bytes / max(self.class_bytes, self.device_bytes, 1)


@dataclass(frozen=True, slots=True, kw_only=True)
class CounterCheck:
    """The comparison state of one device.

    `began` starts the current window. `suspects` counts consecutive mismatches of the sign `side`, and `agreed`
    consecutive matches. `told` is the reported mismatch, last confirmed at `told_s`. `is_slow` is set while the device
    seems to have a slow counter.
    """

    began: Reading | None = None
    suspects: int = 0
    side: int = 0
    agreed: int = 0
    told: Gap | None = None
    told_s: float = 0.0
    is_slow: bool = False


def gap(before: Reading, after: Reading, *, is_whole: bool = True) -> Gap:
    """Compare two readings. Pass `is_whole=False` if the device also carries traffic that bypasses the classes."""
    classes = after.class_bytes - before.class_bytes
    device = after.device_bytes - before.device_bytes
    packets = after.device_packets - before.device_packets
    merged = max(0, after.class_packets - before.class_packets - packets)
    lower_bound = classes - merged * MAX_HEADER_BYTES - packets * after.omitted_header_bytes
    padding = max(0, packets * (_MIN_FRAME_BYTES + _TRAILER_BYTES) - device) if packets else 0
    upper_bound = classes - merged * MIN_HEADER_BYTES + packets * _TRAILER_BYTES + padding
    excess = max(0, device - upper_bound) if is_whole else 0
    return Gap(
        span_s=after.at_s - before.at_s,
        class_bytes=classes,
        device_bytes=device,
        unexplained_bytes=excess or min(0, device - lower_bound),
    )


def step(
    account: CounterCheck, reading: Reading, *, is_whole: bool = True, enough_bytes: int = MIN_WINDOW_BYTES
) -> CounterCheck:
    """Update the state with a reading. A window is evaluated only after it has carried `enough_bytes`."""
    began = account.began
    if began is None or _was_reset(began, reading):
        return CounterCheck(began=reading)
    if account.told is not None and reading.at_s - account.told_s >= EXPIRY_S:
        account = replace(account, told=None)
    window = gap(began, reading, is_whole=is_whole)
    enough_s = SLOW_WINDOW_S if account.is_slow else WINDOW_S
    if window.span_s < enough_s or max(window.class_bytes, window.device_bytes) < enough_bytes:
        return account
    return _evaluate(replace(account, began=reading), window, reading.at_s)


def is_mismatched(account: CounterCheck, reading: Reading, *, is_whole: bool) -> bool:
    """Check whether the current window would be a mismatch if it closed with this reading."""
    window = gap(account.began or reading, reading, is_whole=is_whole)
    has_enough_bytes = max(window.class_bytes, window.device_bytes) >= MIN_WINDOW_BYTES
    return has_enough_bytes and abs(window.share) > RAISE_SHARE + _lag_share(account, window)


def _lag_share(account: CounterCheck, window: Gap) -> float:
    return MAX_PERIOD_S / max(window.span_s, WINDOW_S) if account.is_slow else 0


def _evaluate(account: CounterCheck, window: Gap, at_s: float) -> CounterCheck:
    lag_share = _lag_share(account, window)
    side = (window.share > RAISE_SHARE + lag_share) - (window.share < -RAISE_SHARE - lag_share)
    suspects = (account.suspects + 1 if side == account.side else 1) if side else 0
    agreed = account.agreed + 1 if abs(window.share) < CLEAR_SHARE + lag_share else 0
    account = replace(account, suspects=suspects, side=side, agreed=agreed)
    if suspects >= RAISE_AFTER:
        return replace(account, told=window, told_s=at_s)
    return replace(account, told=None) if agreed >= CLEAR_AFTER else account


def _was_reset(before: Reading, after: Reading) -> bool:
    """Check whether a counter decreased, which means that the tree or the device was recreated."""
    return (
        after.class_bytes < before.class_bytes
        or after.class_packets < before.class_packets
        or after.device_bytes < before.device_bytes
        or after.device_packets < before.device_packets
    )
