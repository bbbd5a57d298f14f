"""What a job's set-up gets, and what it returns."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from netqos.rig.namespaces import Namespace


class Places(NamedTuple):
    """The namespaces of a job's server and of the node."""

    server: Namespace
    node: Namespace


class Transfer(NamedTuple):
    """The command that is timed. `check` gets its output, and raises an error unless all bytes are right.

    The command runs in the job's pod, unless it `is_on_host`.
    """

    command: Sequence[str]
    check: Callable[[str], object]
    is_on_host: bool = False
