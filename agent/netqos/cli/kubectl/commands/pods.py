"""Find the pod that a command names, and ask its agent about it."""

from __future__ import annotations

import argparse
import re

from netqos.cli.client import Json, NotFound, Problem
from netqos.cli.kubectl.command import object_name
from netqos.cli.kubectl.session import Session
from netqos.cluster.model.documents import text
from netqos.cluster.model.resources import PODS

ACROSS_NAMESPACES = "a pod cannot be found by name across all namespaces: give -n"


def pod_reference(value: str) -> str:
    """Accept NAME or PREFIX/NAME. Read `pod/NAME` as kubectl does; a namespace of that name needs `-n`."""
    return "/".join(object_name(part) for part in re.sub(r"^(po|pods?)/", "", value).split("/", 1))


def check_pod(arguments: argparse.Namespace) -> str:
    """Return the usage error if the argument `pod` contradicts `-n` or `-A`."""
    namespace, _, name = arguments.pod.rpartition("/")
    if namespace and arguments.namespace not in {"", namespace}:
        return (
            f"{arguments.pod} names a pod in namespace {namespace}, but -n says {arguments.namespace}: "
            f"omit -n, or give only the pod's name ({name})"
        )
    return ACROSS_NAMESPACES if arguments.all_namespaces else ""


def full_name(pod: Json) -> str:
    """Return NAMESPACE/NAME."""
    return f"{text(pod, 'metadata', 'namespace')}/{text(pod, 'metadata', 'name')}"


def find_pod(session: Session) -> Json:
    """Read the pod of the argument `pod`."""
    namespace, _, name = session.arguments.pod.rpartition("/")
    return read_pod(session, namespace or session.namespace(), name)


def read_pod(session: Session, namespace: str, name: str) -> Json:
    """Read a pod, or raise `NotFound`."""
    try:
        return session.kubectl.get(PODS.path(name, namespace))
    except NotFound:
        raise NotFound(
            f"there is no pod {name} in namespace {namespace}", hint="-n selects another"
        ) from None


def reject_ended(pod: Json) -> None:
    """Raise `NotFound` for a pod that has ended. Its agent has forgotten it, and would deny that it exists."""
    phase = text(pod, "status", "phase")
    if phase in {"Succeeded", "Failed"}:
        raise NotFound(
            f"pod {full_name(pod)} has ended ({phase}), so it has no level or limits any more",
            hint="name a running pod",
        )


def ask_about(session: Session, pod: Json, command: tuple[str, ...], *flags: str) -> Json:
    """Run a command on the pod's agent. The UID keeps it from reaching a namesake."""
    node = text(pod, "spec", "nodeName")
    uid = text(pod, "metadata", "uid")
    agent = session.kubectl.agents(node).get(node)
    if agent is None:
        raise session.kubectl.no_agent(f"on node {node}", session.kubectl.daemon_set(node), node)
    try:
        answer = session.kubectl.ask(agent, *command, uid, *flags)
    except Problem as problem:
        problem.message = f"node {node}: {problem.message.replace(uid, full_name(pod))}"
        raise
    answer.pop("schema", None)
    return answer
