"""Structured logging to stderr, one event per line: text on a terminal, otherwise JSON.

Logging never blocks. The caller formats the line and queues it for `LineWriter`, which drops and counts lines if the
output stalls. The standard `logging` module, warnings and uncaught exceptions go to the same output.
"""

from __future__ import annotations

import logging
import os
import sys
import threading
from collections.abc import Callable, Iterator, Mapping, MutableMapping
from contextlib import contextmanager
from types import TracebackType
from typing import Any

from netqos.settings.values import LogSettings
from netqos.telemetry.log_format import render_json, render_text, syslog_prefix
from netqos.telemetry.log_writer import LineWriter

# structlog imports rich if it is installed, which costs 17 MiB and 130 ms. The daemon never uses it.
_hides_rich = "rich" not in sys.modules
if _hides_rich:
    sys.modules["rich"] = None  # type: ignore[assignment]  # importlib's documented way to forbid an import
import structlog  # noqa: E402

if _hides_rich:
    del sys.modules["rich"]

LEVELS: Mapping[str, int] = {"debug": 10, "info": 20, "warning": 30, "error": 40, "critical": 50}

EventDict = MutableMapping[str, Any]
Render = Callable[[EventDict], str]


def get_logger(name: str) -> structlog.stdlib.BoundLogger:
    """Return the logger with a dotted name. This works before `Logs.install` is called."""
    logger: structlog.stdlib.BoundLogger = structlog.get_logger(name)
    return logger


class Logs:
    """The log output of this process."""

    def __init__(self, settings: LogSettings, *, descriptor: int = 2) -> None:
        """Start a writer on `descriptor`. Loggers use it after `install`."""
        self._writer = LineWriter(descriptor, report=self._report_dropped)
        self._descriptor = descriptor
        self._prefix = syslog_prefix if _is_journal(descriptor) else None
        self._threshold = 0
        self._is_closed = False
        self._render: Render = render_json
        self.apply(settings)

    @property
    def dropped(self) -> int:
        """The number of lines dropped since startup."""
        return self._writer.dropped

    def apply(self, settings: LogSettings) -> None:
        """Change the level and format."""
        self._threshold = LEVELS[settings.level]
        is_text = settings.format == "text" or (settings.format == "auto" and _is_terminal(self._descriptor))
        self._render = render_text if is_text else render_json

    def install(self) -> None:
        """Route structlog, the standard `logging` module, warnings and uncaught exceptions to this output."""
        structlog.configure(
            processors=[
                self._filter,
                _add_logger_name,
                structlog.processors.format_exc_info,
                self._format_line,
            ],
            wrapper_class=structlog.stdlib.BoundLogger,
            logger_factory=lambda *names: _Sink(names[0] if names else "netqos", self._writer.put),
            cache_logger_on_first_use=False,
        )
        logging.basicConfig(handlers=[_LibraryHandler()], level=logging.WARNING, force=True)
        logging.captureWarnings(capture=True)
        sys.excepthook = self._log_uncaught
        threading.excepthook = _log_thread_uncaught

    def close(self, deadline_s: float = 1.0) -> None:
        """Flush for at most `deadline_s` seconds. Later lines are dropped, except an uncaught exception."""
        self._is_closed = True
        self._writer.close(deadline_s)

    def _log_uncaught(
        self, kind: type[BaseException], error: BaseException, trace: TracebackType | None
    ) -> None:
        if issubclass(kind, KeyboardInterrupt):
            return
        # The interpreter calls this after every `finally`, and so usually after `close`.
        if self._is_closed:
            self._writer = LineWriter(self._descriptor, report=self._report_dropped)
        get_logger("netqos").critical("uncaught-exception", exc_info=(kind, error, trace))
        if self._is_closed:
            self.close()

    def _filter(self, _logger: object, method: str, event: EventDict) -> EventDict:
        level = "error" if method == "exception" else method
        if LEVELS.get(level, LEVELS["error"]) < self._threshold:
            raise structlog.DropEvent
        event["level"] = level
        return event

    def _format_line(self, _logger: object, _method: str, event: EventDict) -> str:
        prefix = self._prefix(str(event["level"])) if self._prefix else ""
        return prefix + self._render(event)

    def _report_dropped(self, count: int) -> str:
        event = {"event": "log-lines-dropped", "level": "warning", "logger": "netqos.logs", "count": count}
        return self._format_line(None, "warning", event)


@contextmanager
def quiet_log() -> Iterator[None]:
    """Log only errors, as text on stderr, for the duration of a one-shot command."""
    logs = Logs(LogSettings(level="error", format="text"))
    logs.install()
    try:
        yield
    finally:
        logs.close()


class _Sink:
    """The logger to which structlog passes formatted lines."""

    def __init__(self, name: str, put: Callable[[str], None]) -> None:
        self.name = name
        self.debug = self.info = self.warning = self.error = self.critical = self.exception = put


class _LibraryHandler(logging.Handler):
    """Forwards records of the standard `logging` module to structlog."""

    def emit(self, record: logging.LogRecord) -> None:
        logger = get_logger(record.name)
        methods = {"DEBUG": logger.debug, "INFO": logger.info, "WARNING": logger.warning}
        exc_info = record.exc_info if record.exc_info and record.exc_info[0] else None
        try:
            message = record.getMessage()
        except (TypeError, ValueError):
            message = str(record.msg)
        methods.get(record.levelname, logger.error)("library", message=message, exc_info=exc_info)


def _add_logger_name(logger: Any, _method: str, event: EventDict) -> EventDict:
    event["logger"] = getattr(logger, "name", "netqos")
    return event


def _log_thread_uncaught(args: threading.ExceptHookArgs) -> None:
    if args.exc_value is None or issubclass(args.exc_type, SystemExit):
        return
    thread = args.thread.name if args.thread else ""
    trace = (args.exc_type, args.exc_value, args.exc_traceback)
    get_logger("netqos").critical("uncaught-exception", thread=thread, exc_info=trace)


def _is_terminal(descriptor: int) -> bool:
    try:
        return os.isatty(descriptor)
    except OSError:
        return False


def _is_journal(descriptor: int) -> bool:
    """Check whether the descriptor is the journal's, by the device and inode in JOURNAL_STREAM (systemd.exec(5))."""
    try:
        stat = os.fstat(descriptor)
    except OSError:
        return False
    return os.environ.get("JOURNAL_STREAM") == f"{stat.st_dev}:{stat.st_ino}"
