"""The flags with which a managed Prometheus is reached. No message repeats a token or a header's value."""

from __future__ import annotations

import argparse
import re
import ssl
from collections.abc import Mapping
from dataclasses import dataclass, field

from netqos.cli.client import InputRejected
from netqos.cli.text_file import display_name, read_text

_HEADER = re.compile(r"([-\w!#$%&'*+.^`|~]+): *([!-~][ -~]*)", re.ASCII)


@dataclass(frozen=True, slots=True)
class Credentials:
    """The headers of each request, and the TLS settings if they are not the system's."""

    headers: Mapping[str, str] = field(default_factory=dict, repr=False)
    tls: ssl.SSLContext | None = None


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the flags."""
    parser.add_argument("--prometheus-token-file", metavar="FILE", help="a bearer token; - reads stdin")
    parser.add_argument(
        "--prometheus-header",
        metavar="'NAME: VALUE'",
        type=_header,
        action="append",
        default=[],
        help="an extra header; can be repeated",
    )
    parser.add_argument("--prometheus-ca-file", metavar="FILE", help="the CA certificates to trust, in PEM")


def _header(text: str) -> tuple[str, str]:
    if match := _HEADER.fullmatch(text):
        return match[1].title(), match[2]
    raise argparse.ArgumentTypeError("give a name and a value in ASCII, such as 'X-Scope-OrgID: shop'")


def check(arguments: argparse.Namespace) -> str:
    """Return the usage error for a flag that would have no effect, or an empty string."""
    scheme, is_url, rest = (arguments.prometheus or "").partition("://")
    has_token = arguments.prometheus_token_file is not None
    if arguments.prometheus_ca_file is not None and scheme != "https":
        return "--prometheus-ca-file needs --prometheus with an https URL"
    if not is_url and (has_token or arguments.prometheus_header):
        return "a token or a header needs --prometheus with a URL; reach a Service with kubectl port-forward"
    names = [name for name, _ in arguments.prometheus_header]
    if has_token + names.count("Authorization") + ("@" in rest.partition("/")[0]) > 1:
        return "give only one of a token file, an Authorization header and a password in the URL"
    return "--prometheus-header takes each name once" if len(set(names)) < len(names) else ""


def load(arguments: argparse.Namespace) -> Credentials:
    """Read the files that the flags name. Raises `InputRejected` if one is unusable."""
    headers = dict(arguments.prometheus_header)
    ca_file = arguments.prometheus_ca_file
    if arguments.prometheus_token_file is not None:
        headers["Authorization"] = f"Bearer {_read_token(arguments.prometheus_token_file)}"
    try:
        return Credentials(headers, ssl.create_default_context(cafile=ca_file) if ca_file else None)
    except OSError as problem:
        raise InputRejected(
            f"{ca_file} cannot be read as CA certificates: {problem.strerror}", hint="name a PEM file"
        ) from None


def _read_token(name: str) -> str:
    token = read_text(name).strip()
    if not re.fullmatch("[!-~]+", token):
        raise InputRejected(
            f"{display_name(name)} holds no bearer token; allowed: one word in ASCII",
            hint="write only the token, without 'Bearer'",
        )
    return token
