"""netqosctl limit and limits: temporary overrides."""

from __future__ import annotations

import os

from netqos.cli.client import Json, NotFound, Problem, path_of
from netqos.cli.commands.base import DONE, Call, expect_schema, print_response
from netqos.cli.output.format import rate, span
from netqos.cli.output.screen import Column, Screen, Span
from netqos.cli.output.summary import author
from netqos.status.override_changes import format_ttl

COLUMNS = (
    Column(head="pod", flexible=True),
    Column(head="level"),
    Column(head="egress", right=True),
    Column(head="ingress", right=True),
    Column(head="expires in", right=True),
    Column(head="set by", below=True),
)


def limit(call: Call) -> int:
    """Temporarily override a pod's limits or level."""
    arguments = call.arguments
    requested = {"egress": arguments.egress, "ingress": arguments.ingress, "level": arguments.level}
    body: Json = {name: value for name, value in requested.items() if value is not None}
    body["ttl"] = arguments.duration
    answer = call.client.put("/v1/overrides", body | _author_fields(call), pod=arguments.pod)
    return print_response(call, "limit", answer, show_override)


def _author_fields(call: Call) -> dict[str, str]:
    """Return the user and the reason for the trail. Under sudo the uid is always 0, so sudo's caller is the default."""
    fields = {"user": call.arguments.user or os.environ.get("SUDO_USER", ""), "reason": call.arguments.reason}
    return {name: value for name, value in fields.items() if value}


def show_override(screen: Screen, answer: Json) -> None:
    """Print the override that was set, and what it replaced."""
    changes = [f"level {answer['level']}"] if answer["level"] else []
    changes += [
        f"{direction} {_limit(answer[f'{direction}_bps'])}"
        for direction in ("egress", "ingress")
        if answer[f"{direction}_bps"] is not None
    ]
    summary = f": {', '.join(changes)} for {format_ttl(answer['ttl_s'])}"
    screen.prose(Span(answer["pod"] or answer["uid"], "head"), summary, hang=2)
    dropped = ", ".join(answer["dropped"])
    if answer["replaced"] and answer["replaced"] != dropped:
        screen.prose(f"  replaces the earlier override: {answer['replaced']}", hang=4)
    if dropped:
        screen.prose("  ", Span("dropped", "warn"), f" from the earlier override: {dropped}", hang=4)
    for reason in answer["not_enforced"]:
        screen.prose(Span("not enforced", "warn"), f": {reason}", hang=2)
    if not answer["survives_restart"]:
        screen.note("the override was not saved, so a daemon restart ends it; `netqosctl status` says why")


def limits(call: Call) -> int:
    """List the active overrides, or delete one."""
    answer = call.client.get("/v1/overrides")
    with expect_schema():
        overrides = list(answer["overrides"])
        if call.arguments.delete is not None:
            return _delete(call, overrides, call.arguments.delete)
        if call.wants_json:
            call.screen.json("limits", answer)
        elif overrides:
            call.screen.table(COLUMNS, [override_row(override) for override in overrides])
        else:
            call.screen.note("there are no overrides")
    return DONE


def _delete(call: Call, overrides: list[Json], name: str) -> int:
    """Delete an override by pod name or UID. The pod may no longer exist."""
    uids = [str(override["uid"]) for override in overrides if name in {override["pod"], override["uid"]}]
    if not uids:
        raise NotFound(f"there is no override of {name!r}", hint="netqosctl limits lists them")
    is_saved = True
    for uid in uids:
        answer = call.client.delete(path_of("overrides", uid), **_author_fields(call))
        is_saved = answer["saved"]
        if call.wants_json:
            call.screen.json("limits-delete", answer)
        else:
            call.screen.line(Span(name, "head"), ": override ended", "" if is_saved else ", but not saved")
    if not is_saved:
        raise Problem(
            "the deletion was not saved: the override returns if the daemon restarts before the state folder "
            "can be written",
            hint="`netqosctl status` says why; the daemon retries the write until it succeeds",
        )
    return DONE


def override_row(override: Json) -> list[Span | str]:
    """Return the cells of an override for `COLUMNS`."""
    return [
        override["pod"] or f"{override['uid']} (gone)",
        override["level"] or "-",
        _limit(override["egress_bps"]),
        _limit(override["ingress_bps"]),
        span(override["expires_in_s"]),
        author(override) + (f": {override['reason']}" if override["reason"] else ""),
    ]


def _limit(bps: int | None) -> str:
    return "no limit" if bps == 0 else rate(bps)
