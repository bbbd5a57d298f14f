"""Load the configuration and the backends for commands that work without the daemon."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from netqos.backend import Backend
from netqos.backend.registry import installed_names, refused_options
from netqos.cli.arguments import CONFIG
from netqos.cli.client import InputRejected, Problem
from netqos.errors import NetqosError, Rejected
from netqos.model.health import Finding
from netqos.runtime.backends.registry import NAME, PublishedFiles, build_backends, make_context
from netqos.runtime.inputs.checkpoint import load_saved_documents
from netqos.runtime.startup.validation import parse_and_validate
from netqos.settings.loader import parse_valid_parts
from netqos.settings.values import Settings
from netqos.sources.config_files import Unreadable, read_documents
from netqos.sources.last_good import read_settings


class NoSuchFile(InputRejected):
    """The configuration file given with --config does not exist."""


def load_settings(given: str | None) -> tuple[Settings, str]:
    """Load the configuration; return the settings and a note for the user, which may be empty.

    The defaults apply if no file was given and the default file is missing. Raises `InputRejected` with every problem
    of an invalid file, and `NoSuchFile` if the given file is missing.
    """
    path = Path(given or CONFIG)
    try:
        return read_settings(path, parse_and_validate), ""
    except Rejected as problem:
        if _is_absent(path, problem):
            if given is None:
                return Settings(), f"{path} does not exist; using the defaults"
            hint = f"correct --config, or leave it out for {CONFIG}"
            raise NoSuchFile(f"there is no configuration file {path}", hint=hint) from None
        message = f"the configuration {path} is invalid"
        raise InputRejected(
            message, hint=f"correct {path}", problems=problem.problems or (problem.message,)
        ) from None


def load_settings_or_last_good(given: str | None, *, ignore_invalid: bool = False) -> tuple[Settings, str]:
    """Load the configuration, falling back to the last good one as the daemon does.

    Cleanup needs the paths and options that the daemon ran with in order to find its objects. If there is no last
    good configuration, `ignore_invalid` returns the valid ones of these instead of raising `InputRejected`.
    """
    try:
        return load_settings(given)
    except InputRejected as problem:
        path = Path(given or CONFIG)
        reasons = "; ".join((*problem.problems, problem.message))
        if documents := load_saved_documents(path):
            return parse_and_validate(documents), f"{reasons}: using the last good configuration"
        if not ignore_invalid:
            raise
        return _valid_paths_and_options(path), f"{reasons}: using its valid paths and backend options"


def _valid_paths_and_options(path: Path) -> Settings:
    try:
        documents = read_documents(path)
    except Unreadable as problem:
        documents = problem.documents
    settings = parse_valid_parts(documents)
    refused = refused_options(settings.backend_options, partial(make_context, settings))
    options = {name: given for name, given in settings.backend_options.items() if name not in refused}
    return Settings(paths=settings.paths, backend_options=options)


def _is_absent(path: Path, problem: Rejected) -> bool:
    """Check whether the only problem is a missing main file. A dangling symlink counts as an invalid file."""
    codes = [finding.code for finding in problem.findings] if isinstance(problem, Unreadable) else []
    return codes == ["configuration-missing"] and not path.is_symlink()


def all_backends(settings: Settings) -> tuple[list[Backend], list[Finding]]:
    """Create every installed backend, configured or not, followed by the publisher of the node's files.

    Each backend that cannot be created gives an error finding instead.
    """
    backends, findings = build_backends(settings, installed_names())
    published = PublishedFiles(make_context(settings, NAME), settings.paths.net)
    return [*backends, published], findings


def as_problem(problem: NetqosError) -> Problem:
    """Convert an agent error to a command error."""
    text = f"{problem.subject}: {problem.message}" if problem.subject else problem.message
    return Problem(text, hint=problem.hint)
