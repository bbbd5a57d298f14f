"""The control loop's policies for a backend that lends, and for one that polices."""

from __future__ import annotations

from netqos.engine.control.state import LoopPolicy
from netqos.model.desired import Band
from netqos.model.ids import IfName
from netqos.model.levels import Direction, PerLevel
from netqos.model.traffic import Unit

M = 1_000_000
UNIT = Unit(Direction.TX, IfName("up0"))
BANDS = PerLevel(
    Band(guarantee_bps=500 * M, ceiling_bps=1000 * M),
    Band(guarantee_bps=300 * M, ceiling_bps=800 * M),
    Band(guarantee_bps=200 * M, ceiling_bps=1000 * M),
)
LENDING = LoopPolicy(total_bps=1000 * M, bands=BANDS, lends=True, headroom=0.0)
POLICING = LoopPolicy(total_bps=1000 * M, bands=BANDS, lends=False, headroom=0.1)
Rates = tuple[float, float, float]
