"""The plugin API: what a backend implements and what it is given. See docs/writing-a-backend.md."""

from netqos.backend.api import (
    API_VERSION,
    Backend,
    BackendContext,
    Balancing,
    Capabilities,
    Discoverable,
    FastPath,
    FileSignature,
    FileStore,
    LeafCounters,
    NftRunner,
    PacketWay,
    Rewriting,
    StateStore,
    Withholding,
)

__all__ = [
    "API_VERSION",
    "Backend",
    "BackendContext",
    "Balancing",
    "Capabilities",
    "Discoverable",
    "FastPath",
    "FileSignature",
    "FileStore",
    "LeafCounters",
    "NftRunner",
    "PacketWay",
    "Rewriting",
    "StateStore",
    "Withholding",
]
