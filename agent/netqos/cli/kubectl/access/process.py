"""Run kubectl with a time limit, and let a credential plugin talk to the user meanwhile."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Sequence

POLL_S = 0.5
SIGN_IN_S = 300.0
"""The least time that a request gets once it has prompted the user."""


def run(command: Sequence[str], *, timeout_s: float, may_prompt: bool) -> subprocess.CompletedProcess[str]:
    """Run a command to its end, or kill it and raise `subprocess.TimeoutExpired`.

    A credential plugin shares kubectl's stdin and stderr. With `may_prompt`, stdin is inherited, and text after which
    kubectl keeps running is a prompt: it is shown at once, and left out of the returned stderr.
    """
    started_s = time.monotonic()
    shown = 0
    waiting = b""
    stdin = None if may_prompt else subprocess.DEVNULL
    with subprocess.Popen(command, stdin=stdin, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        try:
            while (left_s := started_s + timeout_s - time.monotonic()) > 0:
                try:
                    out, errors = process.communicate(timeout=min(POLL_S, left_s))
                except subprocess.TimeoutExpired as partial:
                    if may_prompt and len(waiting) > shown:
                        print(_text(waiting[shown:]), end="", file=sys.stderr, flush=True)
                        shown = len(waiting)
                    waiting = partial.stderr or b""
                    if may_prompt and waiting:
                        timeout_s = max(timeout_s, SIGN_IN_S)
                else:
                    stderr = _text(errors[shown:] or errors)
                    return subprocess.CompletedProcess(command, process.returncode, _text(out), stderr)
            raise subprocess.TimeoutExpired(command, timeout_s)
        finally:
            process.kill()


def _text(raw: bytes) -> str:
    return raw.decode("utf-8", "replace")
