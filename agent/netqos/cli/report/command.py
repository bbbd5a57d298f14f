"""netqosctl report: check the output file and the extra, collect the content, and write the page."""

from __future__ import annotations

import os
import sys
from importlib.util import find_spec
from pathlib import Path

from netqos.cli.client import InputRejected, Problem, Unreachable
from netqos.cli.commands.base import DONE, Call
from netqos.cli.output.format import size
from netqos.cli.output.new_file import write_new
from netqos.cli.report import sources
from netqos.cli.report.model import Report

EXTRA = ("jinja2", "matplotlib")
DEFAULT_SINCE_S = 600.0
STDOUT = "-"


def run(call: Call) -> int:
    """Write the report."""
    arguments = call.arguments
    path = Path(call.arguments.file)
    if missing := [name for name in EXTRA if find_spec(name) is None]:
        raise Problem(f"report needs {' and '.join(missing)}", hint=_missing_extra_hint())
    if arguments.file != STDOUT:
        _require_free(path, replaces=arguments.force)
    report = _collect(call)
    if arguments.bundle:
        from netqos.cli.doctor.check import Host  # noqa: PLC0415 - only a bundle loads the backends
        from netqos.cli.report.bundle import with_bundle  # noqa: PLC0415 - as above

        report = with_bundle(report, call, Host())
    from netqos.cli.report.page import render  # noqa: PLC0415 - needs the extra

    page = render(report)
    if arguments.file == STDOUT:
        call.screen.out.write(page.encode("ascii", "xmlcharrefreplace").decode())
        return DONE
    try:
        write_new(path, page, mode=0o600, replaces=arguments.force)
    except OSError as problem:
        raise Problem(f"{path} cannot be written: {problem.strerror}", hint="give another name") from None
    if call.wants_json:
        call.screen.json("report", {"file": str(path), "bytes": path.stat().st_size})
    else:
        call.screen.prose(f"{path}: {size(path.stat().st_size)}, {report.source}", hang=2)
    return DONE


def _missing_extra_hint() -> str:
    elsewhere = "run `netqosctl record` here and report elsewhere"
    if find_spec("pip") is None:  # as in the image
        return f"in Kubernetes, use `kubectl netqos bundle`; else add the extra `report`, or {elsewhere}"
    return f"add the extra `report` with `{sys.executable} -m pip install 'netqos[report]'`, or {elsewhere}"


def _require_free(path: Path, *, replaces: bool) -> None:
    if not os.path.isdir(path.parent):  # noqa: PTH112 - Path.is_dir raises for a name that is too long
        raise InputRejected(f"there is no folder {path.parent}", hint="give another name")
    if not os.path.lexists(path):
        return
    if path.is_symlink() or not path.is_file():
        raise InputRejected(f"{path} is not a regular file", hint="name a new file, or - for stdout")
    if not replaces:
        hint = "--force replaces it, or give another name"
        if path.suffix not in {".html", ".htm"}:
            hint = "FILE is the page to write; to read a file, give it to --recording or --scenario"
        raise InputRejected(f"{path} already exists", hint=hint)


def _collect(call: Call) -> Report:
    arguments = call.arguments
    if arguments.recording is not None:
        return sources.from_recording(Path(arguments.recording))
    if arguments.scenario is not None:
        return sources.from_scenario(call.screen, arguments.scenario)
    try:
        return sources.from_daemon(call.client, arguments.since or DEFAULT_SINCE_S)
    except Unreachable as problem:
        if not arguments.bundle:
            raise
        call.screen.note(f"{problem.message}; the report has only the bundle")
        finding = sources.notice("error", "netqosd", problem.message, problem.hint)
        return Report(
            title=os.uname().nodename, source="without a daemon", pods_note="Unknown.", findings=[finding]
        )
