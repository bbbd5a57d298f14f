"""Call asynchronous host readers from synchronous code."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

_T = TypeVar("_T")


def run_blocking(coroutine: Coroutine[object, None, _T]) -> _T:
    """Run a coroutine to completion, even if the calling thread already runs an event loop.

    It runs in a new thread, which inherits the caller's network namespace.
    """
    with ThreadPoolExecutor(max_workers=1) as executor:
        return executor.submit(asyncio.run, coroutine).result()
