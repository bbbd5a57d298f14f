"""Keep one object from ending a loop that serves all others."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from netqos.cluster.model.resources import Ref
from netqos.cluster.state.context import Context


@contextmanager
def skipping(context: Context, ref: Ref, loop: str) -> Iterator[None]:
    """Run the work of `loop` on one object. If it raises, report the object and continue after the block."""
    try:
        yield
    except Exception as problem:  # noqa: BLE001 isolates an object
        context.events.skipped(ref, f"the loop {loop}", problem)
