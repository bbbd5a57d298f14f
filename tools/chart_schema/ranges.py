"""Express numeric ranges of strings such as `1.5G` as regular expressions, since a JSON schema cannot parse them."""

from __future__ import annotations

import math
from collections.abc import Mapping
from decimal import Decimal
from fractions import Fraction

_DIGITS = 7
"""A bound such as 1000 / 1024**5 is rounded to this many significant digits, in favour of the value."""


def within(low: Fraction, high: Fraction, scales: Mapping[str, Fraction], prefix: str = "") -> list[dict]:
    """Return the schemas that bound a number with a suffix. `scales` maps each suffix's pattern to its factor."""
    at_most = "|".join(f"{_up_to(high / scale, inclusive=True)}({end})" for end, scale in scales.items())
    too_small = [{"not": {"type": "string", "pattern": below(low, scales, prefix)}}] if low else []
    return [{"pattern": f"^{prefix}({at_most})$"}, *too_small]


def below(bound: Fraction, scales: Mapping[str, Fraction], prefix: str = "") -> str:
    """Return a pattern for the numbers with a suffix whose value is less than `bound`."""
    options = (f"{_up_to(bound / scale, inclusive=False)}({end})" for end, scale in scales.items())
    return f"^{prefix}({'|'.join(options)})$"


def _up_to(bound: Fraction, *, inclusive: bool) -> str:
    """Return a pattern for the decimal numbers under a positive bound."""
    exponent = math.floor(math.log10(bound)) + 1 - _DIGITS
    digits = (math.ceil if inclusive else math.floor)(bound / Fraction(10) ** exponent)
    whole, _, fraction = f"{Decimal(digits).scaleb(exponent).normalize():f}".lstrip("0").partition(".")
    smaller = [rf"\d{{0,{len(whole) - 1}}}"] if whole else []
    smaller += [
        rf"{whole[:place]}[0-{int(digit) - 1}]\d{{{len(whole) - place - 1}}}"
        for place, digit in enumerate(whole)
        if digit != "0" and (place, digit) != (0, "1")
    ]
    options = [rf"({'|'.join(smaller)})(\.\d*)?"] if smaller else []
    if fraction or inclusive:
        options.append(rf"{whole}(\.{_fraction_up_to(fraction, inclusive=inclusive)})?")
    return f"0*({'|'.join(options)})"


def _fraction_up_to(digits: str, *, inclusive: bool) -> str:
    if not digits:
        return "0*"
    first = digits[0]
    rest = digits[1:]
    options = [rf"[0-{int(first) - 1}]\d*"] if first != "0" else []
    if rest or inclusive:
        options.append(first + _fraction_up_to(rest, inclusive=inclusive))
    return f"({'|'.join(options)})?"
