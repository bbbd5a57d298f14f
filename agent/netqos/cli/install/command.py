"""netqosctl init: decide on every file first, then write those that are missing or may be replaced."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from netqos.cli.arguments import CONFIG
from netqos.cli.client import InputRejected, Problem
from netqos.cli.commands.base import DONE, Call
from netqos.cli.install import contents, man
from netqos.cli.output.format import count
from netqos.cli.output.new_file import write_new
from netqos.cli.output.screen import Span
from netqos.errors import NetqosError
from netqos.telemetry.logs import quiet_log

UNIT = "/etc/systemd/system/netqosd.service"
MAN_PAGES = "/usr/local/share/man/man8"
LINKS = "/usr/local/bin"
STYLES = {"created": "good", "replaced": "good", "unchanged": "dim", "kept": "warn"}


@dataclass(frozen=True, slots=True, kw_only=True)
class Entry:
    """A file with its text, or a symlink with its target. `group` is the value of --replace that covers it."""

    path: Path
    content: str
    group: str = "service"
    is_link: bool = False

    def outcome(self, replace: str | None) -> str:
        """Return what installing would do: created, unchanged, replaced or kept."""
        if not os.path.lexists(self.path):
            return "created"
        with suppress(OSError, UnicodeError):
            if self.is_link and self.path.resolve() == Path(self.content).resolve():
                return "unchanged"
            if not self.is_link and self.path.is_file() and self.path.read_text("utf-8") == self.content:
                return "unchanged"
        return "replaced" if replace in {self.group, "all"} else "kept"

    def write(self, *, replaces: bool) -> None:
        """Create the entry and its folders."""
        self.path.parent.mkdir(parents=True, exist_ok=True)
        if not self.is_link:
            write_new(self.path, self.content, mode=0o644, replaces=replaces)
            return
        if replaces:
            self.path.unlink()
        self.path.symlink_to(self.content)


def run(call: Call) -> int:
    """Install the files. Existing ones that differ are kept, unless --replace covers them."""
    arguments = call.arguments
    entries = list(_entries(call))
    outcomes = {entry: entry.outcome(arguments.replace) for entry in entries}
    if outcomes[entries[0]] == "kept" and (arguments.bandwidth or arguments.uplink):
        raise InputRejected(
            f"{entries[0].path} exists, so --bandwidth and --uplink would have no effect",
            hint="edit the file, or add --replace config",
        )
    pending = [entry for entry in entries if outcomes[entry] in {"created", "replaced"}]
    if not arguments.dry_run:
        _require_writable(pending)
        for entry in pending:
            _write(entry, replaces=outcomes[entry] == "replaced")
    if call.wants_json:
        listed = [{"path": str(entry.path), "result": outcome} for entry, outcome in outcomes.items()]
        call.screen.json("init", {"dry_run": arguments.dry_run, "files": listed})
    else:
        _show(call, outcomes, len(pending))
    return DONE


def _entries(call: Call) -> Iterator[Entry]:
    """Yield the entries, the configuration first."""
    arguments = call.arguments
    root = Path(arguments.root).absolute()
    programs = _program_folder()

    def placed(path: str) -> Path:
        return root / path.lstrip("/")

    if root == Path("/"):
        contents.require_visible(programs.resolve(), Path(sys.executable).resolve(), Path(__file__).resolve())
    elif programs.is_relative_to(root):
        programs = "/" / programs.relative_to(root)
    try:
        contents.require_visible(programs)
    except InputRejected as problem:  # under --root, the program may still be moved before the unit runs
        call.screen.note(problem.message, hint=problem.hint)
    is_needed = arguments.bandwidth or arguments.uplink or arguments.replace in {"config", "all"}
    text = _configuration(call) if is_needed or not os.path.lexists(placed(CONFIG)) else ""
    yield Entry(path=placed(CONFIG), content=text, group="config")
    yield Entry(path=placed(UNIT), content=contents.unit(programs / "netqosd"))
    for name, page in man.pages().items():
        yield Entry(path=placed(MAN_PAGES) / name, content=page)
    if programs != Path(LINKS):
        for name in ("netqosctl", "netqosd"):
            yield Entry(path=placed(LINKS) / name, content=str(programs / name), is_link=True)


def _program_folder() -> Path:
    """Find this installation's netqosd: beside netqosctl, or else beside the interpreter."""
    for folder in (Path(sys.argv[0]).resolve().parent, Path(sys.executable).parent):
        if (folder / "netqosd").is_file():
            return folder
    raise Problem("netqosd is not installed beside netqosctl", hint="install netqos with pip, in /opt/netqos")


def _configuration(call: Call) -> str:
    try:
        with quiet_log():
            uplinks = contents.detect_uplinks(call.arguments.uplink)
    except (OSError, NetqosError) as problem:
        raise Problem(f"cannot list the network devices: {problem}", hint="run `netqosctl doctor`") from None
    return contents.configuration(uplinks, call.arguments.bandwidth)


def _require_writable(entries: list[Entry]) -> None:
    """Fail before the first write if any would fail for a reason that can be seen in advance."""
    for entry in entries:
        folder = next(parent for parent in entry.path.parents if os.path.lexists(parent))
        if entry.path.is_dir() and not entry.path.is_symlink():
            raise InputRejected(f"{entry.path} is a folder; nothing was written", hint="move it away")
        if not folder.is_dir():
            raise InputRejected(f"{folder} is not a folder; nothing was written", hint="move it away")
        if not os.access(folder, os.W_OK):
            raise Problem(f"{folder} is not writable; nothing was written", hint="run the command as root")


def _write(entry: Entry, *, replaces: bool) -> None:
    try:
        entry.write(replaces=replaces)
    except OSError as problem:
        hint = "correct that and run the command again; it keeps the files that are in place"
        raise Problem(f"{entry.path} cannot be written: {problem.strerror}", hint=hint) from None


def _show(call: Call, outcomes: dict[Entry, str], pending: int) -> None:
    screen = call.screen
    if call.arguments.dry_run:
        screen.line(f"dry run: {count(pending, 'file')} would be written")
    for entry, outcome in outcomes.items():
        screen.line(Span(f"{outcome:10}", STYLES[outcome]), str(entry.path))
    config = next(iter(outcomes))
    if outcomes[config] in {"created", "replaced"}:
        screen.line()
        screen.lines([f"  {line}"] for line in config.content.splitlines() if line and "#" not in line)
    if any(outcome == "kept" and entry is not config for entry, outcome in outcomes.items()):
        screen.note(
            "files that differ were kept", hint="--replace service replaces all but the configuration"
        )
    if not call.arguments.dry_run:
        screen.line()
        is_update = any(outcome == "replaced" and entry is not config for entry, outcome in outcomes.items())
        step = "daemon-reload; systemctl restart netqosd" if is_update else "enable --now netqosd"
        screen.line(f"next: systemctl {step}")
