"""Saturating TCP flows to and from real pods, and their measured rates."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterable, Mapping
from types import TracebackType
from typing import Self

from netqos.model.levels import Direction
from netqos.rig.analysis import Series
from netqos.rig.meter import Meter, Source
from netqos.rig.traffic import TcpFlow, Traffic
from testbed.node.pods import Pods
from testbed.rates import GSO_BYTES, Bounds, assert_rates, shares

TX = Direction.TX
RX = Direction.RX
SETTLE_S = 1.0

Key = tuple[str, Direction]


class Load:
    """A context manager for flows, keyed by pod and direction."""

    def __init__(self, pods: Pods, *, streams: int = 1) -> None:
        """Prepare to generate traffic for `pods`, with `streams` connections in each flow."""
        self._pods = pods
        self._streams = streams
        self._traffic = Traffic(pods)
        self._flows: dict[Key, TcpFlow] = {}
        self._server_ports: dict[Key, int] = {}
        self._listeners: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Self:
        """Return self."""
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Stop all flows and iperf3 servers."""
        self._traffic.stop()
        for listener in self._listeners:
            listener.kill()
            listener.wait()

    def start(self, names: Iterable[str], directions: Iterable[Direction] = (TX, RX)) -> None:
        """Start a saturating flow for each pod and direction."""
        flows = {
            (name, direction): self._traffic.tcp(name, towards_pod=direction is RX, streams=self._streams)
            for name in names
            for direction in directions
        }
        for flow in flows.values():
            flow.start()
        self._flows |= flows

    def receive_command(self, name: str, port: int) -> list[str]:
        """Start a metered iperf3 server on the wire; return the command with which a pod sends to it."""
        listener = self._pods.wire.popen(["iperf3", "--server", "--port", str(port)])
        self._listeners.append(listener)
        self._server_ports[name, TX] = port
        # The default may be BBR, which keeps no queue and leaves a part of its share to others. Any pod may use reno.
        client = ["iperf3", "--client", self._pods.wire.address, "--port", str(port)]
        return [*client, "--congestion", "reno", "--time", "3600"]

    def stop(self, *names: str) -> None:
        """Stop all flows of these pods."""
        for name, direction in list(self._flows):
            if name in names:
                self._flows.pop((name, direction)).stop()

    def series(self, seconds: float, *, settle_s: float = SETTLE_S) -> Series:
        """Wait `settle_s`, then record each flow for `seconds`."""
        time.sleep(settle_s)
        with self.metered() as meter:
            time.sleep(seconds)
            for flow in self._flows.values():
                flow.check()
            return meter.stop()

    def metered(self) -> Meter:
        """Return a meter that counts every flow's Ethernet bytes under the name `pod direction`."""
        sources = {flow_name(key): self._source(key) for key in self._flows}
        sources |= {flow_name(key): Source(port=port) for key, port in self._server_ports.items()}
        return Meter(self._pods.wire, sources)

    def rates(self, seconds: float = 2.0, *, settle_s: float = SETTLE_S) -> Mapping[Key, float]:
        """Return each flow's mean rate in bits per second."""
        series = self.series(seconds, settle_s=settle_s)
        began_s = series.at_s[0]
        ended_s = series.at_s[-1]
        keys = (*self._flows, *self._server_ports)
        return {key: series.rate_bps(flow_name(key), began_s, ended_s) for key in keys}

    def expect(self, expected: Mapping[Key, float], *, within_s: float = 10, window_s: float = 1) -> None:
        """Assert that the flows reach these rates in bits per second `within_s` after a change, and keep them."""
        bounds = {}
        for direction in Direction:
            if rates_bps := {flow_name(key): bps for key, bps in expected.items() if key[1] is direction}:
                bounds |= shares(rates_bps, burst_bytes=GSO_BYTES)
        self.expect_bounds(bounds, within_s=within_s, window_s=window_s)

    def expect_bounds(
        self,
        bounds: Mapping[object, Bounds],
        *,
        within_s: float = 10,
        settle_s: float = 0.5,
        window_s: float = 1,
    ) -> None:
        """Assert the rates of the flows, named by `flow_name`."""
        with self.metered() as meter:
            assert_rates(meter, bounds, within_s=within_s, settle_s=settle_s, windows=2, window_s=window_s)
        for flow in self._flows.values():
            flow.check()

    def _source(self, key: Key) -> Source:
        name, direction = key
        if direction is TX:
            return Source(port=self._flows[key].port)
        return Source(address=self._pods.wire.address, at=self._pods.place(name))


def flow_name(key: Key) -> str:
    """Return a flow's name in a series."""
    return f"{key[0]} {key[1].value}"
