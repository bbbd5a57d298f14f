"""Write benchmark output files. Paths are checked before measuring, and one failure does not block the others."""

from __future__ import annotations

import argparse
import os
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from bench.harness.options import print_error
from netqos.cli.demo.stage import require_tools
from netqos.errors import NetqosError, Rejected
from netqos.rig.namespaces import reexec_in_user_namespace

Output = tuple[Path | None, Callable[[], str]]


def draw_to_file(
    argv: Sequence[str], *, command: str, description: str | None, picture: Callable[[], str]
) -> int:
    """Run a command whose one argument is an SVG file, and return its exit status. `picture` measures and draws."""
    parser = argparse.ArgumentParser(prog=f"./dev bench {command}", description=description)
    parser.add_argument("file", type=Path, help="the SVG file to write")
    file = parser.parse_args(argv).file
    try:
        require_writable((file,))
        require_tools()
        reexec_in_user_namespace()
        return 0 if save([(file, picture)]) else 1
    except NetqosError as problem:
        print_error(f"bench: {problem}")
        return 2 if isinstance(problem, Rejected) else 1


def require_writable(paths: Iterable[Path | None]) -> None:
    """Raise `Rejected` for the first unwritable path. None entries are skipped."""
    for path in paths:
        if path is not None and not _is_writable(path):
            hint = "name a file in an existing, writable folder"
            raise Rejected("cannot be written there", subject=str(path), hint=hint)


def save(outputs: Iterable[Output]) -> bool:
    """Write each output, report failures on stderr, and return whether all succeeded."""
    failed = [path for path, text in outputs if path is not None and not _is_saved(path, text())]
    return not failed


def write(path: Path, text: str) -> None:
    """Replace a file atomically, or raise `NetqosError`.

    Symlinks and special files, such as /dev/stdout, are written in place.
    """
    try:
        if _is_new_or_a_file(path):
            _replace(path, text)
        else:
            path.write_text(text, encoding="utf-8")
    except OSError as problem:
        raise NetqosError(f"cannot be written: {problem.strerror}", subject=str(path)) from problem


def _is_writable(path: Path) -> bool:
    try:
        if _is_new_or_a_file(path):
            return path.parent.is_dir() and os.access(path.parent, os.W_OK)
        return not path.is_dir() and os.access(path, os.W_OK)
    except OSError:  # the folder is not searchable
        return False


def _is_new_or_a_file(path: Path) -> bool:
    return not path.is_symlink() and (path.is_file() or not path.exists())


def _is_saved(path: Path, text: str) -> bool:
    try:
        write(path, text)
    except NetqosError as problem:
        print_error(f"bench: {problem}")
        return False
    return True


def _replace(path: Path, text: str) -> None:
    temporary = path.with_name(f"{path.name}.new")
    try:
        temporary.write_text(text, encoding="utf-8")
        temporary.replace(path)
    except OSError:
        temporary.unlink(missing_ok=True)
        raise
