"""netqosctl slo apply: one NodeSLO for all nodes that a selector matches, judged before anything is written.

It speaks to the API server with the caller's own kubeconfig, from anywhere; the daemon is not asked.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path

from netqos.cli.client import InputRejected, Problem
from netqos.cli.output.findings import DONE, FAILED, Call
from netqos.cli.output.format import count
from netqos.cli.output.screen import Column, Screen, Span
from netqos.cli.text_file import display_name, read_text
from netqos.errors import Rejected
from netqos.koordinator.nodeslo_keys import spec_notices
from netqos.kube.client import Connection
from netqos.kube.koordinator import PROPOSAL_FIELD, detect_koordinator
from netqos.kube.nodeslo import Applied, Spec, apply, existing, node_names
from netqos.kube.responses import Broken
from netqos.runtime.kubernetes_setup import is_in_cluster
from netqos.runtime.validation import API_VERSION, KIND, read_slo

COLUMNS = (Column(head="node"), Column(head="result"), Column(head="because", wraps=True))
STYLES = {"created": "good", "changed": "good", "unchanged": "dim", "failed": "bad"}
PRUNED = f"the cluster's NodeSLO CRD prunes spec.{PROPOSAL_FIELD}"


def run(call: Call) -> int:
    """Apply; failed where a node did not get it."""
    arguments = call.arguments
    spec = _read(arguments.file)
    for notice in spec_notices(spec, ("spec",), lambda _: display_name(arguments.file)):
        call.screen.say(f"warning: {notice.subject}: {notice.message}", hint=notice.hint)
    connection = Connection(_kubeconfig(arguments.kubeconfig))
    nodes, before = _look(connection, arguments.nodes)
    document = {"apiVersion": API_VERSION, "kind": KIND, "spec": spec}
    dry_run = bool(arguments.dry_run)
    koordinator = detect_koordinator(connection)
    is_pruned = koordinator.prunes and PROPOSAL_FIELD in spec
    if is_pruned:  # the rest of the spec alone would be half a policy
        found: Sequence[Applied] = [Applied(node=node, result="failed", message=PRUNED) for node in nodes]
    else:
        found = apply(connection, document, nodes, before, force=bool(arguments.force), dry_run=dry_run)
    ok = all(one.result != "failed" for one in found)
    if call.wants_json:
        listed = [{"name": one.node, "result": one.result, "message": one.message} for one in found]
        call.screen.json(
            "slo", {"dry_run": dry_run, "ok": ok, "koordinator": koordinator.is_present, "nodes": listed}
        )
    else:
        _show(call.screen, found, dry_run=dry_run)
    if is_pruned:
        call.screen.say(f"{PRUNED}; nothing was written", hint="write the policy as resourceQOSStrategy")
    if koordinator.is_present:
        _warn_of_revert(call.screen)
    _advise(call.screen, found)
    return DONE if ok else FAILED


def _read(name: str) -> Mapping[str, object]:
    try:
        return read_slo(read_text(name), Path(display_name(name)).name)
    except Rejected as problem:
        raise InputRejected(problem.message, hint="nothing was written", problems=problem.problems) from None


def _kubeconfig(given: str | None) -> Path | None:
    """As kubectl looks for it; None: the pod's service account."""
    named = given or os.environ.get("KUBECONFIG")
    usual = Path.home() / ".kube" / "config"
    if named:
        return Path(named)
    if usual.exists():
        return usual
    if is_in_cluster():
        return None
    raise Problem(
        f"there is no kubeconfig: neither $KUBECONFIG nor {usual}", hint="give one with --kubeconfig"
    )


def _look(connection: Connection, selector: str) -> tuple[Sequence[str], Mapping[str, Spec]]:
    try:
        nodes = node_names(connection, selector)
        before = existing(connection) if nodes else {}
    except Broken as problem:
        failure = problem.failure
        if failure.code == 404:
            hint = "install Koordinator, or where there is none: kubectl apply -k daemonset/crd"
            raise Problem("the API server knows no NodeSLO", hint=hint) from None
        hint = "nothing was written"
        raise Problem(f"the API server could not be asked: {failure.detail}", hint=hint) from None
    if not nodes:
        raise Problem(
            f"no node matches {selector!r}", hint="kubectl get nodes --show-labels lists what there is"
        )
    return nodes, before


def _show(screen: Screen, found: Sequence[Applied], *, dry_run: bool) -> None:
    rows = [(one.node, Span(one.result, STYLES[one.result]), one.message) for one in found]
    screen.table(COLUMNS, rows)
    if dry_run:
        screen.line(f"nothing was written: a dry run for {count(len(found), 'node')}")


def _warn_of_revert(screen: Screen) -> None:
    screen.say(
        "Koordinator controls the NodeSLOs of this cluster: koord-manager will revert any change made here",
        hint="set the policy in its ConfigMap: kubectl -n koordinator-system edit configmap slo-controller-config",
    )


def _advise(screen: Screen, found: Sequence[Applied]) -> None:
    conflicts = [one for one in found if one.message.startswith("409")]
    if conflicts:
        screen.say(
            f"{count(len(conflicts), 'NodeSLO')} with values of another writer",
            hint="--force takes them over; where Koordinator writes NodeSLOs, change its ConfigMap instead",
        )
