"""Whether what the fast loop moves is still as it left it: bytes are compared, and read only where they differ.

An audit takes any value in the loop's range for the loop's own. Only the loop knows what it wrote last.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from netqos_tc import answers, netmsg, uapi
from netqos_tc.moves import Steered
from netqos_tc.spec import ClassSpec

_OPTIONS_AT: Final = netmsg.HEADER.size + uapi.TCMSG.size + len(netmsg.string(uapi.KIND, "htb"))
"""Where the kernel puts the options of a class in its answer (net/sched/sch_api.c, tc_fill_tclass)."""


class Leftover:
    """The moved classes of one tree as they were met last. What is met first counts as left by the loop."""

    def __init__(self, minors: Sequence[int]) -> None:
        """Nothing was met yet."""
        self._met = dict.fromkeys(minors, b"")

    def strange(self, found: Sequence[bytes], written: Steered) -> int | None:
        """The first class, by its minor, that is neither as it was met before nor as it was written; None for none.

        `found` begin with a whole answer for each minor.
        """
        for place, (minor, known) in enumerate(self._met.items()):
            answer = found[place]
            if known and answer.startswith(known, _OPTIONS_AT):
                continue
            if known and _read(answer) != written.classes[minor]:
                return minor
            self._met[minor] = netmsg.attribute_at(answer, _OPTIONS_AT)
        return None


def _read(answer: bytes) -> ClassSpec:
    (message,) = netmsg.messages(answer)
    return answers.read_class(message).spec
