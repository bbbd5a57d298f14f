"""Compare listings of nftables."""

import re

_LEARNED = re.compile(r"(\t\tflags dynamic.*\n(?:\t\t(?!elements).*\n)*)\t\telements = \{[^}]*\}\n")


def without_flows(listing: str) -> str:
    """Remove the elements of dynamic sets, which any packet may add and which expire."""
    return _LEARNED.sub(r"\1", listing)
