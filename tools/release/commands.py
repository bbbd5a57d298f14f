"""Run the release's programs, and report its progress."""

from __future__ import annotations

import contextlib
import shlex
import subprocess
import sys
import threading
import time
from collections.abc import Iterator

from testbed.environment import ROOT

REMINDER_S = 20


class ReleaseFailed(Exception):
    """The release cannot go on. The message says what to do."""


def say(text: str) -> None:
    """Print to stderr, because stdout lists the results."""
    print(f"dev release: {text}", file=sys.stderr, flush=True)


@contextlib.contextmanager
def step(title: str) -> Iterator[None]:
    """Announce a step, and repeat the announcement while it lasts."""
    started_s = time.monotonic()
    ended = threading.Event()

    def remind() -> None:
        while not ended.wait(REMINDER_S):
            say(f"still {title} ({time.monotonic() - started_s:.0f} s)")

    say(title)
    threading.Thread(target=remind, daemon=True).start()
    try:
        yield
    finally:
        ended.set()


def run(*command: object) -> str:
    """Return a command's output. Its errors go to the terminal."""
    words = list(map(str, command))
    done = subprocess.run(words, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        raise ReleaseFailed(
            f"`{shlex.join(words)}` failed; correct the error above and run the release again"
        )
    return done.stdout
