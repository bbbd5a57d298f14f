"""The assertion that an action loses no packets. See "Asserting rates" in testbed/namespaces/README.md."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager

from netqos.rig.namespaces import NamespaceHandle
from netqos.rig.stalls import Stall, StallWitness
from testbed.checks.numbered import numbered_packets

QUEUE_S = 0.05
"""A leaf qdisc without a limit holds at least 64 KiB, so the numbered packets take longer than this to fill it."""


@contextmanager
def assert_no_loss(pod: NamespaceHandle, wire: NamespaceHandle) -> Iterator[None]:
    """Send numbered packets in both directions during the block, and assert that only stalls lost any."""
    __tracebackhide__ = True
    with StallWitness() as witness, numbered_packets(pod, wire) as report:
        yield
    lost = {
        direction.value: len(not_explained(times_s, witness.stalls))
        for direction, times_s in report.lost_at_s.items()
    }
    assert not any(lost.values()), f"packets lost without a stall: {lost} of {report}"


def not_explained(lost_at_s: Iterable[float], stalls: Sequence[Stall]) -> list[float]:
    """Return the send times outside long stalls. A queue overflows if its CPU stalls while the sender's CPU runs."""
    full = [(stall.start_s + QUEUE_S, stall.end_s + QUEUE_S) for stall in stalls if stall.seconds > QUEUE_S]
    return [at_s for at_s in lost_at_s if not any(start_s <= at_s <= end_s for start_s, end_s in full)]
