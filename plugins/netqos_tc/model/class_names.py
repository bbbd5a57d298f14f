"""Identify a workload's HTB classes, whatever minors they have."""

from __future__ import annotations

from typing import NamedTuple

from netqos.model.levels import Direction


class ClassName(NamedTuple):
    """A workload's leaf, or with `direction` and `item` the class of its rule at that index.

    With `is_group`, it is the parent class that holds the leaf and the rule classes.
    """

    owner: str
    direction: Direction | None = None
    item: int | None = None
    is_group: bool = False

    def __str__(self) -> str:
        """Return the text whose hash chooses a new minor."""
        if self.direction is not None:
            return f"{self.owner} {self.direction.value} {self.item}"
        return f"{self.owner} group" if self.is_group else self.owner
