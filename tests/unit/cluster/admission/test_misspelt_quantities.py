"""A bandwidth that the CRD's schema would refuse is shown with its value, and never with a harmful suggestion."""

from __future__ import annotations

import pytest

from netqos.cluster.admission.own_kinds import refuse_misspelt_quantities


def refusals(field, value):
    return refuse_misspelt_quantities({"spec": {field: {"egress": value}}}).refusals


@pytest.mark.parametrize("field", ["hard", "defaults"])
@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (100, "did you mean 100M?"),
        ("50", "did you mean 50M?"),
        ("100m", "did you mean 100M?"),
        ("1g", "did you mean 1G?"),
        (0.5, "0.5 is not a quantity"),
        ("2P", '"2P" is over the largest'),
    ],
)
def test_the_refusal_names_the_field_and_the_value(field, value, expected):
    (message,) = refusals(field, value)
    assert message.startswith(f"spec.{field}.egress: ")
    assert expected in message


def test_a_quota_of_zero_is_not_suggested_for_no_limit():
    (message,) = refusals("hard", "unlimited")
    assert "did you mean" not in message
    assert "omit the key for no limit" in message


@pytest.mark.parametrize("zero", [0, "0M"])
def test_only_a_quota_may_be_zero(zero):
    assert not refusals("hard", zero)
    assert "omit the key for no limit" in refusals("defaults", zero)[0]


@pytest.mark.parametrize("value", [1000, "1k", "1.5G", "1Gi", "1P", None])
def test_what_the_schema_accepts_passes(value):
    assert not refusals("hard", value)
    assert not refusals("defaults", value)
