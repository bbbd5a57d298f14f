"""Detect valid numbers that were probably meant otherwise: without their unit, or with a thousands separator."""

from __future__ import annotations

import re
from collections.abc import Callable

from netqos.errors import Rejected
from netqos.model.health import Finding, warning
from netqos.model.quantities import MIN_BPS, format_bandwidth, parse_bandwidth

FASTEST_NIC_MBPS = 400_000
"""A larger number makes no sense as Mbit/s, so it is taken as meant."""

_DIGITS = re.compile(r"[0-9]{4,6}")
# With a suffix, three decimals are normal (netqos itself writes 1.234M), unless the last is a needless 0.
# Nothing is measured in thousands of G.
_DOTTED = re.compile(r"([1-9][0-9]{0,2}\.[0-9]{3})((?<=0)[kM]|(?<=0)[KM]i|)")


def plain_number_warning(value: object, *, subject: str, source: str) -> Finding | None:
    """Warn about the bandwidth `10000`, which is 10 kbit/s, or `1.500M`. `source` names the key or annotation."""
    if isinstance(value, str) and _DIGITS.fullmatch(value):
        value = int(value)
    if not isinstance(value, int) or not MIN_BPS <= value <= FASTEST_NIC_MBPS:
        return separator_warning(value, subject=subject, source=source)
    return warning(
        "bandwidth-without-unit",
        subject,
        f"{source}: {value} has no unit, so it means {format_bandwidth(value)} bits per second; "
        f"did you mean {value}M?",
        hint=f"write {value}M for megabits per second, or {value / 1000:g}k to keep this value",
    )


def separator_warning(
    value: object, *, subject: str, source: str, parse: Callable[[object], int] = parse_bandwidth
) -> Finding | None:
    """Warn about `20.000`, which is applied as 20, if `parse` accepts both it and 20000."""
    match = _DOTTED.fullmatch(value) if isinstance(value, str) else None
    if match is None:
        return None
    number, suffix = match.groups()
    whole = number.replace(".", "") + suffix
    try:
        parsed = parse(value)
        parse(whole)
    except Rejected:
        return None
    applied = number.rstrip("0").rstrip(".") + suffix if suffix else str(parsed)
    return warning(
        "ambiguous-number",
        subject,
        f"{source}: the dot in {value} is a decimal point, so it means {applied}; did you mean {whole}?",
        hint=f"write {whole}, or {applied} to keep this value",
    )
