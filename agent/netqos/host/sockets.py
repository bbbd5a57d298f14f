"""Shut down a listening socket cleanly."""

from __future__ import annotations

import asyncio


async def stop_accepting(server: asyncio.Server) -> None:
    """Stop accepting, and let accepted connections reach their callback, or asyncio leaks them on close."""
    for listener in server.sockets:
        asyncio.get_running_loop().remove_reader(listener.fileno())
    for _step in ("transport", "callback", "closing"):
        await asyncio.sleep(0)
