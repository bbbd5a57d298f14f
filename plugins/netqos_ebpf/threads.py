"""Keep the event loop free during slow system calls.

Verifying the programs takes seconds, and each change of a hook waits for an RCU grace period.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

_T = TypeVar("_T")


async def in_thread(work: Callable[[], _T]) -> _T:
    """Run `work` in a new thread, which inherits the caller's network namespace.

    A cancelled call still waits for `work`, so that the backend's next call does not overlap it.
    """
    with ThreadPoolExecutor(1) as thread:
        result = asyncio.get_running_loop().run_in_executor(thread, work)
        try:
            return await asyncio.shield(result)
        finally:
            await asyncio.wait([result])
