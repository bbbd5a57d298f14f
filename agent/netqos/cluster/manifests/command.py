"""The subcommands `netqos-controller manifests` and `netqos-controller uninstall`."""

from __future__ import annotations

import argparse
import asyncio
import re
import sys
from collections.abc import Sequence
from pathlib import Path

from netqos.cluster.api.client import ApiError, Client
from netqos.cluster.manifests.bundle import cluster_objects, hub_objects, to_yaml
from netqos.cluster.manifests.installation import CustomResource, Installation
from netqos.cluster.manifests.rbac import member_role
from netqos.cluster.manifests.uninstall import uninstall
from netqos.cluster.model.documents import Json
from netqos.cluster.model.keys import EXEMPT_NAMESPACES, NAME
from netqos.cluster.state.options import load_settings
from netqos.errors import NetqosError, Rejected
from netqos.settings.values import DEFAULT_NAMESPACE
from netqos.sources.environment import KUBECONFIG_DEFAULT, find_kubeconfig

_NAMESPACE = r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"
_PROJECT = r"[a-z0-9]([a-z0-9.-]{0,61}[a-z0-9])?"
_URL = r"https://(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9.-]+)(:[0-9]{1,5})?/?"
# The same as in the overlay `plain`, so that applying one does not remove the other's label.
_DEFAULT_NAMESPACE: Json = {
    "apiVersion": "v1",
    "kind": "Namespace",
    "metadata": {"name": DEFAULT_NAMESPACE, "labels": {"pod-security.kubernetes.io/enforce": "privileged"}},
}


def main(argv: Sequence[str]) -> int:
    """Run the subcommand `argv[0]`. Raise `Rejected` for bad input, and `NetqosError` if an uninstall fails."""
    arguments = _parser().parse_args(argv)
    if arguments.command == "manifests":
        sys.stdout.write(to_yaml(_objects(arguments)))
        return 0
    try:
        asyncio.run(_uninstall(arguments))
    except ApiError as problem:
        raise NetqosError(problem.message, hint="the uninstall is incomplete; run it again") from None
    return 0


def _objects(arguments: argparse.Namespace) -> list[Json]:
    if arguments.hub:
        return hub_objects()
    if arguments.member_of:
        return [member_role(arguments.member_of)]
    settings = load_settings(arguments.config)
    kinds = settings.custom_kinds
    installation = Installation(
        namespace=arguments.namespace,
        webhook_url=arguments.webhook_url,
        exempt_namespaces=arguments.exempt_namespaces,
        custom_resources=tuple(CustomResource(group=kind.group, plural=kind.plural) for kind in kinds),
        fails_open=arguments.mode == "warn" or arguments.failure_policy == "Ignore",
        batch_pods=settings.batch_pods,
    )
    namespace = [_DEFAULT_NAMESPACE] if installation.namespace == DEFAULT_NAMESPACE else []
    return [*namespace, *cluster_objects(installation)]


async def _uninstall(arguments: argparse.Namespace) -> None:
    async with Client(find_kubeconfig(arguments.kubeconfig)) as client:
        try:
            await client.check_credentials()
        except ApiError as problem:
            raise Rejected(str(problem), hint="give a valid kubeconfig with --kubeconfig") from None
        async for step in uninstall(client, arguments.namespace, timeout_s=arguments.timeout):
            sys.stdout.write(f"{step}\n")
            sys.stdout.flush()
    sys.stdout.write("done; the CRDs and their objects remain\n")


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog=NAME)
    commands = parser.add_subparsers(dest="command", required=True)
    manifests = commands.add_parser(
        "manifests",
        description="Print the CRDs, admission policies, roles and webhook configurations, for kubectl apply -f -. "
        "Give the same flags as to the running controller.",
        epilog=f"example: {NAME} manifests --mode warn | kubectl apply -f -",
    )
    removal = commands.add_parser(
        "uninstall",
        description="Delete the webhook configurations, scale the controller to 0, then remove its taints, its "
        "CapacityQuotas and the bandwidth offers that no pod requests.",
        epilog=f"example: {NAME} uninstall --namespace {DEFAULT_NAMESPACE}",
    )
    for command in (manifests, removal):
        add = command.add_argument
        add("--namespace", type=_namespace, default=DEFAULT_NAMESPACE, help="the controller's (%(default)s)")
    add = manifests.add_argument
    add(
        "--webhook-url",
        type=_url,
        metavar="URL",
        help="https://HOST:PORT of a controller outside the cluster",
    )
    add(
        "--config",
        type=Path,
        metavar="FILE",
        help="the agent's configuration, for controller.customKinds and policy.batchPods",
    )
    add("--mode", choices=("enforce", "warn"), default="enforce", help="with warn, all webhooks fail open")
    add(
        "--failure-policy",
        choices=("Fail", "Ignore"),
        default="Fail",
        help="with Ignore, projects' pods and workloads pass unchecked if the controller does not answer (%(default)s)",
    )
    add(
        "--exempt-namespaces",
        type=lambda value: tuple(_namespace(name.strip()) for name in value.split(",") if name.strip()),
        default=EXEMPT_NAMESPACES,
        metavar="A,B",
        help=f"namespaces that the webhooks skip, besides the controller's ({','.join(EXEMPT_NAMESPACES)})",
    )
    add = manifests.add_mutually_exclusive_group().add_argument
    add("--hub", action="store_true", help="print instead the objects for a hub API server")
    add("--member-of", type=_project, metavar="PROJECT", help="print instead the role of a project's members")
    add = removal.add_argument
    add("--kubeconfig", type=Path, metavar="FILE", help=KUBECONFIG_DEFAULT)
    add("--timeout", type=_seconds, default="90s", help="the wait for the controller to stop (%(default)s)")
    return parser


def _checked(value: str, pattern: str, allowed: str) -> str:
    if not re.fullmatch(pattern, value):
        raise argparse.ArgumentTypeError(f"{value!r} is not {allowed}")
    return value


def _namespace(value: str) -> str:
    return _checked(value, _NAMESPACE, "a namespace; use up to 63 lower-case letters, digits and '-'")


def _project(value: str) -> str:
    return _checked(value, _PROJECT, "a project name; use up to 63 lower-case letters, digits, '-' and '.'")


def _url(value: str) -> str:
    return _checked(value, _URL, "of the form https://HOST:PORT")


def _seconds(value: str) -> int:
    return int(_checked(value, r"[0-9]{1,6}s?", "a number of seconds, such as 90s").removesuffix("s"))
