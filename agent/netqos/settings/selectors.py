"""The schema of label selectors, for `node.pools`, `policy.batchPods` and the controller's custom resources."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Annotated, ClassVar, Self

from pydantic import Field, model_validator

from netqos.model.labels import LabelRequirement, LabelSelector, holds
from netqos.parsing.scalars import CLASS, matching
from netqos.settings.sections import Section, parsed_by

_NAME = "up to 63 letters, digits, -, _ and ., with a letter or digit at each end"
_KEY = re.compile(rf"(?:[a-z0-9](?:[-a-z0-9.]{{0,251}}[a-z0-9])?/)?{CLASS.pattern}")

_OPERATOR = re.compile("In|NotIn|Exists|DoesNotExist")

LABEL_VALUE_FORM = f"a label's value: {_NAME}"
VALUES_RULE = "In and NotIn need values; Exists and DoesNotExist take none"
BATCH_RULE = "a selector with matchLabels, or with an expression whose operator is In or Exists"


def label_value(value: object) -> str:
    """Parse a label's value, which may be empty."""
    return "" if value == "" else matching(CLASS, LABEL_VALUE_FORM)(value)


LabelKey = Annotated[str, parsed_by(matching(_KEY, f"a label's key: an optional DOMAIN/, then {_NAME}"))]
LabelValue = Annotated[str, parsed_by(label_value)]
Operator = Annotated[str, parsed_by(matching(_OPERATOR, "In, NotIn, Exists or DoesNotExist"))]


class Expression(Section):
    """One entry of `matchExpressions`."""

    key: LabelKey = Field(description="The label's key.")
    operator: Operator = Field(description="`In`, `NotIn`, `Exists` or `DoesNotExist`.")
    values: tuple[LabelValue, ...] = Field(default=(), description="The values for `In` and `NotIn`.")

    @model_validator(mode="after")
    def _check_values(self) -> Self:
        if bool(self.values) != (self.operator in {"In", "NotIn"}):
            raise ValueError(VALUES_RULE)
        return self


class Selector(Section):
    """A Kubernetes label selector. An empty one matches everything."""

    example: ClassVar[str] = "{matchLabels: {pool: batch}}"

    match_labels: dict[LabelKey, LabelValue] = Field(
        default={}, description="Labels that must all be present."
    )
    match_expressions: tuple[Expression, ...] = Field(
        default=(), description="Conditions that must all hold."
    )

    def matches(self, labels: Mapping[str, str]) -> bool:
        """Return whether the labels meet every requirement."""
        return self.match_labels.items() <= labels.items() and all(
            holds(expression.operator, labels.get(expression.key), expression.values)
            for expression in self.match_expressions
        )

    def requirements(self) -> LabelSelector:
        """Return the selector as plain values, for code that must not load pydantic."""
        conditions = [
            *((key, "In", (value,)) for key, value in self.match_labels.items()),
            *((entry.key, entry.operator, entry.values) for entry in self.match_expressions),
        ]
        return frozenset(
            LabelRequirement(key=key, operator=operator, values=frozenset(values))
            for key, operator, values in conditions
        )


class BatchSelector(Selector):
    """An entry of `policy.batchPods`. It must require a label, so that a slip cannot put every service in L2."""

    example: ClassVar[str] = "{matchLabels: {spark-role: executor}}"

    @model_validator(mode="after")
    def _check_required_label(self) -> Self:
        if not any(requirement.operator in {"In", "Exists"} for requirement in self.requirements()):
            raise ValueError(f"it selects even the pods without any label; allowed: {BATCH_RULE}")
        return self
