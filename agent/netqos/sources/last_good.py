"""Parse the configuration files and decide which configuration is active.

Valid files are accepted; invalid ones leave the last good configuration active. Settings that need a restart keep
their start-up values, and a finding names them.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from netqos.errors import Rejected
from netqos.model.health import Finding, error, warning
from netqos.model.inputs import Freshness, SourceState
from netqos.parsing.issues import InvalidConfiguration
from netqos.settings.values import Settings
from netqos.sources.base import Snapshot
from netqos.sources.config_files import Documents, Unreadable, ignored_files, read_documents

Parse = Callable[[Sequence[tuple[str, str]]], Settings]


@dataclass(frozen=True, slots=True, kw_only=True)
class ReadResult:
    """The result of one read: the texts and their settings, or `problem`. `findings` are about the read itself."""

    documents: Documents = ()
    settings: Settings | None = None
    problem: Rejected | None = None
    findings: tuple[Finding, ...] = ()


class Reader:
    """Reads one configuration repeatedly, parsing it only when the texts change."""

    def __init__(self, path: Path, parse: Parse) -> None:
        """`path` is the main file."""
        self._path = path.absolute()
        self._parse = parse
        self._last = ReadResult()

    def read(self) -> ReadResult:
        """Read and parse the files without raising."""
        return self.parse(self.read_texts())

    def read_texts(self) -> ReadResult:
        """Read the files, and leave `settings` unset. This is the part that waits for the file system."""
        findings = ignored_files(self._path)
        try:
            return ReadResult(documents=read_documents(self._path), findings=findings)
        except Unreadable as problem:
            return ReadResult(problem=problem, findings=findings)

    def parse(self, texts: ReadResult) -> ReadResult:
        """Parse the result of `read_texts`. An unreadable file does not hide the errors in the others."""
        problem = texts.problem
        if not isinstance(problem, Unreadable):
            return replace(self._parsed(texts.documents), findings=texts.findings)
        others = self._parsed(problem.documents).problem if problem.documents else None
        return replace(texts, problem=_combine(problem, others))

    def _parsed(self, documents: Documents) -> ReadResult:
        if documents != self._last.documents:
            try:
                self._last = ReadResult(documents=documents, settings=self._parse(documents))
            except Rejected as problem:
                self._last = ReadResult(documents=documents, problem=problem)
        return self._last


def read_settings(path: Path, parse: Parse) -> Settings:
    """Return the settings, or raise `Rejected` with every problem in the files."""
    reading = Reader(path, parse).read()
    if reading.settings is None:
        raise reading.problem or Rejected("the configuration was not read")
    return reading.settings


def findings_of(problem: Rejected) -> tuple[Finding, ...]:
    """Convert each problem of a rejected configuration into a finding with its location."""
    match problem:
        case Unreadable():
            return problem.findings
        case InvalidConfiguration():
            return tuple(
                error(
                    "configuration-invalid",
                    f"{located_problem.file} line {located_problem.line}",
                    f"{located_problem.path}: {located_problem.message}"
                    if located_problem.path
                    else located_problem.message,
                    hint=located_problem.hint,
                )
                for located_problem in problem.located
            )
        case _:
            return (error("configuration-invalid", problem.subject, problem.message, hint=problem.hint),)


def _combine(unreadable: Unreadable, others: Rejected | None) -> Unreadable:
    if others is None:
        return unreadable
    return Unreadable(
        (*unreadable.findings, *findings_of(others)),
        problems=(*unreadable.problems, *(others.problems or (str(others),))),
        documents=unreadable.documents,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Configuration:
    """The active settings and their source texts, which are saved for the next start."""

    settings: Settings
    documents: Documents


class LastGoodTracker:
    """Tracks the last good configuration across reads. No I/O; time is passed in."""

    def __init__(self, name: str, *, parse: Parse, saved: Documents) -> None:
        """`name` is the main file's name, for findings. `saved` are the texts accepted before the restart."""
        self._name = name
        self._parse = parse
        self._saved = saved
        self._started: Settings | None = None
        self._good: Configuration | None = None
        self._is_from_checkpoint = False
        self._accepted_s: float | None = None
        self.state = SourceState(freshness=Freshness.WAITING)

    def judge(self, reading: ReadResult, *, now_s: float) -> Snapshot[Configuration]:
        """Return the active configuration after a read. Raise the read's problem if there has never been a good one.

        The snapshot carries the time of acceptance, so equal reads give equal snapshots. `state` carries the time of
        the last valid read.
        """
        if reading.settings is None:
            return self._keep_last_good(
                reading, reading.problem or Rejected("the configuration was not read")
            )
        return self._accept(reading, reading.settings, now_s)

    def _accept(self, reading: ReadResult, settings: Settings, now_s: float) -> Snapshot[Configuration]:
        self._started = self._started or settings
        kept, changed = keep_restart_only_settings(self._started, settings)
        good = Configuration(settings=kept, documents=reading.documents)
        if good != self._good or self.state.freshness is not Freshness.FRESH:
            self._accepted_s = now_s
        self._good = good
        self._is_from_checkpoint = False
        self.state = SourceState(freshness=Freshness.FRESH, since_s=now_s)
        findings = (*reading.findings, *((_restart_needed(self._name, changed),) if changed else ()))
        return Snapshot(value=good, state=replace(self.state, since_s=self._accepted_s), findings=findings)

    def _keep_last_good(self, reading: ReadResult, problem: Rejected) -> Snapshot[Configuration]:
        good = self._good or self._load_saved(problem)
        self.state = SourceState(
            freshness=Freshness.STALE,
            since_s=self.state.since_s,
            detail="using the last good configuration",
        )
        findings = (*reading.findings, *findings_of(problem))
        if self._is_from_checkpoint:
            findings = (*findings, _using_saved_finding(self._name))
        return Snapshot(value=good, state=replace(self.state, since_s=self._accepted_s), findings=findings)

    def _load_saved(self, problem: Rejected) -> Configuration:
        """Fall back to the configuration saved before the restart, or raise `problem`."""
        if not self._saved:
            raise problem
        try:
            settings = self._parse(self._saved)
        except Rejected:
            raise problem from None
        self._started = settings
        self._good = Configuration(settings=settings, documents=self._saved)
        self._is_from_checkpoint = True
        return self._good


def keep_restart_only_settings(started: Settings, newer: Settings) -> tuple[Settings, tuple[str, ...]]:
    """Return `newer` with the restart-only settings of `started`, and the keys that differ."""
    kept = replace(
        newer,
        node_name=started.node_name,
        paths=started.paths,
        metrics_listen=started.metrics_listen,
        kubernetes=replace(started.kubernetes, annotations=newer.kubernetes.annotations),
    )
    pairs = {
        "node.name": (newer.node_name, kept.node_name),
        "paths": (newer.paths, kept.paths),
        "metrics.listen": (newer.metrics_listen, kept.metrics_listen),
        "kubernetes": (newer.kubernetes, kept.kubernetes),
    }
    return kept, tuple(key for key, (desired, active) in pairs.items() if desired != active)


def _restart_needed(name: str, changed: tuple[str, ...]) -> Finding:
    return warning(
        "restart-needed",
        name,
        f"these settings changed but take effect only after a restart: {', '.join(changed)}",
        hint="restart netqosd (shaping continues meanwhile), or revert the change",
    )


def _using_saved_finding(name: str) -> Finding:
    return warning(
        "configuration-remembered",
        name,
        "the files were invalid at start-up; using the last configuration that was accepted before",
        hint="correct the files; they are applied as soon as they are valid",
    )
