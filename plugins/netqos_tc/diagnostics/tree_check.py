"""Compare a tree's total class with what its device sent or, for the IFB, with what the uplinks received."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import replace

from netqos.engine import counter_check
from netqos.engine.counter_check import CounterCheck, Gap, Reading
from netqos.linux.netlink import NetlinkSocket, RequestFailed
from netqos.linux.network import links
from netqos.model import counter_rate
from netqos.model.counter_rate import Comparison, Count, CounterRate, State
from netqos_tc.htb.params import ETHERNET_BYTES
from netqos_tc.kernel.tc import htb
from netqos_tc.model import handles


class TreeCheck:
    """Reads the counters of one tree and of its devices for `netqos.engine.counter_check`."""

    def __init__(self, route: NetlinkSocket, ifindex: int, monotonic: Callable[[], float]) -> None:
        """The caller closes the socket."""
        self._route = route
        self._ifindex = ifindex
        self._is_ifb = ifindex == handles.IFB_INDEX
        self._monotonic = monotonic
        self._account = CounterCheck()
        self._rates_by_device: dict[int, CounterRate] = {}
        self._last_reading: Reading | None = None

    @property
    def mismatch(self) -> Gap | None:
        """The window to report, if the counters disagree."""
        return self._account.told

    def reset(self) -> None:
        """Restart the comparison, but keep what is known about the devices' counters."""
        self._account = CounterCheck()

    async def poll(self, devices: Iterable[int], now_s: float) -> None:
        """Compare the tree with the sum of `devices`. Pass a bond's members in place of the bond."""
        known = self._rates_by_device
        self._rates_by_device = {device: known.get(device) or CounterRate() for device in devices}
        try:
            self._account = await self._step(self._account, now_s)
        except RequestFailed:  # a device or the tree is gone
            self.reset()

    async def _step(self, account: CounterCheck, now_s: float) -> CounterCheck:
        rates = self._rates_by_device.values()
        is_whole = not self._is_ifb
        reading = await self._read(now_s)
        if counter_check.is_mismatched(account, reading, is_whole=is_whole):
            await self._probe()
        is_slow = any(rate.state is State.SLOW for rate in rates)
        if is_slow and not account.is_slow:
            return replace(account, began=account.began or reading, suspects=0, is_slow=True)
        return counter_check.step(replace(account, is_slow=is_slow), reading, is_whole=is_whole)

    async def _probe(self) -> None:
        """Take quick readings, because the polls are too far apart to tell a slow counter from a live one."""
        for _ in range(counter_rate.PROOF_READINGS):
            await asyncio.sleep(counter_rate.POLL_S)
            await self._read(self._monotonic())
            unproved = (rate for rate in self._rates_by_device.values() if rate.state is not State.LIVE)
            if not any(rate.increase.bytes for rate in unproved):
                break

    async def _read(self, now_s: float) -> Reading:
        """Read the total class and the devices, and add the devices' counts to their `CounterRate`."""
        total = htb.read_counters(await self._route.get(htb.get_class(self._ifindex, handles.TOTAL)))
        stats = [await self._route.get(links.get_traffic(device)) for device in self._rates_by_device]
        both_directions = (links.decode_traffic(reply.body) for reply in stats)
        counts = [Count(*(received if self._is_ifb else sent)) for received, sent in both_directions]
        reading = Reading(
            at_s=now_s,
            class_bytes=total.sent_bytes,
            class_packets=total.sent_packets,
            device_bytes=sum(count.bytes for count in counts),
            device_packets=sum(count.packets for count in counts),
            omitted_header_bytes=ETHERNET_BYTES if self._is_ifb else 0,
        )
        interval = counter_check.gap(self._last_reading or reading, reading)
        self._last_reading = reading
        for rate, count in zip(self._rates_by_device.values(), counts, strict=True):
            rate.add(now_s, count, Comparison(interval.class_bytes, interval.device_bytes))
        return reading
