"""kubectl netqos top: the pods' current rates, from their agents."""

from __future__ import annotations

import argparse
from functools import partial

from netqos.cli.client import Json, Problem
from netqos.cli.commands.base import expect_schema
from netqos.cli.kubectl.command import Command, node_name, pod_name
from netqos.cli.kubectl.pods import ACROSS_NAMESPACES, read_pod
from netqos.cli.kubectl.session import Session
from netqos.cli.output.decisions import short
from netqos.cli.output.screen import Column, Screen
from netqos.cli.output.top import POD_RATES
from netqos.cluster.model.documents import text
from netqos.cluster.model.resources import PODS

_KINDS = {"po", "pod", "pods"}


def _add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("words", nargs="*", metavar="pods [NAME]", type=pod_name, help="as in kubectl top")
    parser.add_argument("--node", type=node_name, help="only pods on this node")
    parser.add_argument("-l", "--selector", default="", help="only pods with these labels")


def _check(arguments: argparse.Namespace) -> str:
    words = arguments.words
    if words and words[0] in {"no", "node", "nodes"}:
        return "top lists pods; kubectl netqos status lists the nodes' rates"
    if len(words) > (2 if words and words[0] in _KINDS else 1):
        return "give at most one pod: top pods NAME"
    if _named_pod(arguments) and (arguments.selector or arguments.node):
        return "give a pod's name, or -l and --node, but not both"
    return ACROSS_NAMESPACES if _named_pod(arguments) and arguments.all_namespaces else ""


def _named_pod(arguments: argparse.Namespace) -> str:
    words: list[str] = arguments.words
    return "".join(words[1:] if words and words[0] in _KINDS else words)


def run(session: Session) -> int:
    """List the pods of a namespace, or of all, with the busiest first."""
    arguments, kubectl = session.arguments, session.kubectl
    namespace = "" if arguments.all_namespaces else session.namespace()
    fields = "status.phase=Running" + (f",spec.nodeName={arguments.node}" if arguments.node else "")
    if name := _named_pod(arguments):
        listed = [read_pod(session, namespace, name)]
    else:
        listed = kubectl.items(PODS, namespace, fieldSelector=fields, labelSelector=arguments.selector)
    pods = {text(pod, "metadata", "uid"): pod for pod in listed}
    agents = kubectl.agents(arguments.node or "")

    def measure(node: str) -> list[Json]:
        if node not in agents:
            raise kubectl.no_agent("there")
        known = kubectl.ask(agents[node], "pods")
        rates = kubectl.ask(agents[node], "top", "--count=2")
        with expect_schema():
            return [
                _row(pods[one["uid"]], one, rates["pods"].get(one["uid"]) or {})
                for one in known["pods"]
                if one["uid"] in pods
            ]

    results = kubectl.on_each({text(pod, "spec", "nodeName") for pod in listed} - {""}, measure)
    errors = {node: result.message for node, result in results.items() if isinstance(result, Problem)}
    rows = [row for result in results.values() if not isinstance(result, Problem) for row in result]
    rows.sort(key=lambda row: -(row["egress"]["rate_bps"] or 0) - (row["ingress"]["rate_bps"] or 0))
    session.emit({"pods": rows, "unreachable": errors}, partial(_show, session=session))
    return session.report_unreachable(errors)


def _row(pod: Json, known: Json, rates: Json) -> Json:
    row = {key: text(pod, "metadata", key) for key in ("namespace", "name")}
    return {**row, "node": text(pod, "spec", "nodeName"), "level": known["level"]} | {
        word: {
            "rate_bps": rates.get(key),
            "limit_bps": known["limits"][word]["bps"],
            "limit_enforced": bool(known["limits"][word]["enforced_by"]),
        }
        for word, key in (("egress", "tx"), ("ingress", "rx"))
    }


def _show(_: Screen, answer: Json, *, session: Session) -> None:
    if not answer["pods"]:
        if not answer["unreachable"]:
            where = f" on node {session.arguments.node}" if session.arguments.node else ""
            hint = "" if session.arguments.all_namespaces else "; -A lists all namespaces"
            session.note(f"no running pods match{where}{hint}")
        return
    columns = [*POD_RATES, Column(head="node")] if session.is_wide else POD_RATES
    rows = []
    for pod in answer["pods"]:
        prefix = f"{pod['namespace']}/" if session.arguments.all_namespaces else ""
        cells = [prefix + pod["name"], pod["level"]]
        for one in (pod["egress"], pod["ingress"]):
            limit = short(one["limit_bps"]) + ("" if one["limit_enforced"] else " !")
            cells += [short(one["rate_bps"]), limit if one["limit_bps"] else "-"]
        rows.append([*cells, pod["node"]][: len(columns)])
    session.table(columns, rows, "rates are 1s means, in bits per second; ! not enforced")


COMMAND = Command(
    name="top",
    about="list pods by their current rates, once",
    example="-A",
    run=run,
    add_arguments=_add_arguments,
    check=_check,
)
