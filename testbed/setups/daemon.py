"""A running daemon with any configuration, and the unit of the rates in one."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from netqos.rig.daemon import Daemon, Document
from netqos.rig.node import Rig

M = 1_000_000


@contextmanager
def running(rig: Rig, document: Document, *, env: Mapping[str, str] | None = None) -> Iterator[Daemon]:
    """Run a daemon with any configuration, and kill it when the block ends."""
    daemon = Daemon(rig, document)
    daemon.start(env=env)
    try:
        yield daemon
    finally:
        with contextlib.suppress(ProcessLookupError):
            daemon.kill()
