"""Redraw a terminal in place, read the `q` key, and restore the terminal on any exit or stop."""

from __future__ import annotations

import os
import signal
import termios
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from types import FrameType
from typing import Any, TextIO

HOME = "\x1b[H"
CLEAR_LINE = "\x1b[K"
CLEAR_BELOW = "\x1b[J"
BEGIN_SYNC, END_SYNC = "\x1b[?2026h", "\x1b[?2026l"  # synchronised output: hides half-drawn frames
HIDE_CURSOR = "\x1b[?25l"
SHOW_CURSOR = "\x1b[?25h"
RESTORE = f"\x1b[m{END_SYNC}\n{SHOW_CURSOR}"
STDIN = 0
KEYS_EVERY_S = 0.1
EXIT_AND_STOP_SIGNALS = (signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGTSTP)


class Terminal:
    """Redraws frames in place. Keys are read only if stdin is a terminal and the job is in the foreground."""

    def __init__(self, out: TextIO) -> None:
        """Wrap `out` without changing the terminal yet."""
        self._out = out
        self._saved_mode: list[Any] | None = None

    @contextmanager
    def held(self) -> Iterator[None]:
        """Take over the terminal, and restore it on exit or on a signal.

        `q` raises KeyboardInterrupt, even while a request is blocked.
        """
        with ExitStack() as undo:
            handlers = {
                signal_number: self._on_signal
                for signal_number in EXIT_AND_STOP_SIGNALS
                if signal.getsignal(signal_number) is signal.SIG_DFL
            }
            for number, handler in (*handlers.items(), (signal.SIGUSR1, signal.default_int_handler)):
                undo.callback(signal.signal, number, signal.signal(number, handler))
            undo.callback(print, RESTORE, end="", file=self._out, flush=True)
            undo.callback(self._restore_mode)
            self._enable_key_input()
            done = threading.Event()
            reader = threading.Thread(target=self._read_keys, args=(done, threading.get_ident()), daemon=True)
            undo.callback(done.set)
            reader.start()
            yield

    def draw(self, text: str) -> None:
        """Draw a frame in one write, without a final newline, which would scroll a full screen."""
        self._enable_key_input()  # a running job gets no signal when the shell moves it to the foreground
        drawn = f"{CLEAR_LINE}\n".join(text.splitlines())
        self._out.write(f"{HIDE_CURSOR}{BEGIN_SYNC}{HOME}{drawn}{CLEAR_BELOW}{END_SYNC}")
        self._out.flush()

    def _on_signal(self, number: int, _frame: FrameType | None) -> None:
        """Restore the terminal and re-raise the signal. Execution continues only after a stop and resume."""
        self._restore_mode()
        with suppress(OSError):  # bypass the buffer, whose write the signal may have interrupted
            os.write(self._out.fileno(), RESTORE.encode())
        signal.signal(number, signal.SIG_DFL)
        signal.raise_signal(number)
        signal.signal(number, self._on_signal)
        self._enable_key_input()

    def _enable_key_input(self) -> None:
        """Switch stdin to non-canonical, non-blocking mode without echo."""
        if _is_in_background():
            return
        with suppress(termios.error):
            self._saved_mode = self._saved_mode or termios.tcgetattr(STDIN)
            *flags, local, speed_in, speed_out, special = termios.tcgetattr(STDIN)
            special[termios.VMIN] = special[termios.VTIME] = 0
            local &= ~(termios.ICANON | termios.ECHO)
            termios.tcsetattr(STDIN, termios.TCSANOW, [*flags, local, speed_in, speed_out, special])

    def _restore_mode(self) -> None:
        if self._saved_mode is not None and not _is_in_background():
            with suppress(termios.error):  # the terminal has hung up
                termios.tcsetattr(STDIN, termios.TCSANOW, self._saved_mode)
        self._saved_mode = None

    def _read_keys(self, done: threading.Event, main_thread: int) -> None:
        signal.pthread_sigmask(
            signal.SIG_BLOCK, signal.valid_signals()
        )  # signals must wake the drawing thread
        while not done.wait(KEYS_EVERY_S):
            with suppress(OSError):
                if self._saved_mode is not None and b"q" in os.read(STDIN, 1024) and not done.is_set():
                    signal.pthread_kill(main_thread, signal.SIGUSR1)
                    return


def _is_in_background() -> bool:
    try:
        return os.tcgetpgrp(STDIN) != os.getpgrp()
    except OSError:
        return False
