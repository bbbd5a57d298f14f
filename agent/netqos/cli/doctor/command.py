"""netqosctl doctor: check this host for missing features and conflicts."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from netqos.cli.commands.base import DONE, FAILED, Call
from netqos.cli.doctor import cni_results, daemon, firewall, host, network
from netqos.cli.doctor.check import Check, Host, Verdict, unknown
from netqos.cli.output.screen import Screen, Span
from netqos.runtime.backends.choice import EBPF, TERWAY
from netqos.telemetry.logs import quiet_log

STYLES = {Verdict.OK: "good", Verdict.WARN: "warn", Verdict.FAIL: "bad", Verdict.UNKNOWN: "dim"}


def run(call: Call) -> int:
    """Run all checks; exit with 1 if any fails."""
    with quiet_log():
        checks = examine(call, Host())
    failed = any(check.verdict is Verdict.FAIL for check in checks)
    if call.wants_json:
        listed = [
            {"name": check.name, "verdict": check.verdict.value, "text": check.text, "hint": check.hint}
            for check in checks
        ]
        call.screen.json("doctor", {"ok": not failed, "checks": listed})
    else:
        show(call.screen, checks)
    return FAILED if failed else DONE


def examine(call: Call, where: Host) -> list[Check]:
    """Run the checks in order. One that raises is reported as unknown."""
    checks, settings = daemon.configuration(call.arguments.config)
    checks = [*host.versions(where), *checks]
    daemon.ignore_counting_programs(call.client)
    uplink_checks, links = network.uplinks(settings, daemon.uplink_totals(call.client))
    chosen, names = daemon.backend_choice(settings, links, call.client)
    settings = replace(settings, backends=names)
    uses_ebpf = EBPF in settings.backends
    sees_redirects = settings.backends == (EBPF,)
    steps: list[tuple[str, Callable[[], list[Check]]]] = [
        ("daemon", lambda: daemon.daemon(call.client)),
        ("scheduling", lambda: host.scheduling(call.client.path)),
        ("rights", lambda: host.rights(where, uses_ebpf=uses_ebpf)),
        ("user namespaces", lambda: host.user_namespaces(where)),
        ("kernel options", lambda: host.kernel_options(where, uses_ebpf=uses_ebpf)),
        (firewall.NAME, lambda: firewall.saved_tables(where)),
        ("cgroups", lambda: host.cgroups(where, Path(settings.paths.cgroup))),
        (
            cni_results.NAME,
            lambda: cni_results.check(where, settings, may_have_pods=daemon.may_have_pods(call.client)),
        ),
        ("uplinks", lambda: uplink_checks),
        ("backends", lambda: [*chosen, *daemon.backends(settings, links)]),
        ("receive windows", lambda: daemon.receive_windows(call.client)),
        ("qdiscs", network.qdiscs),
        ("neighbours", lambda: network.neighbours(links, sees_redirects=sees_redirects)),
        (
            "pod network",
            lambda: network.pod_network(links.pod_network, settings.backends, daemon.bypasses(call.client)),
        ),
        ("link", lambda: daemon.protection(call.client)),
        (
            "other agents",
            lambda: network.others(where, uses_terway=TERWAY in (*names, *daemon.running(call.client))),
        ),
    ]
    # The ebpf backend has no control loop and no HTB.
    skipped = {"scheduling", "qdiscs"} if uses_ebpf else set()
    for name, step in steps:
        checks += [] if name in skipped else _run_check(name, step)
    return checks


def _run_check(name: str, step: Callable[[], list[Check]]) -> list[Check]:
    try:
        return step()
    except Exception as problem:  # noqa: BLE001 - one crashing check must not hide the others
        return [unknown(name, f"the check crashed: {type(problem).__name__}: {problem}", "please report it")]


def show(screen: Screen, checks: list[Check]) -> None:
    """Print each check with its hint, then the totals."""
    width = max(len(check.name) for check in checks)
    for check in checks:
        verdict = Span(f"{check.verdict.value:7}", STYLES[check.verdict])
        screen.prose(verdict, f" {check.name:{width}}  {check.text}", hang=width + 10)
        if check.hint:
            screen.prose(" " * (width + 10), Span(f"-> {check.hint}", "dim"), hang=width + 13)
    totals = {verdict: sum(check.verdict is verdict for check in checks) for verdict in Verdict}
    screen.line()
    screen.line(", ".join(f"{number} {verdict.value}" for verdict, number in totals.items() if number))
