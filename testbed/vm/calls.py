"""Call functions in virtual time, each in a guest of its own, with a guest on each core.

A function and its result are pickled. The guest runs this module as a program.
"""

from __future__ import annotations

import multiprocessing
import os
import pickle
import signal
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import TypeVar

import psutil

from testbed.environment import Unavailable, is_virtual_time
from testbed.vm import guest, uml, uml_build

T = TypeVar("T")


def in_virtual_time(functions: Sequence[Callable[[], T]]) -> Iterator[T]:
    """Yield the functions' results in order. Raises `Unavailable` if one fails, after its traceback."""
    if is_virtual_time() or not functions:
        yield from (function() for function in functions)
        return
    kernel = uml_build.built()
    guest.compile_python()
    fitting_guests = psutil.virtual_memory().available // uml.MEMORY_BYTES
    guests = max(1, min(len(os.sched_getaffinity(0)), fitting_guests))
    with multiprocessing.Pool(guests, initializer=_ignore_ctrl_c) as pool:
        yield from pool.imap(partial(_call_in_worker, kernel), functions)


def _ignore_ctrl_c() -> None:
    signal.signal(signal.SIGINT, lambda *_: None)


def _call_in_worker(kernel: Path, function: Callable[[], T]) -> T:
    """Remove the guest and its folder if the parent ends this worker.

    An idle worker has no handler, because one could miss its signal while it begins to wait for the pool's lock.
    """
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    try:
        return _call(kernel, function)
    finally:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)


def _call(kernel: Path, function: Callable[[], T]) -> T:
    with tempfile.TemporaryDirectory(prefix="netqos-vm-") as name:
        folder = Path(name)
        (folder / "function").write_bytes(pickle.dumps(function))
        if uml.run_in(folder, kernel, [sys.executable, "-m", __name__], output=sys.stderr.buffer):
            raise Unavailable(f"the error above ended {function!r} in virtual time")
        return pickle.loads((folder / "result").read_bytes())


if __name__ == "__main__":
    called = pickle.loads((uml.FOLDER_IN_GUEST / "function").read_bytes())
    (uml.FOLDER_IN_GUEST / "result").write_bytes(pickle.dumps(called()))
