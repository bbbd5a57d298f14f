"""Query Prometheus at a URL, or at a Service through the API server's proxy."""

from __future__ import annotations

import argparse
import base64
import json
import math
import re
import ssl
import urllib.request
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from http.client import HTTPException
from typing import NamedTuple
from urllib.error import HTTPError
from urllib.parse import unquote, urlencode

from netqos.cli.client import Json, NotFound, Problem, Unreachable
from netqos.cli.kubectl.access.client import Forbidden, Kubectl, name_of
from netqos.cli.kubectl.commands.recommend.credentials import Credentials
from netqos.cluster.model.documents import dig, sequence, text
from netqos.cluster.model.resources import Resource

QUERY_S = 120.0
"""The time that a query gets beyond --request-timeout, which is Prometheus's own default timeout."""

_SERVICES = Resource("", "v1", "services", "Service")
_USUAL_NAMES = ("prometheus-operated", "prometheus-server")
"""The Services of the Prometheus Operator and of the community's chart."""

_SERVICE = re.compile(r"([a-z0-9][-a-z0-9]*)/([a-z0-9][-a-z0-9]*)(?::([-a-z0-9]+))?")
_MATCHER = re.compile(r'([A-Za-z_][A-Za-z0-9_]*) *(=~|!~|!=|=) *("(?:[^"\\]|\\["\\])*"|[^"\',=]*)')
_TIMED_OUT = re.compile("time(d )?out|deadline exceeded|error trying to reach service", re.IGNORECASE)
_HINT = "give --prometheus URL or --prometheus NAMESPACE/SERVICE[:PORT]"


def address(value: str) -> str:
    """Accept an http or https URL, or NAMESPACE/SERVICE[:PORT]. The error omits the value: it may hold a password."""
    if _SERVICE.fullmatch(value) or re.fullmatch(r"https?://[^\s/?#]+(/[^\s?#]*)?", value):
        return value
    raise argparse.ArgumentTypeError(
        "give a URL such as http://localhost:9090, or a Service such as monitoring/prometheus-operated:9090"
    )


def matcher(value: str) -> str:
    """Turn LABEL=VALUE into a label matcher of PromQL, in which the value stays text. Double quotes are optional."""
    match = _MATCHER.fullmatch(value)
    if match is None:
        raise argparse.ArgumentTypeError(
            f"{value!r} is no label matcher; give one for each flag, such as cluster=prod or cluster=~eu-.*"
        )
    label, operator, given = match.groups()
    content = json.loads(given, strict=False) if given.startswith('"') else given
    return f"{label}{operator}{json.dumps(content, ensure_ascii=False)}"


class Series(NamedTuple):
    """One series of a query's result, with at least one sample."""

    labels: Json
    times_s: tuple[float, ...]
    values: tuple[float, ...]


class Prometheus:
    """Evaluates queries."""

    def __init__(self, kubectl: Kubectl, given: str | None, credentials: Credentials | None = None) -> None:
        """Use the `address` that was given, or else find the cluster's only Prometheus."""
        self._get: Callable[[str], str]
        if given and "://" in given:
            self._get = partial(
                _get_url,
                given.rstrip("/"),
                credentials=credentials or Credentials(),
                timeout_s=kubectl.timeout_s + QUERY_S,
            )
        else:
            service = _with_port(kubectl, given or _find_service(kubectl))
            self._get = partial(_get_proxied, kubectl, service)

    def query(self, expression: str, *, time_s: int | None = None) -> list[Series]:
        """Evaluate an expression at one time, by default now."""
        return self._ask("query", query=expression, **({} if time_s is None else {"time": time_s}))

    def query_range(self, expression: str, times_s: range) -> list[Series]:
        """Evaluate an expression at several times."""
        return self._ask(
            "query_range", query=expression, start=times_s[0], end=times_s[-1], step=times_s.step
        )

    def _ask(self, route: str, **parameters: object) -> list[Series]:
        """Return the series whose values are finite. An incomplete result is an error."""
        body = self._get(f"/api/v1/{route}?{urlencode(parameters)}")
        try:
            answer = json.loads(body)
            series = [_series(raw_series) for raw_series in answer["data"]["result"]]
        except (ValueError, LookupError, TypeError):
            raise Problem(f"expected a query result from Prometheus, got {body[:60]!r}", hint=_HINT) from None
        if warnings := sequence(answer, "warnings"):
            raise Problem(
                f"Prometheus may have left out data: {warnings[0]}", hint="correct that and try again"
            )
        return [time_series for time_series in series if math.isfinite(sum(time_series.values))]


def _series(result: Json) -> Series:
    times_s, values = zip(*(result["values"] if "values" in result else [result["value"]]), strict=True)
    return Series(dict(result["metric"]), times_s, tuple(map(float, values)))


def _get_url(base: str, path: str, *, credentials: Credentials, timeout_s: float) -> str:
    """Send a GET. A user and password in the URL become basic authentication, and appear in no message."""
    scheme, _, rest = base.partition("://")
    authority, slash, prefix = rest.partition("/")
    user, _, host = authority.rpartition("@")
    url = f"{scheme}://{host}{slash}{prefix}"
    try:
        request = urllib.request.Request(url + path)  # noqa: S310 `address` allows only http and https
        for name, value in credentials.headers.items():
            request.add_unredirected_header(name, value)  # a redirect may lead to another host
        if user:
            token = base64.b64encode(unquote(user).encode()).decode()
            request.add_unredirected_header("Authorization", f"Basic {token}")
        timeout = timeout_s if math.isfinite(timeout_s) else None
        with urllib.request.urlopen(request, timeout=timeout, context=credentials.tls) as reply:  # noqa: S310 as above
            return str(reply.read().decode(errors="replace"))
    except HTTPError as error:
        detail = error.reason
        with error, suppress(OSError, HTTPException):  # the body may be cut short
            detail = error.read(300).decode(errors="replace").strip()
        hint = "check the URL; if a query was too large, give -n or a shorter --window"
        if error.code in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}:
            hint = "give valid credentials with --prometheus-token-file or --prometheus-header"
        raise Problem(f"Prometheus at {url} responded with {error.code}: {detail}", hint=hint) from None
    except (OSError, HTTPException, ValueError) as error:
        reason = getattr(error, "reason", error)
        is_untrusted = isinstance(reason, ssl.SSLCertVerificationError)
        hint = "check the host name, and give its CA with --prometheus-ca-file" if is_untrusted else _HINT
        raise Unreachable(f"cannot reach Prometheus at {url}: {reason}", hint=hint) from None


def _find_service(kubectl: Kubectl) -> str:
    try:
        services = [
            f"{text(service, 'metadata', 'namespace')}/{name_of(service)}"
            for name in _USUAL_NAMES
            for service in kubectl.items(_SERVICES, fieldSelector=f"metadata.name={name}")
        ]
    except Forbidden:
        raise Forbidden("you may not list Services to find Prometheus", hint=_HINT) from None
    if not services:
        raise NotFound(f"no Service is named {' or '.join(_USUAL_NAMES)}", hint=_HINT)
    if len(services) > 1:
        raise Problem(f"several Services could be Prometheus: {', '.join(services)}", hint=_HINT)
    return services[0]


def _get_proxied(kubectl: Kubectl, service: tuple[str, str, str], path: str) -> str:
    """Send a GET through the API server, which a managed control plane's firewall often keeps from the pods."""
    namespace, name, port = service
    try:
        return kubectl.raw("get", f"{_SERVICES.path(name, namespace)}:{port}/proxy{path}", extra_s=QUERY_S)
    except Problem as problem:
        if not isinstance(problem, Unreachable) and not _TIMED_OUT.search(problem.message):
            raise
        raise type(problem)(
            f"no answer from Service {namespace}/{name} through the API server: {problem.message}",
            hint=f"run `kubectl -n {namespace} port-forward service/{name} 9090:{port}`, "
            "and give --prometheus http://localhost:9090",
        ) from None


def _with_port(kubectl: Kubectl, service: str) -> tuple[str, str, str]:
    """Return a Service's namespace, name and port, by default its first."""
    namespace, _, rest = service.partition("/")
    name, _, port = rest.partition(":")
    path = _SERVICES.path(name, namespace)
    if not port:
        ports = sequence(kubectl.get(path), "spec", "ports")
        if not ports:
            raise Problem(f"Service {service} has no port", hint=_HINT)
        port = str(dig(ports[0], "port"))
    return namespace, name, port
