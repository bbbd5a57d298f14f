"""Units compare and hash by value."""

from __future__ import annotations

import copy
import pickle
from dataclasses import replace

from netqos.model.ids import IfName
from netqos.model.levels import Direction
from netqos.model.traffic import Unit

TX = Unit(Direction.TX, IfName("up0"))


def test_equal_units_stay_equal_when_copied() -> None:
    made = [
        Unit(direction=Direction.TX, device=IfName("up0")),
        replace(Unit(Direction.RX, IfName("up0")), direction=Direction.TX),
        copy.deepcopy(TX),
        pickle.loads(pickle.dumps(TX)),
    ]
    assert all(unit == TX for unit in made)
    assert Unit(Direction.RX, IfName("up0")) != TX
