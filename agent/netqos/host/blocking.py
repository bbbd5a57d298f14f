"""Call asynchronous code from blocking code, and the reverse."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TypeVar

_T = TypeVar("_T")


def run_blocking(coroutine: Coroutine[object, None, _T]) -> _T:
    """Run a coroutine to completion, even if the calling thread already runs an event loop.

    It runs in a new thread, which inherits the caller's network namespace.
    """
    with ThreadPoolExecutor(max_workers=1) as executor:
        return executor.submit(asyncio.run, coroutine).result()


def in_daemon_thread(work: Callable[[], _T], *, name: str) -> asyncio.Future[_T]:
    """Run blocking work in a thread that, unlike an executor's, does not delay the interpreter's exit."""
    done: Future[_T] = Future()
    done.set_running_or_notify_cancel()

    def run() -> None:
        try:
            done.set_result(work())
        except Exception as problem:  # noqa: BLE001 - raised again in the awaiting task
            done.set_exception(problem)

    result = asyncio.wrap_future(done)
    threading.Thread(target=run, name=name, daemon=True).start()
    return result
