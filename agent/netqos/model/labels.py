"""A Node's labels, and requirements on them, evaluated as Kubernetes does."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass

Labels = tuple[tuple[str, str], ...]
"""Keys and values, sorted by key."""


def holds(operator: str, value: str | None, values: Collection[str]) -> bool:
    """Evaluate one requirement on a label's value, which is None if the label is absent."""
    if operator in {"Gt", "Lt"}:
        try:
            difference = int(value or "") - int(next(iter(values), ""))
        except ValueError:
            return False
        return difference > 0 if operator == "Gt" else difference < 0
    if operator in {"In", "NotIn"}:
        return (value in values) == (operator == "In")
    return operator == ("DoesNotExist" if value is None else "Exists")


@dataclass(frozen=True, slots=True, kw_only=True)
class LabelRequirement:
    """One condition of a label selector."""

    key: str
    operator: str
    values: frozenset[str]

    def is_met(self, labels: Mapping[str, str]) -> bool:
        """Evaluate the condition on an object's labels."""
        return holds(self.operator, labels.get(self.key), self.values)
