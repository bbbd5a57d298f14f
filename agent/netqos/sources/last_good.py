"""Which configuration is in force after each reading of the files. No I/O; time is passed in.

A reading that is right is accepted; one that is not leaves the last good one in force. What a running daemon cannot
change stays as it was at the start, and a finding names it.

One look at the configuration's files: what they mean, or everything that is wrong with them.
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
class Reading:
    """One reading of the files: their texts and settings, or `problem`. `findings` are about the reading itself."""

    documents: Documents = ()
    settings: Settings | None = None
    problem: Rejected | None = None
    findings: tuple[Finding, ...] = ()


class Reader:
    """Reads the files of one configuration again and again; texts that are as before are not parsed again."""

    def __init__(self, path: Path, parse: Parse) -> None:
        """`path` is the main file's."""
        self._path = path.absolute()
        self._parse = parse
        self._last = Reading()

    def read(self) -> Reading:
        """Never raises `Rejected`. Where some files cannot be read, what is wrong in the others is told with it."""
        findings = ignored_files(self._path)
        try:
            return replace(self._parsed(read_documents(self._path)), findings=findings)
        except Unreadable as problem:
            others = self._parsed(problem.documents).problem if problem.documents else None
            return Reading(problem=_together(problem, others), findings=findings)

    def _parsed(self, documents: Documents) -> Reading:
        if documents != self._last.documents:
            try:
                self._last = Reading(documents=documents, settings=self._parse(documents))
            except Rejected as problem:
                self._last = Reading(documents=documents, problem=problem)
        return self._last


def read_settings(path: Path, parse: Parse) -> Settings:
    """The settings of the files; `Rejected` with everything that is wrong with them."""
    reading = Reader(path, parse).read()
    if reading.settings is None:
        raise reading.problem or Rejected("the configuration was not read")
    return reading.settings


def findings_of(problem: Rejected) -> tuple[Finding, ...]:
    """Every problem of a refused reading as a finding with its place."""
    match problem:
        case Unreadable():
            return problem.findings
        case InvalidConfiguration():
            return tuple(
                error(
                    "configuration-invalid",
                    f"{one.file} line {one.line}",
                    f"{one.path}: {one.message}" if one.path else one.message,
                    hint=one.hint,
                )
                for one in problem.located
            )
        case _:
            return (error("configuration-invalid", problem.subject, problem.message, hint=problem.hint),)


def _together(unreadable: Unreadable, others: Rejected | None) -> Unreadable:
    if others is None:
        return unreadable
    return Unreadable(
        (*unreadable.findings, *findings_of(others)),
        problems=(*unreadable.problems, *(others.problems or (str(others),))),
        documents=unreadable.documents,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Configuration:
    """Settings in force, and the texts that they were read from (to be kept for the next start)."""

    settings: Settings
    documents: Documents


class Acceptance:
    """Judges reading after reading."""

    def __init__(self, name: str, *, parse: Parse, remembered: Documents) -> None:
        """`name` is the main file's, for findings; `remembered` are the texts accepted before the restart, if any."""
        self._name = name
        self._parse = parse
        self._remembered = remembered
        self._started: Settings | None = None
        self._good: Configuration | None = None
        self._is_remembered = False
        self._accepted_s: float | None = None
        self.state = SourceState(freshness=Freshness.WAITING)

    def judge(self, reading: Reading, *, now_s: float) -> Snapshot[Configuration]:
        """What is in force now. Raises the reading's problem where nothing has ever been right.

        The snapshot's time is that of the acceptance, so that equal readings give equal snapshots; `state` has that
        of the last reading that was right.
        """
        if reading.settings is None:
            return self._keep(reading, reading.problem or Rejected("the configuration was not read"))
        return self._accept(reading, reading.settings, now_s)

    def _accept(self, reading: Reading, settings: Settings, now_s: float) -> Snapshot[Configuration]:
        self._started = self._started or settings
        kept, changed = keep_started(self._started, settings)
        good = Configuration(settings=kept, documents=reading.documents)
        if good != self._good or self.state.freshness is not Freshness.FRESH:
            self._accepted_s = now_s
        self._good, self._is_remembered = good, False
        self.state = SourceState(freshness=Freshness.FRESH, since_s=now_s)
        findings = (*reading.findings, *((_restart_needed(self._name, changed),) if changed else ()))
        return Snapshot(value=good, state=replace(self.state, since_s=self._accepted_s), findings=findings)

    def _keep(self, reading: Reading, problem: Rejected) -> Snapshot[Configuration]:
        good = self._good or self._remember(problem)
        self.state = SourceState(
            freshness=Freshness.STALE,
            since_s=self.state.since_s,
            detail="the last good configuration is in force",
        )
        findings = (*reading.findings, *findings_of(problem))
        if self._is_remembered:
            findings = (*findings, _remembered_in_force(self._name))
        return Snapshot(value=good, state=replace(self.state, since_s=self._accepted_s), findings=findings)

    def _remember(self, problem: Rejected) -> Configuration:
        """What was in force before the restart, the files being broken."""
        if not self._remembered:
            raise problem
        try:
            settings = self._parse(self._remembered)
        except Rejected:
            raise problem from None
        self._started = settings
        self._good = Configuration(settings=settings, documents=self._remembered)
        self._is_remembered = True
        return self._good


def keep_started(started: Settings, newer: Settings) -> tuple[Settings, tuple[str, ...]]:
    """The newer settings with what needs a restart as it was at the start; the keys that would differ."""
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
    return kept, tuple(key for key, (asked, given) in pairs.items() if asked != given)


def _restart_needed(name: str, changed: tuple[str, ...]) -> Finding:
    return warning(
        "restart-needed",
        name,
        f"changed, but a running daemon keeps what it was started with: {', '.join(changed)}",
        hint="restart netqosd (shaping stays meanwhile), or change it back",
    )


def _remembered_in_force(name: str) -> Finding:
    return warning(
        "configuration-remembered",
        name,
        "the files were broken at the start, so the configuration that was accepted before it is in force",
        hint="correct the files; they are taken as soon as they are right",
    )
