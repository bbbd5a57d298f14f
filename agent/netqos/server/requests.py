"""Validate status API requests: query parameters, pod references and override bodies. Failures raise `HttpError`."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping

from pydantic import TypeAdapter, ValidationError

from netqos.model.composed import PodView
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.traffic import Decision, Unit
from netqos.server.http import JSON, HttpError, Request
from netqos.server.routes import Route
from netqos.status.override_changes import Author
from netqos.status.schema import OverrideBody
from netqos.status.view import AgentView, OverrideRequest

MAX_TEXT_CHARS = 256
_DURATION = re.compile(r"(?:([0-9]{1,9})h)?(?:([0-9]{1,9})m)?(?:([0-9]{1,9}(?:\.[0-9]{1,6})?)s?)?")
_DURATION_FORMS = "seconds, or a duration such as 90s, 10m or 1h30m"
_BODY_ADAPTER = TypeAdapter(OverrideBody)
_PYDANTIC_MESSAGES = {
    "unexpected_keyword_argument": "is unknown; allowed: egress, ingress, level, ttl, reason, user",
    "missing": "is missing",
    "string_type": "must be a quoted string such as 10M, l1 or 10m",
    "float_type": "must be a number of seconds",
}

_HEADROOM_STEP = 0.03
"""The headroom moves at almost every tick. It counts as changed after this fraction of the room."""


def validate_query(request: Request, route: Route) -> dict[str, str]:
    """Check the query against the route's parameters and return it. All problems are reported together."""
    known = {parameter.name: parameter for parameter in route.query}
    problems = [f"unknown parameter {name[:40]!r}" for name in request.query if name not in known]
    for name, parameter in known.items():
        value = request.query.get(name)
        if parameter.required and not value:
            problems.append(f"parameter {name!r} is missing: {parameter.description}")
        elif value is not None and parameter.values and value not in parameter.values:
            problems.append(f"parameter {name!r} is {value[:40]!r}; allowed: {', '.join(parameter.values)}")
    if problems:
        hint = f"{route.path} takes {', '.join(known) or 'no parameters'}"
        raise HttpError(400, "bad-query", problems[0], hint=hint, problems=tuple(problems))
    return dict(request.query)


def history_filter(query: Mapping[str, str], now_s: float) -> Callable[[Decision], bool]:
    """Build the predicate for a `/v1/history` query. `now_s` is the monotonic time.

    The predicate tracks changes of contention and headroom, so call it on every decision, oldest first.
    """
    in_scope = history_scope(query, now_s)
    is_changes_only = query.get("changes") == "true"
    contention: dict[Unit, bool] = {}
    listed_headroom_bps: dict[Unit, int] = {}

    def matches(decision: Decision) -> bool:
        is_change = decision.changed or contention.get(decision.unit, False) is not decision.contention
        contention[decision.unit] = decision.contention
        moved_bps = abs(decision.headroom_bps - listed_headroom_bps.get(decision.unit, 0))
        if is_change := is_change or moved_bps > _HEADROOM_STEP * (decision.room_bps or 0):
            listed_headroom_bps[decision.unit] = decision.headroom_bps
        return in_scope(decision.unit, decision.at_s) and (is_change or not is_changes_only)

    return matches


def history_scope(query: Mapping[str, str], now_s: float) -> Callable[[Unit, float], bool]:
    """Build a predicate on shaping point and monotonic time from a `/v1/history` query."""
    after_s = earliest_s(query, now_s)
    direction = query.get("direction")
    device = query.get("device")

    def in_scope(unit: Unit, at_s: float) -> bool:
        return at_s >= after_s and direction in {None, unit.direction.value} and device in {None, unit.device}

    return in_scope


def earliest_s(query: Mapping[str, str], now_s: float) -> float:
    """Return the monotonic time that `since_s` refers to, or minus infinity without that parameter."""
    return -math.inf if "since_s" not in query else now_s - _parse_since_s(query["since_s"])


def _parse_since_s(text: str) -> float:
    if not re.fullmatch(r"[0-9]{1,9}(\.[0-9]{1,6})?", text, re.ASCII):
        message = f"parameter 'since_s' is {text[:40]!r}; expected seconds, such as 120"
        raise HttpError(400, "bad-query", message, problems=(message,))
    return float(text)


def pod_by_uid(view: AgentView, uid: str) -> PodView:
    """Find a pod by UID. Raise 404 if there is none, or 503 before the pods are known."""
    for pod in _pods(view):
        if pod.uid == uid:
            return pod
    raise _no_such_pod(uid)


def pod_by_name(view: AgentView, name: str) -> PodView:
    """Find a pod by full name or UID. Raise 409 if a terminating pod and its successor share the name."""
    pods = _pods(view)
    named = [pod for pod in pods if pod.full_name == name] or [pod for pod in pods if pod.uid == name]
    if not named:
        raise _no_such_pod(
            name, similar=[pod.full_name for pod in pods if pod.name == name.rpartition("/")[2]]
        )
    if len(named) > 1:
        raise HttpError(
            409,
            "ambiguous-pod",
            f"{name} is the name of {len(named)} pods",
            hint="use the UID instead",
            problems=tuple(f"{pod.full_name} has UID {pod.uid}" for pod in named),
        )
    return named[0]


def _no_such_pod(name: str, *, similar: list[str] | None = None) -> HttpError:
    """Build the 404 error, suggesting up to three `similar` names."""
    hint = "netqosctl pods lists the pods of this node, without those that have ended"
    if name == DOWNLOADS_UID:
        hint = "node.hostIngress sets the downloads' level; to limit one service, name its unit in a workload"
    elif similar:
        hint = f"did you mean {' or '.join(similar[:3])}?"
    return HttpError(404, "no-such-pod", f"no pod or workload {name[:300]!r} is on this node", hint=hint)


def _pods(view: AgentView) -> tuple[PodView, ...]:
    if view.composition is None:
        hint = "the daemon has just started; try again in a second"
        raise HttpError(503, "starting", "no pods are known yet", hint=hint)
    return view.composition.pods


def parse_override(request: Request) -> OverrideRequest:
    """Parse the body of a PUT. Raise 400 or 415 if it is malformed; the agent validates the values."""
    body = _parse_body(request)
    return OverrideRequest(
        egress=body.egress,
        ingress=body.ingress,
        level=body.level,
        ttl_s=_parse_ttl_s(body.ttl),
        reason=_check_text("reason", body.reason, "bad-body"),
        author_uid=request.peer_uid or 0,
        user=_check_user(body.user, "bad-body"),
    )


def parse_author(request: Request) -> Author:
    """Parse the user and the reason in the query of a DELETE."""
    return Author(
        uid=request.peer_uid or 0,
        user=_check_user(request.query.get("user", ""), "bad-query"),
        reason=_check_text("reason", request.query.get("reason", ""), "bad-query"),
    )


def _parse_body(request: Request) -> OverrideBody:
    content_type = request.headers.get("content-type", JSON).partition(";")[0].strip().lower()
    if content_type != JSON:
        hint = f"send the header Content-Type: {JSON}"
        raise HttpError(
            415, "unsupported-media-type", f"unsupported content type {content_type[:80]!r}", hint=hint
        )
    try:
        return _BODY_ADAPTER.validate_json(request.body, strict=True, extra="forbid")
    except ValidationError as error:
        problems = tuple(_describe_errors(error))
        hint = 'send a body such as {"egress": "10M", "ttl": "10m"}'
        raise HttpError(400, "bad-body", problems[0], hint=hint, problems=problems) from None


def _describe_errors(error: ValidationError) -> list[str]:
    """Format one line per invalid field, joining the errors of a union's branches into one."""
    by_field: dict[str, str] = {}
    for detail in error.errors(include_url=False, include_context=False, include_input=False):
        field = str(detail["loc"][0])[:40] if detail["loc"] else "body"
        message = _PYDANTIC_MESSAGES.get(detail["type"], str(detail["msg"])[:200])
        by_field[field] = f"{by_field[field]}, or {message}" if field in by_field else f"{field}: {message}"
    return list(by_field.values())


def _parse_ttl_s(ttl: float | str) -> float:
    if isinstance(ttl, str):
        match = _DURATION.fullmatch(ttl) if ttl else None
        if match is None:
            raise _bad_ttl(repr(ttl[:40]))
        hours, minutes, seconds = (float(part or 0) for part in match.groups())
        return hours * 3600 + minutes * 60 + seconds
    if not math.isfinite(ttl):
        raise _bad_ttl(str(ttl))
    return float(ttl)


def _bad_ttl(value: str) -> HttpError:
    message = f"ttl: {value} is not a duration; allowed: {_DURATION_FORMS}"
    return HttpError(400, "bad-body", message, hint="write it as 10m", problems=(message,))


def _check_user(text: str, code: str) -> str:
    if not text.isprintable():
        message = f"user: {text[:40]!r} contains a control character"
        raise HttpError(400, code, message, hint="give the name as one line of text", problems=(message,))
    return _check_text("user", text, code)


def _check_text(name: str, text: str, code: str) -> str:
    if len(text) > MAX_TEXT_CHARS:
        message = f"{name}: {len(text)} characters; the maximum is {MAX_TEXT_CHARS}"
        raise HttpError(400, code, message, hint="shorten it", problems=(message,))
    return text
