"""The terway backend: netqos computes the rates and writes them to the two files that terway-qos enforces."""

from __future__ import annotations

from netqos.backend import Backend, BackendContext
from netqos_terway.backend import TerwayBackend
from netqos_terway.options import parse

NETQOS_API = 1


def create(context: BackendContext) -> Backend:
    """Create the backend, or raise `Rejected` listing every problem in its options."""
    return TerwayBackend(context, parse(context.options))
