"""Add this host's configuration, kernel objects and `doctor` output to a report."""

from __future__ import annotations

import io
import json
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from netqos.cli.arguments import CONFIG
from netqos.cli.client import Problem
from netqos.cli.commands.base import Call
from netqos.cli.doctor import command as doctor
from netqos.cli.doctor.check import Host, Verdict, fail
from netqos.cli.report.model import Report
from netqos.cli.report.redaction import Redactor
from netqos.errors import Rejected
from netqos.sources.config_files import read_documents
from netqos.telemetry.logs import quiet_log

MAX_CHARS = 400_000
"""Per attachment: the classes of 500 pods fit."""

_POSITION = re.compile(r"[\w./-]+:\d+:\d+(?=: )")


def with_bundle(report: Report, call: Call, host: Host) -> Report:
    """Return the report with its attachments, and with credentials removed from them and from its findings."""
    redactor = Redactor()
    parts = dict(_configuration(Path(call.arguments.config or CONFIG), redactor))
    parts["netqosctl doctor"] = _doctor(call, host)
    with suppress(Problem):  # doctor reports an unreachable daemon
        status = call.client.get("/v1/status")
        parts["netqosctl status --json"] = json.dumps(status, indent=2, ensure_ascii=False)
    parts |= _kernel_objects(host)
    return replace(
        report,
        findings=[
            {key: redactor.text(value) for key, value in finding.items()} for finding in report.findings
        ],
        overrides=[{**override, "text": redactor.text(override["text"])} for override in report.overrides],
        attachments={title: _bounded(redactor.text(text)) for title, text in parts.items()},
    )


def _configuration(path: Path, redactor: Redactor) -> Iterator[tuple[str, str]]:
    try:
        documents = read_documents(path)
    except Rejected as problem:
        yield f"configuration {path}", f"left out: {problem.message}"
        return
    for name, text in documents:
        yield f"configuration {name}", redactor.configuration(text)


def _doctor(call: Call, host: Host) -> str:
    """Run the checks. The errors of an invalid configuration go to stderr, because they quote its values."""
    with quiet_log():
        all_checks = doctor.examine(call, host)
    invalid = [
        check for check in all_checks if (check.name, check.verdict) == ("configuration", Verdict.FAIL)
    ]
    checks = [check for check in all_checks if check not in invalid]
    if invalid:
        *errors, summary = invalid
        problems = [error.text for error in errors]
        hint = "these errors can quote secrets, so the report has only their positions"
        call.screen.note(summary.text, problems=problems, hint=hint)
        positions = ", ".join(match[0] for match in map(_POSITION.match, problems) if match)
        where = f" at {positions}" if positions else ""
        checks.append(fail("configuration", summary.text + where, f"for the errors, run {summary.hint}"))
    text = io.StringIO()
    doctor.show(replace(call.screen.through(text), columns=110, use_color=False), checks)
    return text.getvalue()


def _kernel_objects(host: Host) -> dict[str, str]:
    """List all qdiscs, the classes and filters of the shaped devices, and netqos's nft table but no other."""
    qdiscs = host.run("tc", "qdisc", "show") or ""
    commands: list[tuple[str, ...]] = [("ip", "-details", "link", "show"), ("tc", "-s", "qdisc", "show")]
    shaped = re.findall(r"^qdisc \S+ 4e5\w: dev (\S+) root", qdiscs, re.MULTILINE)
    commands += [("tc", "-s", "class", "show", "dev", device) for device in shaped]
    commands.append(("nft", "list", "table", "inet", "netqos"))
    failed = "the command failed: the program or the object is missing, or the user is not root"
    outputs = {" ".join(command): host.run(*command) or failed for command in commands}
    filters = [
        f"{device} {hook}:\n{text}"
        for device in re.findall(r"^qdisc clsact \S+ dev (\S+)", qdiscs, re.MULTILINE)
        for hook in ("ingress", "egress")
        if (text := host.run("tc", "filter", "show", "dev", device, hook))
    ]
    return {**outputs, "tc filter show": "\n".join(filters) or "none"}


def _bounded(text: str) -> str:
    more = len(text) - MAX_CHARS
    return text if more <= 0 else f"{text[:MAX_CHARS]}\n[{more} more characters left out]"
