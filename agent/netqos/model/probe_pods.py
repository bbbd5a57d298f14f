"""The names of the pods that `kubectl netqos measure` and `check` start, by which an agent recognises their load."""

from __future__ import annotations

import re
from typing import Final

NAME: Final = "netqos-check"
SUFFIX_BYTES: Final = 4
"""A pod's name ends with this many random bytes in hexadecimal."""

_POD_NAME: Final = re.compile(rf"{NAME}-[0-9a-f]{{{2 * SUFFIX_BYTES}}}")


def is_probe_name(name: str) -> bool:
    """Check a pod's name. Any tenant can choose such a name, so it counts only in netqos's own namespace."""
    return _POD_NAME.fullmatch(name) is not None
