"""The classes that the control loop adjusts: the total and the three levels.

The loop adjusts L0's ceiling in every tree. On the IFB it also adjusts the total and L0's rate: traffic to the host
uses the link but bypasses the IFB, so it is subtracted from the total and charged to L0
(`netqos.engine.control.host_traffic`). The total's rate is then below its ceiling by the headroom
(`netqos.engine.control.headroom`). On uplinks that share one capacity it adjusts all four classes
(`netqos.engine.control.shared_total`).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from netqos.model.levels import PerLevel
from netqos_tc.htb import params
from netqos_tc.model import handles
from netqos_tc.model.specs import ClassSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class AdjustableClasses:
    """The total and level classes of one tree; as planned, they have the whole link.

    `has_room` means that the loop adjusts the total for host traffic. `parts` is the number of uplinks that share
    the capacity.
    """

    total: ClassSpec
    levels: PerLevel[ClassSpec]
    mtu: int
    has_room: bool = False
    parts: int = 1

    @property
    def classes(self) -> dict[int, ClassSpec]:
        """The four classes by minor."""
        return {handles.TOTAL: self.total, **dict(zip(handles.LEVELS.values(), self.levels, strict=True))}

    @property
    def l1_l2_rate(self) -> int:
        """The sum of the rates of L1 and L2, in bytes per second."""
        return self.levels.l1.rate + self.levels.l2.rate

    def with_room(self, room: int) -> AdjustableClasses:
        """Lower the total to `room` bytes per second, but not below the guarantees of L1 and L2."""
        if room >= self.total.ceil:
            return self
        room = max(room, self.l1_l2_rate)
        l0 = self.levels.l0
        rate = params.l0_rate(l0.rate, room, self.l1_l2_rate)
        return replace(
            self,
            total=_reshaped(self.total, room, room, mtu=self.mtu),
            levels=replace(self.levels, l0=_reshaped(l0, rate, l0.ceil, mtu=self.mtu)),
        )

    @property
    def headroom(self) -> int:
        """The bytes per second of the total that no level can borrow."""
        return self.total.ceil - self.total.rate

    def with_headroom(self, headroom: int) -> AdjustableClasses:
        """Lend `headroom` bytes per second less. A class lends only up to its rate, so the ceiling keeps the room."""
        if headroom == self.headroom:
            return self
        rate = self.total.ceil - min(headroom, self.total.ceil // 2)  # the loop never takes more
        return replace(self, total=_reshaped(self.total, rate, self.total.ceil, mtu=self.mtu))

    def with_share(self, total: int, rates: PerLevel[int], ceils: PerLevel[int]) -> AdjustableClasses:
        """Apply one uplink's share of a shared capacity, in bytes per second, capped at the planned values."""
        min_rate = params.least_rate()

        def capped(spec: ClassSpec, rate: int, ceil: int) -> ClassSpec:
            capped_rate = min(max(rate, min_rate), spec.rate)
            return _reshaped(spec, capped_rate, min(max(ceil, capped_rate), spec.ceil), mtu=self.mtu)

        l0, l1, l2 = map(capped, self.levels, rates, ceils)
        return replace(self, total=capped(self.total, total, total), levels=PerLevel(l0, l1, l2))

    def with_ceiling(self, ceiling: int) -> AdjustableClasses:
        """Set L0's ceiling in bytes per second, but not below its rate."""
        l0 = self.levels.l0
        adjusted = _reshaped(l0, l0.rate, max(ceiling, l0.rate), mtu=self.mtu)
        return replace(self, levels=replace(self.levels, l0=adjusted))

    def adopt_loop_state(self, observed: Mapping[int, ClassSpec]) -> AdjustableClasses:
        """Adopt the observed values (classes by minor) that the control loop could have written.

        They may stem from an earlier policy, and the loop is paused while a new one is applied. So no level is left
        with a rate below both its observed and its planned one.
        """
        if self.parts > 1:
            return self._adopt_share(observed)
        adopted = self
        total = observed.get(handles.TOTAL)
        l0 = observed.get(handles.L0)
        if self.has_room and total is not None and self.l1_l2_rate <= total.ceil <= self.total.ceil:
            adopted = self.with_room(total.ceil)
            # A capacity that has just been raised looks like room. L0 must not pay for the new rates of L1 and L2.
            if l0 is not None and l0.rate > adopted.levels.l0.rate:
                adopted = self.with_room(max(total.ceil, l0.rate + self.l1_l2_rate))
            if total.ceil // 2 <= total.rate < total.ceil == adopted.total.ceil:
                adopted = adopted.with_headroom(total.ceil - total.rate)
        if l0 is not None and adopted.levels.l0.rate <= l0.ceil <= adopted.levels.l0.ceil:
            adopted = adopted.with_ceiling(l0.ceil)
        return adopted

    def is_loop_state(self, observed: Mapping[int, ClassSpec]) -> bool:
        """Check whether the control loop could have written the observed classes."""
        return observed.items() <= self.adopt_loop_state(observed).classes.items()

    def _adopt_share(self, observed: Mapping[int, ClassSpec]) -> AdjustableClasses:
        """Adopt the observed share, up to the planned values. Missing or foreign classes give an equal share."""
        # A class with other bursts than netqos gives to its rates was written by another process.
        if observed.keys() >= self.classes.keys() and all(
            observed[minor] == _reshaped(spec, observed[minor].rate, observed[minor].ceil, mtu=self.mtu)
            for minor, spec in self.classes.items()
        ):
            l0, l1, l2 = (observed[minor] for minor in handles.LEVELS.values())
            rates = PerLevel(l0.rate, l1.rate, l2.rate)
            ceils = PerLevel(l0.ceil, l1.ceil, l2.ceil)
            return self.with_share(observed[handles.TOTAL].ceil, rates, ceils)
        return self.with_share(
            self.total.ceil // self.parts,
            self.levels.map(lambda spec: spec.rate // self.parts),
            self.levels.map(lambda spec: spec.ceil // self.parts),
        )


def _reshaped(spec: ClassSpec, rate: int, ceil: int, *, mtu: int) -> ClassSpec:
    shape = params.inner_at(rate, ceil, mtu=mtu)
    return replace(spec, rate=shape.rate, ceil=shape.ceil, buffer=shape.buffer, cbuffer=shape.cbuffer)
