"""A terminal that is drawn on again and again until `q`, and is left as it was found, whatever ends or stops that."""

from __future__ import annotations

import os
import signal
import termios
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from types import FrameType
from typing import Any, TextIO

HOME, CLEAR_LINE, CLEAR_BELOW = "\x1b[H", "\x1b[K", "\x1b[J"
TOGETHER, SHOWN = "\x1b[?2026h", "\x1b[?2026l"  # a terminal that knows these shows nothing half drawn
HIDE_CURSOR, SHOW_CURSOR = "\x1b[?25l", "\x1b[?25h"
LEAVE = f"\x1b[m{SHOWN}\n{SHOW_CURSOR}"

STDIN = 0
KEYS_EVERY_S = 0.1
ENDS_OR_STOPS = (signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGTSTP)


class Terminal:
    """Keys are read only where stdin is a terminal and this is no background job."""

    def __init__(self, out: TextIO) -> None:
        """Nothing is changed yet."""
        self._out = out
        self._found: list[Any] | None = None

    @contextmanager
    def held(self) -> Iterator[None]:
        """Within it `q` raises KeyboardInterrupt, also in the midst of a request that is not answered."""
        with ExitStack() as undo:
            handlers = {
                one: self._give_way for one in ENDS_OR_STOPS if signal.getsignal(one) is signal.SIG_DFL
            }
            for number, handler in (*handlers.items(), (signal.SIGUSR1, signal.default_int_handler)):
                undo.callback(signal.signal, number, signal.signal(number, handler))
            undo.callback(print, LEAVE, end="", file=self._out, flush=True)
            undo.callback(self._restore_keys)
            self._take_keys()
            done = threading.Event()
            reader = threading.Thread(target=self._read_keys, args=(done, threading.get_ident()), daemon=True)
            undo.callback(done.set)
            reader.start()
            yield

    def draw(self, text: str) -> None:
        """Draw over the last picture in one write; a line break at its end would scroll a full screen."""
        self._take_keys()  # a shell does not tell a running job that it is in the foreground now
        drawn = f"{CLEAR_LINE}\n".join(text.splitlines())
        self._out.write(f"{HIDE_CURSOR}{TOGETHER}{HOME}{drawn}{CLEAR_BELOW}{SHOWN}")
        self._out.flush()

    def _give_way(self, number: int, _frame: FrameType | None) -> None:
        """Let a signal do what it does, to a restored terminal; only a stop comes back from that."""
        self._restore_keys()
        with suppress(OSError):  # past the buffer, whose write this may have interrupted
            os.write(self._out.fileno(), LEAVE.encode())
        signal.signal(number, signal.SIG_DFL)
        signal.raise_signal(number)
        signal.signal(number, self._give_way)
        self._take_keys()

    def _take_keys(self) -> None:
        """Keys come one by one and unseen, and reading none does not wait."""
        if _is_in_background():
            return
        with suppress(termios.error):
            self._found = self._found or termios.tcgetattr(STDIN)
            *ways, local, speed_in, speed_out, special = termios.tcgetattr(STDIN)
            special[termios.VMIN] = special[termios.VTIME] = 0
            local &= ~(termios.ICANON | termios.ECHO)
            termios.tcsetattr(STDIN, termios.TCSANOW, [*ways, local, speed_in, speed_out, special])

    def _restore_keys(self) -> None:
        if self._found is not None and not _is_in_background():
            with suppress(termios.error):  # it has hung up
                termios.tcsetattr(STDIN, termios.TCSANOW, self._found)
        self._found = None

    def _read_keys(self, done: threading.Event, drawer: int) -> None:
        signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())  # they are to wake the drawer
        while not done.wait(KEYS_EVERY_S):
            with suppress(OSError):
                if self._found is not None and b"q" in os.read(STDIN, 1024) and not done.is_set():
                    signal.pthread_kill(drawer, signal.SIGUSR1)
                    return


def _is_in_background() -> bool:
    try:
        return os.tcgetpgrp(STDIN) != os.getpgrp()
    except OSError:
        return False
