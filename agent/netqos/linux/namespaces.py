"""Run netlink requests and BPF calls in another network namespace, which needs CAP_SYS_ADMIN."""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import os
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final, TypeVar

from netqos.linux.netlink import NetlinkSocket

_T = TypeVar("_T")
_CLONE_NEWNET: Final = 0x40000000


class CannotEnter(OSError):
    """The namespace's file does not exist, or the process may not enter the namespace."""


def run_in(netns: Path | None, action: Callable[[NetlinkSocket], Awaitable[_T]]) -> _T:
    """Run an action with a route socket in the namespace of the file `netns`, or in the caller's, and wait for it.

    The action gets a thread of its own, which need not find its way back from the namespace, and whose event loop is
    independent of the caller's.
    """

    async def run() -> _T:
        if netns is not None:
            _enter(netns)
        with contextlib.closing(NetlinkSocket.route()) as route:
            return await action(route)

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(lambda: asyncio.run(run())).result()


def _enter(netns: Path) -> None:
    try:
        file = netns.open("rb")
    except (FileNotFoundError, PermissionError) as error:
        raise CannotEnter(error.errno, error.strerror) from error
    with file:
        if ctypes.CDLL(None, use_errno=True).setns(file.fileno(), _CLONE_NEWNET):
            code = ctypes.get_errno()
            raise CannotEnter(code, os.strerror(code))
