"""Which totals follow what the path carries (`auto`). Pure."""

from __future__ import annotations

from fnmatch import fnmatchcase

from netqos.model.traffic import Unit
from netqos.settings.values import ConfiguredUplink, Settings


def follows(unit: Unit, settings: Settings) -> bool:
    """Whether the unit's total is `auto`: the uplink's own word for it, else the node's, else that of all uplinks.

    A unit on a device that is no uplink stands for all of them, as an IFB does.
    """
    way, named = unit.direction, settings.uplinks or ()
    own = own_word(unit, settings)
    if own is not None and (own.follows[way] or own.bandwidth[way] is not None):
        return own.follows[way]
    return settings.follows[way] or (own is None and bool(named) and all(one.follows[way] for one in named))


def own_word(unit: Unit, settings: Settings) -> ConfiguredUplink | None:
    """What is configured of the uplink that the unit is on, or is for; None where that is several."""
    named = settings.uplinks or ()
    alone = named[0] if len(named) == 1 else None
    by_pattern = next((one for one in named if fnmatchcase(unit.device, one.name)), alone)
    return next((one for one in named if one.name == unit.device), by_pattern)
