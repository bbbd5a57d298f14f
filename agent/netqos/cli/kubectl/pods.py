"""kubectl netqos top, explain and limit: the commands that ask the agents about pods."""

from __future__ import annotations

from functools import partial

from netqos.cli.client import Json, NotFound, Problem, Unreachable
from netqos.cli.commands import explain as explain_command
from netqos.cli.commands.base import expect_schema
from netqos.cli.commands.limits import show_override
from netqos.cli.kubectl import pending
from netqos.cli.kubectl.access import UnknownArguments
from netqos.cli.kubectl.session import Session
from netqos.cli.output.decisions import short
from netqos.cli.output.screen import Column, Screen, Span
from netqos.cli.output.top import POD_RATES
from netqos.cluster.model.documents import text
from netqos.cluster.model.resources import PODS


def top(session: Session) -> int:
    """List the pods of a namespace, or of all, with the busiest first."""
    arguments, kubectl = session.arguments, session.kubectl
    namespace = "" if arguments.all_namespaces else session.namespace()
    fields = "status.phase=Running" + (f",spec.nodeName={arguments.node}" if arguments.node else "")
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
    session.emit({"pods": rows, "unreachable": errors}, partial(_show_top, session=session))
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


def _show_top(screen: Screen, answer: Json, *, session: Session) -> None:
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
    screen.table(columns, rows)
    screen.line(Span("rates are 1s means, in bits per second; ! not enforced", "dim"))


def explain(session: Session) -> int:
    """Explain a pod's level and limits, or why it has no node."""
    pod = _find(session)
    if text(pod, "spec", "nodeName"):
        answer = _ask(session, pod, ("explain",))
        with expect_schema():
            session.emit(answer, explain_command.show)
    else:
        session.emit(pending.explain(session.kubectl, pod), pending.show)
    return 0


def limit(session: Session) -> int:
    """Temporarily override a pod's limits or level, or end the override."""
    arguments, pod = session.arguments, _find(session)
    if not text(pod, "spec", "nodeName"):
        raise NotFound(f"pod {arguments.pod} has no node yet", hint="kubectl netqos explain says why")
    given = {name: getattr(arguments, name) for name in ("egress", "ingress", "level", "for")}
    flags = [f"--{name}={value}" for name, value in given.items() if value is not None]
    command = ("limits", "--delete") if arguments.delete else ("limit",)
    try:
        answer = _ask_with_author(session, pod, command, flags)
    except Unreachable as problem:
        problem.hint = "the override may or may not be set; kubectl netqos explain shows it"
        raise
    with expect_schema():
        session.emit(answer, partial(_show_ended, pod=pod) if arguments.delete else show_override)
    return 0


def _ask_with_author(session: Session, pod: Json, command: tuple[str, ...], flags: list[str]) -> Json:
    """Run a command with the user and the reason. If the agent rejects one as unknown, run it again without."""
    given = {"user": session.kubectl.user(), "reason": session.arguments.reason}
    author = {name: f"--{name}={value}" for name, value in given.items() if value is not None}
    try:
        return _ask(session, pod, command, *flags, *author.values())
    except UnknownArguments as problem:
        unknown = sorted(name for name in author if f"--{name}=" in problem.rejected)
        if not unknown:
            raise
    answer = _ask(session, pod, command, *flags, *(author[name] for name in author if name not in unknown))
    session.note(f"the agent is too old to record the {' and '.join(unknown)}")
    return answer


def _show_ended(screen: Screen, _: Json, *, pod: Json) -> None:
    screen.prose(Span(_full_name(pod), "head"), ": override ended", hang=2)


def _full_name(pod: Json) -> str:
    return f"{text(pod, 'metadata', 'namespace')}/{text(pod, 'metadata', 'name')}"


def _find(session: Session) -> Json:
    namespace, _, name = session.arguments.pod.rpartition("/")
    namespace = namespace or session.namespace()
    try:
        return session.kubectl.get(PODS.path(name, namespace))
    except NotFound:
        raise NotFound(
            f"there is no pod {name} in namespace {namespace}", hint="-n selects another"
        ) from None


def _ask(session: Session, pod: Json, command: tuple[str, ...], *flags: str) -> Json:
    """Run a command on the pod's agent. The UID keeps it from reaching a namesake."""
    node, uid = text(pod, "spec", "nodeName"), text(pod, "metadata", "uid")
    agent = session.kubectl.agents(node).get(node)
    if agent is None:
        raise session.kubectl.no_agent(f"on node {node}")
    try:
        answer = session.kubectl.ask(agent, *command, uid, *flags)
    except Problem as problem:
        problem.message = f"node {node}: {problem.message.replace(uid, _full_name(pod))}"
        raise
    answer.pop("schema", None)
    return answer
