"""The modes of netqosd: check the configuration, show a plan, reconcile once, or serve.

Each mode returns its exit code. `check_config`, `dry_run` and `once` also return the text to print.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path

from netqos.errors import Rejected
from netqos.host.clock import SystemClock
from netqos.host.lock import InstanceLock
from netqos.model.composed import Composition
from netqos.model.health import Finding, Severity, error
from netqos.model.levels import Direction
from netqos.model.plan import ApplyResult, Plan
from netqos.model.quantities import format_bandwidth
from netqos.runtime.backends.registry import build_backends
from netqos.runtime.inputs.host_facts import HostFacts
from netqos.runtime.inputs.kubernetes import KubeSources, check_kube_credentials, make_kube_sources
from netqos.runtime.startup import supervisor
from netqos.runtime.startup.validation import config_warnings, parse_and_validate
from netqos.runtime.startup.wiring import Components, Hooks, make_components
from netqos.settings.values import Settings
from netqos.sources.environment import is_in_cluster, resolve_kubernetes_auto
from netqos.sources.last_good import Reader, read_settings
from netqos.status.findings.repeats import merge_subjects
from netqos.telemetry.logs import quiet_log

DONE = 0
FAILED = 1
REJECTED = 5

Outcome = tuple[int, str]


def check_config(config: Path) -> Outcome:
    """Report every error in the configuration files, or else the warnings about them.

    Valid files still give `FAILED` if a backend cannot be created on this host or the Kubernetes credentials are
    unusable.
    """
    reading = Reader(config, parse_and_validate).read()
    settings = reading.settings
    if settings is None:
        rejection = reading.problem or Rejected("the configuration was not read")
        lines = rejection.problems or (str(rejection),)
        return REJECTED, "\n".join((*lines, *_lines(reading.findings)))
    _, backend_findings = build_backends(settings, settings.backends)
    in_cluster = is_in_cluster()
    credential_findings = check_kube_credentials(
        resolve_kubernetes_auto(settings, in_cluster=in_cluster), in_cluster=in_cluster
    )
    findings = (*reading.findings, *config_warnings(settings), *backend_findings, *credential_findings)
    is_failed = any(finding.severity is Severity.ERROR for finding in findings)
    lines = (f"{config}: the configuration is valid", *_lines(findings))
    return FAILED if is_failed else DONE, "\n".join(lines)


def dry_run(config: Path) -> Outcome:
    """Show what one reconcile would change. Return `FAILED` if `once` would report an error."""
    with quiet_log():
        return asyncio.run(_dry_run(_read(config)))


def once(config: Path) -> Outcome:
    """Reconcile once and exit, leaving the enforcement in place."""
    with quiet_log():
        return asyncio.run(_once(_read(config)))


def serve(config: Path) -> int:
    """Run the daemon until it is asked to stop."""
    asyncio.run(supervisor.serve(config))
    return DONE


def _read(config: Path) -> Settings:
    return read_settings(config, parse_and_validate)


async def _dry_run(settings: Settings) -> Outcome:
    parts, _, source_findings = await _read_inputs(settings)
    try:
        plans = await parts.reconciler.preview()
    finally:
        await parts.reconciler.close()
    findings = [
        *source_findings,
        *_input_findings(parts),
        *(finding for plan in plans for finding in plan.findings),
    ]
    return _dry_run_result(plans, findings, parts.reconciler.composition)


def _dry_run_result(
    plans: Sequence[Plan], findings: Sequence[Finding], composition: Composition | None = None
) -> Outcome:
    """Format a dry run: a summary, the changes, then the findings."""
    lines = [line for plan in plans for line in _plan_lines(plan)]
    if lines and composition is not None:
        lines.insert(0, _scope(composition))
    code = DONE if _has_no_error(findings) else FAILED
    return code, "\n".join((_summary(plans, findings), *lines, *_lines(findings)))


def _scope(composition: Composition) -> str:
    """Name the uplinks, the totals and the number of pods and workloads that the changes are for."""
    desired = composition.desired
    totals = []
    for direction in Direction:
        bps = desired.directions[direction].total_bps
        totals.append(f"{direction.pod_word} {format_bandwidth(bps) if bps else 'unknown'}")
    uplinks = ", ".join(uplink.name for uplink in desired.uplinks) or "none"
    return f"  uplinks: {uplinks}; totals: {', '.join(totals)}; pods and workloads: {len(composition.pods)}"


def _summary(plans: Sequence[Plan], findings: Sequence[Finding]) -> str:
    """Count the changes and problems. An error may hide changes, so "nothing to change" requires that there is none."""
    verbs = Counter(operation.verb.value for plan in plans for operation in plan.operations)
    if not verbs:
        return (
            "nothing to change" if _has_no_error(findings) else "cannot determine the changes, see the errors"
        )
    severities = Counter(finding.severity for finding in set(findings))
    changes = ", ".join(
        f"{verb} {number} object{'s' if number > 1 else ''}" for verb, number in verbs.items()
    )
    problems = [
        f"{severities[severity]} {severity.value}{'s' if severities[severity] > 1 else ''}"
        for severity in (Severity.ERROR, Severity.WARNING)
        if severities[severity]
    ]
    return f"dry run: would {changes}; {', '.join(problems) or 'no problems'}"


async def _once(settings: Settings) -> Outcome:
    lock = InstanceLock()
    parts, kube, source_findings = await _read_inputs(settings)
    try:
        results = await parts.reconciler.run_pass()
        views = [runner.view() for runner in parts.reconciler.all_runners().values()]
        if (last_good := parts.reconciler.last_good_to_save()) is not None:
            await asyncio.to_thread(parts.checkpoints.last_good.save, last_good)
        if kube is not None:
            await asyncio.to_thread(kube.save, at_end=True)
    finally:
        await parts.reconciler.close()
        lock.close()
    findings = [
        *lock.findings,
        *parts.state.findings,
        *source_findings,
        *_input_findings(parts),
        *(finding for view in views for finding in view.findings),
    ]
    is_good = all(result.ok for result in results.values()) and _has_no_error(findings)
    lines = [_result_line(name, result) for name, result in results.items()]
    return DONE if is_good else FAILED, "\n".join((*lines, *_lines(findings)))


async def _read_inputs(settings: Settings) -> tuple[Components, KubeSources | None, list[Finding]]:
    """Build the components and read every input once. Also return the stopped Kubernetes sources and their findings."""
    settings = resolve_kubernetes_auto(settings, in_cluster=is_in_cluster())
    parts = make_components(settings, SystemClock(), Hooks())
    host = HostFacts(parts.node, settings, parts.clock)
    await host.read(parts.inputs)
    kube = make_kube_sources(parts, host, settings)
    if kube is None:
        return parts, None, []
    kube.start(parts.inputs)
    try:
        await kube.first()
        source_findings = _source_findings(kube)  # before stopping: a stopped source looks unreachable
    finally:
        kube.stop()
    return parts, kube, source_findings


def _source_findings(kube: KubeSources) -> list[Finding]:
    """Return the sources' findings. A source that did not deliver is an error, as this pass lacks its data."""
    missing = {f"source {name}": detail for name, detail in kube.undelivered().items()}
    errors = [
        error(
            "source-missing",
            subject,
            f"no data in time ({detail}): using any saved state; changes that depend on it are deferred",
            hint="check that the API server is reachable and the service account has its permissions",
        )
        for subject, detail in missing.items()
    ]
    return [*errors, *(finding for finding in kube.findings() if finding.subject not in missing)]


def _input_findings(parts: Components) -> list[Finding]:
    """Return the findings about the inputs, node-wide ones first."""
    composition = parts.reconciler.composition
    pods = composition.pods if composition is not None else ()
    return [*parts.reconciler.findings(), *(finding for pod in pods for finding in pod.findings)]


def _has_no_error(findings: Iterable[Finding]) -> bool:
    return not any(finding.severity is Severity.ERROR for finding in findings)


def _plan_lines(plan: Plan) -> list[str]:
    return [
        f"{plan.backend}: {operation.verb.value} {operation.subject}"
        f"{': ' + operation.detail if operation.detail else ''}"
        for operation in plan.operations
    ]


def _result_line(name: str, result: ApplyResult) -> str:
    failed = f", {len(result.failures)} failed" if result.failures else ""
    return f"{name}: {result.applied} written{failed}"


def _lines(findings: Iterable[Finding]) -> list[str]:
    """Format findings, with one line for those that differ only in their subject."""
    merged = merge_subjects(
        (finding.subject, (finding.severity, finding.message, finding.hint)) for finding in findings
    )
    return [
        f"{severity.value}: {subjects}: {message}" + (f" ({hint})" if hint else "")
        for (severity, message, hint), subjects in merged.items()
    ]
