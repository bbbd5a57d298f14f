"""Start the pods of a measurement, run its schedule in them, and collect what each saw."""

from __future__ import annotations

import json
import secrets
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import FIRST_EXCEPTION, Future, wait
from contextlib import suppress
from dataclasses import dataclass
from importlib.resources import files
from typing import Any, NamedTuple, TypeVar

from netqos.cli.client import Json, NotFound, Problem, Unreachable
from netqos.cli.kubectl.access.client import Forbidden, name_of
from netqos.cli.kubectl.commands.check.probe import PORT
from netqos.cli.kubectl.commands.measure import traffic
from netqos.cli.kubectl.commands.measure.schedule import Step, plan_large
from netqos.cli.kubectl.probe_pods import APPLY_S, LIFETIME_S, ProbePods, Program, probe_pods
from netqos.cli.kubectl.session import Session
from netqos.cluster.model.documents import text
from netqos.koordinator.annotations import NET_QOS_CLASS
from netqos.model.levels import Direction, Level

T = TypeVar("T")

START_DELAY_S = 2.0
"""The time for all commands to reach their pods, in addition to twice what the last one took."""
_SPARE_S = 3 * traffic.TIMEOUT_S
_BLOCKED_HINT = (
    f"check that no NetworkPolicy or firewall blocks TCP port {PORT} between the pods, or choose another "
    "namespace with -n"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Readings:
    """What a run saw. Each node's `loads` and `requests` have an entry for each step.

    `loads` are the results of `traffic.send_load` by node, and `uplinks` is that of `uplinks.sample`. `before`
    and `after` are the node's status. `load_pod` is the agent's explanation of its L2 pod after the load.
    `large_requests` are the results of `traffic.time_large_requests`. They and `requests`
    lack the entry of a `kubectl exec` that timed out.
    """

    node: str
    steps: Sequence[Step]
    loads: Mapping[str, Sequence[Json]]
    requests: Mapping[str, Sequence[Sequence[Any]]]
    large_requests: Mapping[Direction, Json]
    uplinks: Json
    before: Json
    after: Json
    load_pod: Json
    headroom_bps: int


class _Round(NamedTuple):
    """One pass through the steps, from the plugin's time `start_s`. The requests' results may still be on their way."""

    start_s: float
    loads: Mapping[str, Sequence[Json]]
    uplinks: Json
    requests: Mapping[str, Future[Any]]
    large_requests: Mapping[Direction, Future[Any]]


class _PodTimeout(Problem):
    """A `kubectl exec` in one of the measurement's pods timed out."""


def measure(session: Session, agents: Mapping[str, Json], node: str, steps: Sequence[Step]) -> Readings:
    """Run the steps between a node and the other nodes of `agents`."""
    environment = {traffic.TOKEN_VARIABLE: secrets.token_hex(16)}
    program = Program(_source("traffic.py"), ("serve", str(PORT), str(LIFETIME_S)), environment)
    with probe_pods(session, program) as pods:
        session.note(f"starting {2 * len(agents)} pods")
        run = _Run(session, pods, agents, node)
        run.confirm_levels()
        before = run.ask("status")
        done = _with_retry(session, lambda: run.follow(steps, before["directions"]))
        # The agent's record covers only a minute, so it is read before the wait for the requests' results.
        load_pod = run.explain_load()
        after = run.ask("status")
        since = f"--since={round(time.monotonic() - done.start_s + _SPARE_S)}s"
        is_enforcing = after["mode"] == "enforce"
        decisions = (
            run.ask("history", "--all", "--direction=ingress", since)["decisions"] if is_enforcing else ()
        )
        requests = _without_timeouts(session, done.requests)
        large_requests = _without_timeouts(session, done.large_requests)
    return Readings(
        node=node,
        steps=steps,
        loads=done.loads,
        requests=requests,
        large_requests=large_requests,
        uplinks=done.uplinks,
        before=before,
        after=after,
        load_pod=load_pod,
        headroom_bps=max((decision["headroom_bps"] for decision in decisions), default=0),
    )


class _Run:
    """Two pods on each node: one in L2 for the load, and one in L1 for the requests."""

    def __init__(self, session: Session, pods: ProbePods, agents: Mapping[str, Json], node: str) -> None:
        self._session = session
        self._pods = pods
        self._agent = agents[node]
        self._node = node
        loads = {name: pods.create(agent, {NET_QOS_CLASS: "l2"}) for name, agent in agents.items()}
        services = {name: pods.create(agent, {NET_QOS_CLASS: "l1"}) for name, agent in agents.items()}
        self._loads = {name: pods.wait_running(pod) for name, pod in loads.items()}
        self._servers = {name: pods.wait_running(pod) for name, pod in services.items()}
        self._client = self._servers.pop(node)

    def ask(self, *arguments: str) -> Json:
        """Run `netqosctl` in the node's agent."""
        return _with_retry(self._session, lambda: self._session.kubectl.ask(self._agent, *arguments))

    def confirm_levels(self) -> None:
        """Wait until the agent has both pods of the node in their levels."""
        self._confirm_level(self._client, Level.L1)
        self.explain_load()

    def explain_load(self) -> Json:
        """Return the agent's explanation of the node's L2 pod, with what held it back in the last minute."""
        return self._confirm_level(self._loads[self._node], Level.L2)

    def _confirm_level(self, pod: Json, level: Level) -> Json:
        end_s = time.monotonic() + APPLY_S
        while True:
            try:
                known = self.ask("explain", text(pod, "metadata", "uid"))["pod"]
            except NotFound:
                known = None
            if known and known["level"] != level.name:
                raise Problem(
                    f"pod {name_of(pod)} must be in {level.name}, but is in {known['level']} ({known['level_source']})",
                    hint="use -n to choose a namespace to which policy.namespaces allows L1 and L2",
                )
            if known and known["addresses"]:
                return dict(known)
            if time.monotonic() > end_s:
                raise Problem(
                    f"the agent on {self._node} does not know pod {name_of(pod)}",
                    hint=f"kubectl netqos status {self._node} may say why",
                )
            time.sleep(0.5)

    def follow(self, steps: Sequence[Step], directions: Json) -> _Round:
        """Run the steps and show the progress. `directions` is from the node's status."""
        hosts = [_address(pod) for pod in (*self._loads.values(), *self._servers.values())]
        asked_s = time.monotonic()
        clocks = self._in_pod(self._client, "clocks", *hosts)
        delay_s = START_DELAY_S + 2 * (time.monotonic() - asked_s)
        start_s = time.monotonic() + delay_s
        node_start_s = clocks["now_s"] + delay_s
        extra_s = delay_s + steps[-1].end_s

        def phases(node: str) -> list[traffic.Phase]:
            zero_s = node_start_s + clocks["ahead_s"][_address(self._loads[node])]
            return [step.phase(zero_s, self._receivers(step, node)) for step in steps]

        def submit(pod: Json, *arguments: str) -> Future[Any]:
            return _in_background(lambda: self._in_pod(pod, *arguments, extra_s=extra_s))

        own = phases(self._node)
        loads = {node: submit(pod, "load", json.dumps(phases(node))) for node, pod in self._loads.items()}
        requests = {
            peer: submit(self._client, "requests", _address(server), json.dumps(own))
            for peer, server in self._servers.items()
        }
        large_requests = {
            direction: submit(
                self._client,
                "large",
                json.dumps(self._plan_large(steps, direction, own[0].start_s, directions)),
            )
            for direction in Direction
        }
        uplinks = _in_background(
            lambda: self._read_uplinks(own, directions["tx"]["devices"], extra_s=extra_s)
        )
        running = [*loads.values(), *requests.values(), *large_requests.values(), uplinks]
        for step in steps:
            _raise_if_failed(running, timeout_s=max(0, start_s + step.start_s - time.monotonic()))
            self._session.note(_describe(step))
        _raise_if_failed([*loads.values(), uplinks], timeout_s=None)
        sent = {node: load.result() for node, load in loads.items()}
        return _Round(start_s, sent, uplinks.result(), requests, large_requests)

    def _plan_large(
        self, steps: Sequence[Step], direction: Direction, zero_s: float, directions: Json
    ) -> traffic.LargePlan:
        servers = {peer: _address(pod) for peer, pod in self._servers.items()}
        receivers = {
            peer: _address(self._loads[peer if direction is Direction.TX else self._node]) for peer in servers
        }
        total_bps = directions[direction.value]["total_bps"]
        return plan_large(steps, direction, zero_s, servers=servers, receivers=receivers, total_bps=total_bps)

    def _receivers(self, step: Step, sender: str) -> list[str]:
        if step.direction is Direction.TX:
            return [_address(self._loads[peer]) for peer in step.peers if sender == self._node]
        return [_address(self._loads[self._node])] if sender in step.peers else []

    def _in_pod(self, pod: Json, role: str, *arguments: str, extra_s: float = 0) -> Any:
        try:
            return _result(
                lambda: self._pods.run(pod, role, str(PORT), *arguments, extra_s=extra_s + _SPARE_S)
            )
        except Forbidden:
            raise
        except Problem as problem:
            where = f"pod {name_of(pod)} on {text(pod, 'spec', 'nodeName')}"
            other_hint = f"kubectl get events -n {text(pod, 'metadata', 'namespace')} may say why"
            hint = _BLOCKED_HINT if "no connection" in problem.message else other_hint
            kind = _PodTimeout if isinstance(problem, Unreachable) else Problem
            raise kind(f"{where}: {problem.message}", hint=problem.hint or hint) from None

    def _read_uplinks(
        self, phases: Sequence[traffic.Phase], devices: Sequence[str], *, extra_s: float
    ) -> Any:
        zero_s = phases[0].start_s
        seconds = phases[-1].end_s - zero_s
        command = ("python3", "-I", "-c", _source("uplinks.py"), str(zero_s), str(seconds), *devices)
        return _result(lambda: self._session.kubectl.in_agent(self._agent, *command, extra_s=extra_s))


def _in_background(call: Callable[[], Any]) -> Future[Any]:
    """Run a call in a daemon thread. After Ctrl-C or an error, an executor would wait for the whole schedule."""
    future: Future[Any] = Future()

    def run() -> None:
        try:
            future.set_result(call())
        except Exception as error:  # noqa: BLE001 - the future raises it
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


def _raise_if_failed(running: Sequence[Future[Any]], *, timeout_s: float | None) -> None:
    """Wait, and raise the first error. A timeout is left to the reader of that result, which may not need it."""
    for future in wait(running, timeout_s, FIRST_EXCEPTION).done:
        with suppress(_PodTimeout):
            future.result()


def _with_retry(session: Session, call: Callable[[], T]) -> T:
    """Repeat a call once if it times out, as `kubectl exec` can on a busy machine."""
    try:
        return call()
    except (Unreachable, _PodTimeout) as problem:
        session.note(f"trying once more: {problem.message}")
        return call()


def _without_timeouts(session: Session, futures: Mapping[T, Future[Any]]) -> dict[T, Any]:
    """Return the results that arrive. A request's time is not worth filling the link again."""
    results = {}
    for key, future in futures.items():
        try:
            results[key] = future.result()
        except _PodTimeout as problem:
            session.note(f"going on without some requests' times: {problem.message}")
    return results


def _result(run: Callable[[], str]) -> Any:
    output = run()
    try:
        return json.loads(output)["result"]
    except ValueError:
        raise Problem(f"the measurement ended early, with the output {output[:60]!r}") from None


def _describe(step: Step) -> str:
    if step.direction is None:
        return "timing requests without load"
    return f"filling the {step.direction.pod_word} with {' and '.join(step.peers)}"


def _address(pod: Json) -> str:
    return text(pod, "status", "podIP")


def _source(name: str) -> str:
    return files(__package__).joinpath(name).read_text("utf-8")
