"""netqosctl cleanup: remove everything that netqos created on this node and restore the original qdiscs.

It reconciles every installed backend, configured or not, to the empty state, then deletes the saved state. It holds the
daemon's socket meanwhile, so that no daemon can start.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from netqos.backend import Backend
from netqos.cli.client import Problem
from netqos.cli.commands.base import DONE, FAILED, Call
from netqos.cli.commands.plan import SIGNS
from netqos.cli.doctor.check import Host, Verdict
from netqos.cli.doctor.host import rights
from netqos.cli.local import all_backends, as_problem, load_settings_or_last_good
from netqos.cli.output.format import count
from netqos.cli.output.screen import Screen, Span
from netqos.errors import Fatal, NetqosError
from netqos.host.evidence.counting import CountingPrograms
from netqos.host.lock import InstanceLock
from netqos.host.pod_programs import PodPrograms
from netqos.host.state import delete_documents, documents_in
from netqos.host.windows.programs import WindowPrograms
from netqos.linux.netlink import NetlinkSocket
from netqos.linux.reader import READ_ERRORS
from netqos.model.desired import NOTHING
from netqos.model.health import Finding, Severity
from netqos.model.plan import Failure, Operation, Verb
from netqos.runtime.backends.runner import extend_deadline
from netqos.server.socket import UnixListener, is_listening
from netqos.sources.environment import is_in_cluster
from netqos.telemetry.logs import quiet_log

MAX_ROUNDS = 3
DEADLINE_S = 60.0

IGNORE_INVALID = "NETQOS_CLEANUP_IGNORE_INVALID"
"""Set by the chart's hook. It is not a flag, because the hook may run an older image, which would reject one."""

IN_CLUSTER = (
    "it runs in a DaemonSet: use helm uninstall, or with kustomize set onExit: restore "
    "(see docs/install/remove.md)"
)


@dataclass(slots=True, kw_only=True)
class CleanupResult:
    """The outcome for one backend. `problem` says why its cleanup could not run or finish."""

    backend: str
    operations: list[Operation] = field(default_factory=list)
    failures: list[Failure] = field(default_factory=list)
    findings: list[Finding] = field(default_factory=list)
    problem: str = ""

    @property
    def is_clean(self) -> bool:
        """Whether all of the backend's objects are gone."""
        return not self.problem and not self.failures


def run(call: Call) -> int:
    """Clean up the node; exit with 1 if anything may remain."""
    _need_rights()
    ignore_invalid = os.environ.get(IGNORE_INVALID) == "true"
    settings, note = load_settings_or_last_good(call.arguments.config, ignore_invalid=ignore_invalid)
    if note:
        call.screen.note(note)
    dry_run = bool(call.arguments.dry_run)
    sockets = dict.fromkeys((Path(settings.paths.socket), Path(call.client.path)))
    with quiet_log(), _exclude_daemon(sockets, bind_socket=not dry_run):
        backends, findings = all_backends(settings)
        results = [_not_loaded(finding) for finding in findings if finding.severity is Severity.ERROR]
        results += asyncio.run(_remove_filters("evidence", CountingPrograms, dry_run=dry_run))
        results += asyncio.run(_remove_filters("windows", WindowPrograms, dry_run=dry_run))
        results += asyncio.run(_clean_backends(backends, dry_run=dry_run))
        if all(cleanup.is_clean for cleanup in results):
            results += _delete_state(Path(settings.paths.state), dry_run=dry_run)
    for finding in findings:
        call.screen.note(f"{finding.subject}: {finding.message}", hint=finding.hint)
    ok = all(cleanup.is_clean for cleanup in results)
    if call.wants_json:
        call.screen.json(
            "cleanup", {"dry_run": dry_run, "ok": ok, "backends": [_as_json(cleanup) for cleanup in results]}
        )
    else:
        if dry_run:
            changes = count(sum(len(cleanup.operations) for cleanup in results), "change")
            call.screen.line(f"dry run: {changes}", "" if ok else ", and some objects would remain")
        for cleanup in results:
            _show(call.screen, cleanup, dry_run=dry_run)
    return DONE if ok else FAILED


def _not_loaded(finding: Finding) -> CleanupResult:
    """Count a backend that could not be created as failed: nothing can find or remove its objects."""
    problem = f"{finding.message}; its objects were not removed"
    return CleanupResult(backend=finding.subject.removeprefix("backend "), problem=problem)


def _need_rights() -> None:
    for check in rights(Host()):
        if check.verdict is Verdict.FAIL:
            raise Problem(f"the network cannot be configured: {check.text}", hint=check.hint)


@contextmanager
def _exclude_daemon(sockets: dict[Path, None], *, bind_socket: bool) -> Iterator[None]:
    """Fail if a daemon runs in this network namespace, whatever its paths, and keep one from starting."""
    for path in sockets:
        if is_listening(path):
            raise Problem(
                f"netqosd is running at {path} and would recreate everything",
                hint=IN_CLUSTER if is_in_cluster() else "stop it first: systemctl stop netqosd",
            )
    with ExitStack() as stack:
        try:
            stack.callback(InstanceLock().close)
        except Fatal as problem:
            raise as_problem(problem) from None
        if bind_socket:
            with suppress(Fatal):  # no daemon can start with a socket that cannot be created
                stack.callback(UnixListener(next(iter(sockets))).close)
        yield


async def _clean_backends(backends: list[Backend], *, dry_run: bool) -> list[CleanupResult]:
    """Clean up the backends in order. The published files come last, so that they outlive enforcement."""
    results = []
    for backend in backends:
        cleanup = CleanupResult(backend=backend.name)
        try:
            async with asyncio.timeout(DEADLINE_S) as deadline:
                await _clean_backend(backend, cleanup, deadline, dry_run=dry_run)
        except TimeoutError:
            cleanup.problem = f"timed out after {DEADLINE_S:g} s"
        except NetqosError as problem:
            cleanup.problem = str(problem)
        except Exception as problem:  # noqa: BLE001 - isolates the plugin, so that the other backends are cleaned up
            cleanup.problem = f"{type(problem).__name__}: {problem}"
        finally:
            await backend.close()
        results.append(cleanup)
    return results


async def _remove_filters(name: str, programs: type[PodPrograms], *, dry_run: bool) -> list[CleanupResult]:
    """Remove the filters that a killed daemon leaves on a kernel without tcx; return no result if none."""
    result = CleanupResult(backend=name)
    try:
        with closing(NetlinkSocket.route()) as route:
            devices = await programs.devices_with_filters(route)
            result.operations = [
                Operation(
                    verb=Verb.DELETE, subject=f"{programs.PURPOSE} filters on {socket.if_indextoname(index)}"
                )
                for index in devices
            ]
            if devices and not dry_run:
                await programs.remove_filters(route, devices)
                result.problem = "filters remain" if await programs.devices_with_filters(route) else ""
    except READ_ERRORS as problem:
        result.problem = str(problem)
    return [result] if result.operations or result.problem else []


def _delete_state(folder: Path, *, dry_run: bool) -> list[CleanupResult]:
    """Delete the saved state; return no result if there is none."""
    operations = [
        Operation(verb=Verb.DELETE, subject=str(document_path)) for document_path in documents_in(folder)
    ]
    result = CleanupResult(backend="state", operations=operations)
    if not dry_run:
        try:
            delete_documents(folder)
        except OSError as problem:
            result.problem = f"{problem.filename}: {problem.strerror}"
    return [result] if operations else []


async def _clean_backend(
    backend: Backend, result: CleanupResult, deadline: asyncio.Timeout, *, dry_run: bool
) -> None:
    """Plan and apply until the plan is empty, recording the outcome in `result`."""
    capabilities = await backend.probe()
    for _ in range(MAX_ROUNDS):
        plan = backend.plan(NOTHING, await backend.observe())
        result.findings = [*plan.findings]
        if not plan:
            return
        result.operations += plan.operations
        if dry_run:
            return
        extend_deadline(deadline, plan)
        applied = await backend.apply(plan)
        result.failures = list(applied.failures)
        if result.failures:
            result.findings += capabilities.findings
            return
    result.problem = f"objects remain after {MAX_ROUNDS} rounds"


def _show(screen: Screen, result: CleanupResult, *, dry_run: bool) -> None:
    summary = _summary(result, dry_run=dry_run)
    screen.prose(Span(result.backend, "head"), ": ", summary, hang=2)
    for operation in result.operations:
        detail = f"  {operation.detail}" if operation.detail else ""
        screen.prose("  ", SIGNS[operation.verb.value], f" {operation.subject}", Span(detail, "dim"), hang=6)
    for failure in result.failures:
        screen.note(f"{result.backend}: {failure.operation.subject}: {failure.message} ({failure.code})")
    if not result.is_clean:
        for finding in result.findings:
            screen.note(f"{finding.subject}: {finding.message}", hint=finding.hint)


def _summary(result: CleanupResult, *, dry_run: bool) -> Span:
    if result.problem:
        return Span(f"failed: {result.problem}", "bad")
    if result.failures:
        return Span(f"{count(len(result.failures), 'change')} failed", "bad")
    if not result.operations:
        return Span("nothing to remove", "good")
    word = "would be made" if dry_run else "made"
    return Span(f"{count(len(result.operations), 'change')} {word}", "good")


def _as_json(result: CleanupResult) -> dict[str, Any]:
    return {
        "backend": result.backend,
        "ok": result.is_clean,
        "problem": result.problem,
        "operations": [
            {"verb": operation.verb.value, "subject": operation.subject, "detail": operation.detail}
            for operation in result.operations
        ],
        "failures": [
            {"subject": failure.operation.subject, "code": failure.code, "message": failure.message}
            for failure in result.failures
        ],
    }
