"""The control loop's access to the HTB trees: it reads their counters and writes their ceilings."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import Final

from pyroute2.netlink import NETLINK_NETFILTER

from netqos.linux import netlink
from netqos.model.levels import PerLevel
from netqos.model.quantities import bits_per_s, bytes_per_s
from netqos.model.traffic import Unit, UnitSample
from netqos_tc.htb.adjustable import AdjustableClasses
from netqos_tc.kernel.query import Query
from netqos_tc.kernel.tc import htb
from netqos_tc.model import handles
from netqos_tc.sampler import IngressSources, TreeSampler, existing_trees


class TcFastPath:
    """Implements `netqos.backend.Withholding`. `port` identifies its writes in the kernel's events."""

    def __init__(
        self,
        planned: Mapping[int, AdjustableClasses],
        uplinks: tuple[int, ...],
        monotonic: Callable[[], float],
        *,
        has_edge: bool = False,
        ingress: IngressSources,
    ) -> None:
        """Open a socket in the calling thread's namespace, and read the planned trees that exist.

        With `has_edge`, the counters of the edge table are read too.
        """
        self._socket = netlink.open_socket()
        self._netfilter = netlink.open_socket(NETLINK_NETFILTER) if has_edge else None
        self.port: Final[int] = self._socket.getsockname()[0]
        self._trees = {tree.unit: tree for tree in existing_trees(self._socket, planned, uplinks)}
        self._written = {unit: tree.initially for unit, tree in self._trees.items()}
        self._samplers = {
            unit: TreeSampler(self._socket, tree, monotonic, self._netfilter, ingress=ingress)
            for unit, tree in self._trees.items()
        }

    @property
    def units(self) -> tuple[Unit, ...]:
        """One shaping point per tree."""
        return tuple(self._trees)

    @property
    def lends(self) -> bool:
        """HTB is work-conserving: classes borrow unused bandwidth immediately."""
        return True

    def pace_s(self, unit: Unit) -> float:
        """Return 0: a new ceiling applies from the next packet on."""
        del unit
        return 0.0

    def sample(self, units: Collection[Unit] | None = None) -> tuple[UnitSample, ...]:
        """Read the trees' counters. Raises `Retryable` if a tree is gone or another process changed its classes."""
        chosen = self._trees if units is None else units
        return tuple(self._samplers[unit].sample(self._written[unit]) for unit in chosen)

    def current_ceilings(self, unit: Unit) -> PerLevel[int] | None:
        """Read the ceilings from the kernel, or return None for an unknown shaping point."""
        return self._samplers[unit].ceilings().map(bits_per_s) if unit in self._samplers else None

    def current_room(self, unit: Unit) -> int | None:
        """Return the last written ceiling of the total class, or None if the loop does not adjust it."""
        tree = self._trees.get(unit)
        if tree is None or not (tree.planned.has_room or tree.planned.parts > 1):
            return None
        return bits_per_s(self._written[unit].total.ceil)

    def adjust(
        self,
        unit: Unit,
        ceilings_bps: PerLevel[int],
        *,
        room_bps: int | None = None,
        guarantees_bps: PerLevel[int] | None = None,
    ) -> int:
        """Write each class that changes, with bursts to match its rates, and return the number of writes."""
        tree = self._trees[unit]
        ceilings = ceilings_bps.map(bytes_per_s)
        desired = tree.planned
        if room_bps is not None and guarantees_bps is not None and desired.parts > 1:
            desired = desired.with_share(bytes_per_s(room_bps), guarantees_bps.map(bytes_per_s), ceilings)
        elif room_bps is not None and desired.has_room:
            desired = desired.with_room(bytes_per_s(room_bps))
        return self._write(
            unit, desired.with_ceiling(ceilings.l0).with_headroom(self._written[unit].headroom)
        )

    def withhold(self, unit: Unit, headroom_bps: int) -> int:
        """Lower the rate of the total class by the headroom, and return the number of writes."""
        desired = self._written[unit].with_headroom(bytes_per_s(headroom_bps))
        return 0 if desired is self._written[unit] else self._write(unit, desired)

    def _write(self, unit: Unit, desired: AdjustableClasses) -> int:
        tree = self._trees[unit]
        written = self._written[unit].classes
        changed = {minor: spec for minor, spec in desired.classes.items() if spec != written[minor]}
        # Shrink levels, then write the total, then grow levels, so that the guarantees never exceed the total.
        order = sorted(
            changed,
            key=lambda minor: 0 if minor == handles.TOTAL else changed[minor].rate - written[minor].rate,
        )
        requests = [
            replace(htb.make_class(tree.ifindex, minor, changed[minor], create=False), flags=netlink.ACK)
            for minor in order
        ]
        if requests:
            Query(self._socket, requests).run()
            self._written[unit] = desired
        return len(requests)

    def close(self) -> None:
        """Close the sockets. The ceilings stay as they are."""
        self._socket.close()
        if self._netfilter is not None:
            self._netfilter.close()
