"""Detect a bandwidth that was written without a unit and was probably meant in Mbit/s."""

from __future__ import annotations

import re

from netqos.model.health import Finding, warning
from netqos.model.quantities import MIN_BPS, format_bandwidth

FASTEST_NIC_MBPS = 400_000
"""A larger number makes no sense as Mbit/s, so it is taken as meant."""

_DIGITS = re.compile(r"[0-9]{4,6}")


def plain_number_warning(value: object, *, subject: str, source: str) -> Finding | None:
    """Warn about `10000`, which is applied as 10 kbit/s. `source` names the key or annotation."""
    if isinstance(value, str) and _DIGITS.fullmatch(value):
        value = int(value)
    if not isinstance(value, int) or not MIN_BPS <= value <= FASTEST_NIC_MBPS:
        return None
    return warning(
        "bandwidth-without-unit",
        subject,
        f"{source}: {value} has no unit, so it means {format_bandwidth(value)} bits per second; "
        f"did you mean {value}M?",
        hint=f"write {value}M for megabits per second, or {value / 1000:g}k to keep this value",
    )
