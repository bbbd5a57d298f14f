"""The end of a listening socket."""

from __future__ import annotations

import asyncio


async def stop_accepting(server: asyncio.Server) -> None:
    """Let what was accepted reach its callback: asyncio leaks a connection whose server is closed before that."""
    for listener in server.sockets:
        asyncio.get_running_loop().remove_reader(listener.fileno())
    for _turn in ("transport", "callback", "closing"):
        await asyncio.sleep(0)
