"""Entry point and arguments of kubectl-netqos."""

from __future__ import annotations

import argparse
import os
import re
import sys
from collections.abc import Sequence

from netqos import __version__
from netqos.cli import values
from netqos.cli.client import Problem
from netqos.cli.interrupts import INTERRUPTED
from netqos.cli.kubectl import ledgers, pods, status
from netqos.cli.kubectl.access import Kubectl
from netqos.cli.kubectl.session import WIDTH, Session
from netqos.cli.output.screen import Screen, handle_broken_pipe

_CONNECTION = ("kubeconfig", "context", "cluster", "user", "as", "as-group")
_NAME = re.compile(r"[a-z0-9]([-a-z0-9.]*[a-z0-9])?")
_COMMANDS = {
    "status": (status.run, "show each node's capacity, load and findings", "-o wide"),
    "top": (pods.top, "list pods by their current rates, once", "-A"),
    "explain": (pods.explain, "explain a pod's limits, or why it is Pending", "web-0 -n shop"),
    "limit": (pods.limit, "temporarily override a pod's limits or level", "web-0 --egress 10M --for 10m"),
    "quota": (ledgers.quota, "show the quotas and their usage", "-n shop"),
    "domains": (ledgers.domains, "show the network domains and their usage", "-o yaml"),
}


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command and return its exit status."""
    arguments = _parse(argv)
    screen = Screen.of_terminal("auto")
    screen.columns = None if arguments.output == "wide" else screen.columns or WIDTH
    kubectl = Kubectl(
        flags=tuple(f"--{name}={value}" for name in _CONNECTION for value in getattr(arguments, name, ())),
        agent_namespace=arguments.agent_namespace,
        timeout_s=arguments.request_timeout,
    )
    session = Session(arguments=arguments, kubectl=kubectl, screen=screen)
    try:
        code = _COMMANDS[arguments.command][0](session)
        screen.out.flush()
    except Problem as problem:
        session.note(f"error: {problem.message}")
        if problem.hint:
            session.note(f"  {problem.hint}")
        return problem.code
    except BrokenPipeError:
        return handle_broken_pipe()
    except KeyboardInterrupt:
        return INTERRUPTED
    return code


def _parse(argv: Sequence[str] | None) -> argparse.Namespace:
    common = _common()
    parser = argparse.ArgumentParser(
        prog="kubectl netqos",
        description="Inspect netqos across a cluster, with your own rights.",
        epilog="example: kubectl netqos status",
        parents=[common],
    )
    parser.add_argument("--version", action="version", version=f"kubectl-netqos {__version__}")
    commands = parser.add_subparsers(dest="command", required=True, metavar="COMMAND")
    sub = {
        name: commands.add_parser(
            name,
            help=about,
            description=about,
            epilog=f"example: kubectl netqos {name} {example}",
            parents=[common],
        )
        for name, (_, about, example) in _COMMANDS.items()
    }
    sub["status"].add_argument("nodes", nargs="*", metavar="NODE", type=_name, help="only these nodes")
    for name in ("quota", "domains"):
        sub[name].add_argument("names", nargs="*", metavar="NAME", type=_name, help="only these")
    sub["top"].add_argument("--node", type=_name, help="only pods on this node")
    sub["top"].add_argument("-l", "--selector", default="", help="only pods with these labels")
    for name in ("explain", "limit"):
        sub[name].add_argument("pod", metavar="POD", type=_pod, help="NAME, pod/NAME or NAMESPACE/NAME")
    for name in ("--egress", "--ingress"):
        sub["limit"].add_argument(
            name, type=values.bandwidth, help="bits per second, such as 10M; 0: no limit"
        )
    sub["limit"].add_argument("--level", type=str.lower, choices=("l0", "l1", "l2"), help="the pod's level")
    sub["limit"].add_argument("--for", metavar="TIME", type=_duration, help="default 10m; at most 24h")
    sub["limit"].add_argument("--reason", help="why; recorded in the log, history and Event")
    sub["limit"].add_argument("--delete", action="store_true", help="end the pod's override now")
    arguments = parser.parse_args(argv)
    defaults = {
        "namespace": "",
        "all_namespaces": False,
        "output": "",
        "request_timeout": 15.0,
        "agent_namespace": os.environ.get("NETQOS_NAMESPACE") or "netqos-system",
    }
    arguments = argparse.Namespace(**(defaults | vars(arguments)))
    if arguments.command == "limit":
        _check_limit(sub["limit"], arguments)
    if arguments.command in {"explain", "limit"} and arguments.all_namespaces:
        sub[arguments.command].error("a pod cannot be found by name across all namespaces: give -n")
    return arguments


def _check_limit(parser: argparse.ArgumentParser, arguments: argparse.Namespace) -> None:
    has_value = {arguments.egress, arguments.ingress, arguments.level} != {None}
    if arguments.delete and (has_value or getattr(arguments, "for")):
        parser.error("--delete ends the whole override: omit --egress, --ingress, --level and --for")
    if not (arguments.delete or has_value):
        parser.error("nothing to override: give --egress, --ingress or --level")


def _common() -> argparse.ArgumentParser:
    """Build the flags that may stand before or after the command. A default would overwrite the earlier value."""
    parser = argparse.ArgumentParser(add_help=False, argument_default=argparse.SUPPRESS)
    parser.add_argument("-n", "--namespace", type=_name, help="the namespace of the pods")
    parser.add_argument("-A", "--all-namespaces", action="store_true", help="all namespaces")
    parser.add_argument("-o", "--output", choices=("json", "yaml", "wide"), help="the output format")
    for name in _CONNECTION:
        parser.add_argument(f"--{name}", dest=name, action="append", help="as in kubectl")

    parser.add_argument(
        "--request-timeout", metavar="TIME", type=values.time_span, help="for each request (default: 15s)"
    )
    parser.add_argument(
        "--agent-namespace", type=_name, help="default: $NETQOS_NAMESPACE, else netqos-system"
    )
    return parser


def _name(text: str) -> str:
    if not _NAME.fullmatch(text):
        raise argparse.ArgumentTypeError(f"{text!r} is not a Kubernetes name: use a-z, 0-9, '-' and '.'")
    return text


def _pod(text: str) -> str:
    """Read `pod/NAME` as kubectl does; a namespace of that name needs `-n`."""
    return "/".join(_name(part) for part in re.sub(r"^(po|pods?)/", "", text).split("/", 1))


def _duration(text: str) -> str:
    values.time_span(text)
    return text


if __name__ == "__main__":
    sys.exit(main())
