"""The flags of netqos-controller."""

from __future__ import annotations

import argparse
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TypeVar
from urllib.parse import urlsplit

import netqos
from netqos.cluster.model.keys import EXEMPT_NAMESPACES, NAME
from netqos.cluster.model.placement import AUTO, Mode
from netqos.cluster.state.options import TRUSTED_CONTROLLERS, Address, Options
from netqos.errors import Rejected
from netqos.model.quantities import parse_bandwidth, strip_bit_unit
from netqos.model.texts import format_value
from netqos.parsing import scalars
from netqos.sources.environment import KUBECONFIG_DEFAULT

T = TypeVar("T")

_DESCRIPTION = "Validate pods' bandwidth, enforce quotas, write NodeSLOs and steer placement."
_EPILOG = f"""commands:
  {NAME} manifests    print the CRDs, policies, roles and webhooks
  {NAME} uninstall    remove the webhooks, then the taints and offers

example: {NAME} --config /etc/netqos/netqos.yaml --mode warn"""


def parse_flags(argv: Sequence[str]) -> Options:
    """Parse the command line. Exit with code 2 if it is invalid."""
    parser = build_parser()
    given = vars(parser.parse_args(argv))
    if "hub_kubeconfig" in given and "cluster_name" not in given:
        parser.error("--hub-kubeconfig needs --cluster-name: each cluster on a hub needs a name of its own")
    if given.get("listen", True) is None:
        parser.error("argument --listen: the webhook cannot be off; allowed: an address such as :9443")
    return Options(**given)


def build_parser() -> argparse.ArgumentParser:
    """Build the parser. A flag that is not given keeps the default of `Options`."""
    parser = argparse.ArgumentParser(
        prog=NAME,
        description=_DESCRIPTION,
        epilog=_EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        argument_default=argparse.SUPPRESS,
        allow_abbrev=False,
    )
    parser.add_argument("--version", action="version", version=f"{NAME} {netqos.__version__}")

    def add(
        flag: str, metavar: str, parse: Callable[[str], object], description: str, *, dest: str = ""
    ) -> None:
        dest = dest or flag.removeprefix("--").replace("-", "_")
        parser.add_argument(flag, metavar=metavar, type=_checked(parse), help=description, dest=dest)

    def choice(flag: str, words: Sequence[str], description: str) -> None:
        parser.add_argument(flag, choices=words, help=description)

    add("--kubeconfig", "FILE", Path, f"credentials for the API server ({KUBECONFIG_DEFAULT})")
    add(
        "--namespace",
        "NAME",
        scalars.short_name,
        "of its Lease, its Secret and the agents' Leases (netqos-system)",
    )
    add("--config", "FILE", Path, "the agent's configuration file, for the level table and custom kinds")
    add("--listen", "ADDRESS", _address, "of the webhooks (:9443)")
    add("--expander-listen", "ADDRESS", _address, "of the cluster autoscaler's gRPC expander (off)")
    add("--metrics-listen", "ADDRESS", _address, "of /metrics, /healthz and /readyz, or off (:9470)")
    add("--webhook-url", "URL", _webhook_url, "https://HOST:PORT, if the controller runs outside the cluster")
    add("--tls-dir", "DIR", Path, "serve tls.crt and tls.key from this folder instead of own certificates")
    add("--client-ca", "FILE", Path, "accept reviews only from clients with a certificate of this CA")
    add(
        "--hub-kubeconfig",
        "FILE",
        Path,
        "the API server that holds the projects and quotas of several clusters",
    )
    add("--cluster-name", "NAME", scalars.short_name, "this cluster's name in the ledgers (default)")
    choice(
        "--nodeslos", ("auto", "on", "off"), "write NodeSLOs; auto: unless Koordinator manages them (auto)"
    )
    choice(
        "--placement",
        (AUTO, *(mode.value for mode in Mode)),
        "auto: off beside Karpenter, autoscaled beside the cluster autoscaler, else strict (auto)",
    )
    add(
        "--spread-from",
        "BANDWIDTH",
        _spread_from,
        "spread pods that claim this much, or off (100M)",
        dest="spread_from_bps",
    )
    add(
        "--trusted-controllers",
        "USERS",
        _words,
        f"users whose objects are charged to their owners; patterns, with commas ({', '.join(TRUSTED_CONTROLLERS)})",
    )
    add("--max-evictions", "COUNT", _count, "in a minute, in the whole cluster (5)")
    choice(
        "--mode", ("enforce", "warn"), "warn: only warn, add no requests, evict and delete nothing (enforce)"
    )
    add(
        "--exempt-namespaces",
        "NAMES",
        _namespaces,
        f"never judged, beside its own; with commas ({', '.join(EXEMPT_NAMESPACES)})",
    )
    add(
        "--proxy-namespaces",
        "NAMES",
        _namespaces,
        "whose pods may call the webhooks for the API server, beside the exempt ones; with commas (kube-system)",
    )
    add(
        "--lease-duration",
        "DURATION",
        scalars.duration(2, 600),
        "of the leader's Lease (15s)",
        dest="lease_duration_s",
    )
    choice(
        "--log-level", ("debug", "info", "warning", "error"), "the least severe level that is logged (info)"
    )
    choice("--log-format", ("auto", "text", "json"), "auto: text on a terminal, else JSON lines (auto)")
    return parser


def _checked(parse: Callable[[str], T]) -> Callable[[str], T]:
    def convert(value: str) -> T:
        try:
            return parse(value)
        except Rejected as problem:
            raise argparse.ArgumentTypeError(problem.message) from None

    return convert


def _address(value: str) -> Address | None:
    if value == "off":
        return None
    try:
        scalars.listen_address(f"localhost{value}" if value.startswith(":") else value)
    except Rejected:
        raise Rejected(
            f"{format_value(value)} is not an address; allowed: :PORT, HOST:PORT or [IPv6]:PORT"
        ) from None
    host, _, port = value.rpartition(":")
    return Address(host.strip("[]"), int(port))


def _webhook_url(value: str) -> str:
    try:
        url = urlsplit(value)
        is_valid = url.scheme == "https" and url.hostname and url.port != 0 and url.hostname.encode("idna")
    except ValueError:
        is_valid = False
    if not is_valid:
        raise Rejected(f"{format_value(value)} is not a webhook URL; allowed: https://HOST:PORT")
    return value.rstrip("/")


def _spread_from(value: str) -> int:
    try:
        return 0 if value == "off" else parse_bandwidth(strip_bit_unit(value))
    except Rejected as problem:
        raise Rejected(f"{problem.message}; to spread no pods, write off") from None


def _words(value: str) -> tuple[str, ...]:
    return tuple(filter(None, map(str.strip, value.split(","))))


def _namespaces(value: str) -> frozenset[str]:
    return frozenset(map(scalars.short_name, _words(value)))


def _count(value: str) -> int:
    if not (value.isascii() and value.isdigit() and len(value) <= 4):
        raise Rejected(f"{format_value(value)} is not a count; allowed: 0 to 9999")
    return int(value)
