"""Parse and validate a scenario for `netqosctl simulate`: totals, a policy, and workloads with their traffic.

The `node`, `policy` and `loop` sections go through the parsers of the daemon's configuration file. All problems are
reported together, each with its line.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import islice
from typing import Annotated

from pydantic import Field, ValidationError

from netqos.engine.node.policy import policy_problems
from netqos.engine.node.totals import configured_total
from netqos.model.health import Finding
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.levels import Direction, Level, PerDirection
from netqos.parsing.issues import Code, InvalidConfiguration, Issue
from netqos.parsing.scalars import duration, format_duration
from netqos.parsing.spellings import read_document
from netqos.parsing.yaml import Node
from netqos.settings.loader import MAX_PROBLEMS, settings_of
from netqos.settings.locations import levels_path
from netqos.settings.notices import file_notices
from netqos.settings.schema_errors import issues_of
from netqos.settings.sections import (
    Bandwidth,
    LevelName,
    LimitsSection,
    Section,
    WorkloadName,
    entries,
    parsed_by,
)
from netqos.settings.values import Settings
from netqos.simulation.flows import MAX_TIME_S, Demand, Kind, parse_demand
from netqos.simulation.htb import Member
from netqos.simulation.link import Traffic

MAX_WORKLOADS = 200
MAX_WORKLOAD_SECONDS = 2_000
"""The limit on workloads times seconds. A larger scenario would run for minutes."""

TAIL_S = 3.0
"""Without `length`, a scenario runs this long after its last change, or for two periods if that is longer."""

DAEMON_KEYS = ("node", "policy", "loop")

IGNORED_KEYS = (
    ("node", "name"),
    ("node", "uplinks"),
    ("policy", "systemNamespaces"),
    ("policy", "systemPods"),
    ("policy", "namespaces"),
    ("policy", "resourceQOSStrategy", "policies"),
)
"""Configuration keys that the simulation ignores. The uplinks' own totals still count, as one sum."""

_Demand = Annotated[Demand, parsed_by(parse_demand)]
_Demands = Annotated[tuple[_Demand, ...], entries(20)]
_Time = Annotated[float, parsed_by(duration(0.5, MAX_TIME_S))]


class HostTrafficSection(Section):
    """Traffic addressed to the host."""

    rx: Bandwidth | None = Field(
        default=None,
        description="Ingress of the host in bits/s; with `node.hostIngress: l1` or `l2`, its demand.",
    )


class ScenarioWorkload(Section):
    """One workload, or several identical ones."""

    name: WorkloadName = Field(description="Workload name.")
    level: LevelName = Field(default=Level.L1, description="Priority level.")
    limits: LimitsSection = Field(default=LimitsSection(), description="Bandwidth limits.")
    count: int = Field(default=1, ge=1, le=MAX_WORKLOADS, description="Number of identical workloads.")
    egress: _Demands | None = Field(default=None, description="Traffic that it sends.")
    ingress: _Demands | None = Field(default=None, description="Traffic that it receives.")


class ScenarioSection(Section):
    """The keys of a scenario that a configuration file does not have."""

    length: _Time | None = Field(default=None, description="Simulated duration.")
    beside: HostTrafficSection = Field(
        default=HostTrafficSection(), description="Traffic addressed to the host."
    )
    workloads: Annotated[tuple[ScenarioWorkload, ...], entries(MAX_WORKLOADS)] = Field(
        description="The workloads and their traffic."
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Scenario:
    """A validated scenario. A direction without traffic has None in `traffic`.

    `unused` lists the keys that have no effect, and `notices` holds warnings about valid but doubtful input.
    """

    settings: Settings
    length_s: float
    traffic: PerDirection[Traffic | None]
    unused: tuple[str, ...] = ()
    notices: tuple[Finding, ...] = ()


def read_scenario(text: str, name: str) -> Scenario:
    """Parse a YAML or JSON scenario. Raises `InvalidConfiguration` with all of its problems."""
    root, problems = read_document(text, name)
    errors = list(problems)
    if root is not None and isinstance(root.value, Mapping):
        settings, issues = settings_of(_part(root, DAEMON_KEYS, inside=True), check=_policy_issues)
        scenario_keys = _part(root, DAEMON_KEYS, inside=False)
        section, scenario_issues = _validate(scenario_keys)
        issues = [*issues, *scenario_issues]
        issues += [] if section is None else _contradictions(settings, section)
        errors += [root.problem(issue) for issue in islice(issues, MAX_PROBLEMS)]
        if section is not None and not errors:
            return replace(_scenario(settings, section), unused=_unused(root), notices=file_notices(root))
    elif root is not None:
        errors.append(root.problem(_issue((), "expected a map; allowed: node, policy, workloads and more")))
    raise InvalidConfiguration(errors, order=[name])


def _part(root: Node, keys: tuple[str, ...], *, inside: bool) -> Node:
    assert isinstance(root.value, Mapping)
    value = {key: node for key, node in root.value.items() if (key in keys) is inside}
    return Node(mark=root.mark, value=value, keys=root.keys)


def _unused(root: Node) -> tuple[str, ...]:
    nodes = ((path, root.get(*path)) for path in IGNORED_KEYS)
    return tuple(".".join(path) for path, node in nodes if node is not None and node.value is not None)


def _validate(node: Node) -> tuple[ScenarioSection | None, list[Issue]]:
    try:
        return ScenarioSection.model_validate(node.plain()), []
    except ValidationError as error:
        return None, list(islice(issues_of(error, ScenarioSection), MAX_PROBLEMS))


def _policy_issues(settings: Settings) -> Iterator[Issue]:
    for located in policy_problems(settings):
        level = located.problem.level
        bound = located.problem.bound
        place = settings.places.get((level, located.direction, bound))
        path = levels_path(level, located.direction, bound) if place is None else place.path
        yield Issue(code=Code.POLICY, path=path, message=located.problem.message, hint=located.problem.hint)


def _contradictions(settings: Settings, section: ScenarioSection) -> Iterator[Issue]:
    """Yield the conflicts between values that are valid on their own."""
    names = [workload.name for workload in section.workloads]
    for index, name in enumerate(names):
        if name in names[:index]:
            yield _issue(("workloads", index, "name"), f"duplicate name {name}", "rename it, or use count")
    if sum(workload.count for workload in section.workloads) > MAX_WORKLOADS:
        yield _issue(("workloads",), f"more than {MAX_WORKLOADS} workloads", "lower the counts")
    yield from _work_issues(section)
    if not settings.policy.enabled:
        yield _issue(
            ("policy", "enable"), "network QoS is off, so there is nothing to simulate", "write enable: true"
        )
    active = [
        direction
        for direction in Direction
        if any(_demands(workload, direction) for workload in section.workloads)
    ]
    if not active:
        yield _issue(("workloads",), "no workload has traffic", "add an egress or ingress list to a workload")
    for direction in active:
        if configured_total(settings, direction) is None:
            message = "missing; there is traffic in this direction"
            yield _issue(("node", "bandwidth", direction.value), message, f"write {direction.value}: 10G")


def _work_issues(section: ScenarioSection) -> Iterator[Issue]:
    count = sum(workload.count for workload in section.workloads)
    length_s = _length_s(section)
    if count * length_s > MAX_WORKLOAD_SECONDS:
        message = (
            f"{count} workloads for {format_duration(length_s)} exceed the limit of "
            f"{MAX_WORKLOAD_SECONDS} workload-seconds"
        )
        yield _issue(("length",), message, "shorten the scenario, or lower the counts")


def _issue(path: tuple[str | int, ...], message: str, hint: str = "") -> Issue:
    return Issue(code=Code.POLICY, path=path, message=message, hint=hint)


def _demands(workload: ScenarioWorkload, direction: Direction) -> tuple[Demand, ...]:
    return (workload.egress if direction is Direction.TX else workload.ingress) or ()


def _scenario(settings: Settings, section: ScenarioSection) -> Scenario:
    return Scenario(
        settings=settings,
        length_s=_length_s(section),
        traffic=PerDirection(
            tx=_traffic(section, Direction.TX),
            rx=_with_downloads(_traffic(section, Direction.RX), settings.host_level),
        ),
    )


def _length_s(section: ScenarioSection) -> float:
    demands = [
        demand
        for workload in section.workloads
        for direction in Direction
        for demand in _demands(workload, direction)
    ]
    last_s = max((moment for demand in demands for moment in changes_s(demand)), default=0.0)
    return last_s + max(TAIL_S, 2 * period_s(demands)) if section.length is None else section.length


def period_s(demands: Iterable[Demand]) -> float:
    """Return the longest period among the demands, or 0 if none is periodic."""
    return max((demand.every_s or 0.0 for demand in demands), default=0.0)


def changes_s(demand: Demand) -> tuple[float, ...]:
    """Return the times at which a demand starts and ends."""
    return (demand.start_s,) if demand.end_s is None else (demand.start_s, demand.end_s)


def _traffic(section: ScenarioSection, direction: Direction) -> Traffic | None:
    members = []
    demands = {}
    for workload in section.workloads:
        limit_bps = workload.limits.egress if direction is Direction.TX else workload.limits.ingress
        for number in range(1, workload.count + 1):
            name = workload.name if workload.count == 1 else f"{workload.name}-{number}"
            members.append(Member(name=name, level=workload.level, limit_bps=limit_bps or None))
            demands[name] = _demands(workload, direction)
    if not any(demands.values()):
        return None
    beside_bps = (section.beside.rx or 0) if direction is Direction.RX else None
    return Traffic(members=tuple(members), demands=demands, beside_bps=beside_bps)


def _with_downloads(traffic: Traffic | None, level: Level | None) -> Traffic | None:
    """Move the host's traffic into `level`, where it competes like a workload."""
    if traffic is None or level is None or not traffic.beside_bps:
        return traffic
    return Traffic(
        members=(*traffic.members, Member(name=DOWNLOADS_UID, level=level, limit_bps=None)),
        demands={**traffic.demands, DOWNLOADS_UID: (Demand(kind=Kind.TCP, rate_bps=traffic.beside_bps),)},
        beside_bps=0,
    )
