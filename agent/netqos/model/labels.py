"""Labels, and requirements on them, evaluated as Kubernetes does."""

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

    def __str__(self) -> str:
        """Format as in `kubectl get --selector`."""
        values = ",".join(sorted(self.values))
        if not self.values:
            return self.key if self.operator == "Exists" else f"!{self.key}"
        if self.operator == "In" and len(self.values) == 1:
            return f"{self.key}={values}"
        return f"{self.key} {self.operator.lower()} ({values})"


LabelSelector = frozenset[LabelRequirement]
"""Conditions that must all hold."""


def format_selector(selector: LabelSelector) -> str:
    """Format a selector as in `kubectl get --selector`, such as `job-name,team=etl`."""
    return ",".join(sorted(map(str, selector)))
