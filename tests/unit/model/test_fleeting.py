"""The cheaper way to make a value makes the same value."""

from __future__ import annotations

import pytest

from netqos.engine.control.rounds import Steering
from netqos.engine.control.state import UnitState
from netqos.model.fleeting import maker


def test_a_maker_makes_what_its_class_does_with_the_same_defaults() -> None:
    assert maker(UnitState)(contention=True, room_bps=7) == UnitState(contention=True, room_bps=7)


def test_a_maker_asks_for_what_has_no_default() -> None:
    with pytest.raises(TypeError, match="states"):
        maker(Steering)()  # type: ignore[call-arg]
