"""The types of the configuration's values: parsers in the form that the schema's models take.

Each type refuses by the same `Rejected` as the parser behind it, so that a file and an annotation say the same words.

The keys of the configuration file under `policy`: who is promised what, and who may ask for what.

The keys of the configuration file under `workloads`: what is treated as a pod without being one.

What all maps of the configuration file have in common.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Annotated, Any, ClassVar, TypeVar

from pydantic import AfterValidator, BaseModel, ConfigDict, Field, PlainValidator, model_validator
from pydantic.alias_generators import to_camel
from pydantic_core import PydanticCustomError

from netqos.errors import Rejected
from netqos.model.inputs import Amount, OnExit, Percent, Toggle
from netqos.model.levels import Level
from netqos.model.quantities import parse_amount, parse_bandwidth, parse_limit
from netqos.model.texts import shown
from netqos.parsing import scalars
from netqos.parsing.network import parse_address, parse_level
from netqos.settings.values import Settings

T = TypeVar("T")

ERROR_TYPE = "netqos"


def taking(parse: Callable[[object], T]) -> PlainValidator:
    """A validator that is `parse`, its `Rejected` turned into what pydantic collects."""

    def validate(value: Any) -> T:
        try:
            return parse(value)
        except Rejected as problem:
            raise PydanticCustomError(
                ERROR_TYPE, "{message}", {"message": problem.message, "hint": problem.hint}
            ) from None

    return PlainValidator(validate)


def entries(most: int) -> AfterValidator:
    """A validator of lists that must not be empty and have at most `most` entries."""

    def validate(value: Any) -> Any:
        if value is not None and not 1 <= len(value) <= most:
            words = {
                "message": f"{len(value)} entries; allowed: 1 to {most}",
                "hint": "name one, or leave the key out",
            }
            raise PydanticCustomError(ERROR_TYPE, "{message}", words)
        return value

    return AfterValidator(validate)


def ceiling_amount(value: object) -> Amount:
    """An amount; 0 is no ceiling, but 0% is refused: it reads as "nothing at all"."""
    amount = parse_amount(value)
    if amount == Percent(0):
        raise Rejected(
            f"{shown(value)} would leave the level nothing; allowed: above 0% up to 100%, or a quantity",
            hint="leave it out, or write 0, for no ceiling",
        )
    return amount


Flag = Annotated[bool, taking(scalars.boolean)]
Bandwidth = Annotated[int, taking(parse_bandwidth)]
Total = Annotated[tuple[int | None, bool], taking(scalars.total)]
Limit = Annotated[int, taking(parse_limit)]
Share = Annotated[float, taking(scalars.share)]
PolicyAmount = Annotated[Amount, taking(parse_amount)]
PolicyCeiling = Annotated[Amount, taking(ceiling_amount)]
LevelName = Annotated[Level, taking(parse_level)]
DnsName = Annotated[str, taking(scalars.dns_name)]
WorkloadName = Annotated[str, taking(scalars.short_name)]
Glob = Annotated[str, taking(scalars.matching(scalars.GLOB, "a-z, 0-9, -, . and the patterns *, ?, [...]"))]
ClassName = Annotated[str, taking(scalars.matching(scalars.CLASS, "letters, digits, -, _ and ., up to 63"))]
EntryPoint = Annotated[
    str,
    taking(
        scalars.matching(scalars.ENTRY_POINT, "the name of a backend, as netqosd --list-backends shows it")
    ),
]
Uplink = Annotated[str, taking(scalars.uplink)]
Directory = Annotated[str, taking(scalars.absolute_path)]
SocketPath = Annotated[str, taking(scalars.socket_path)]
CgroupName = Annotated[str, taking(scalars.cgroup)]
UnitName = Annotated[str, taking(scalars.unit)]
HostAddress = Annotated[str, taking(parse_address)]
ListenAddress = Annotated[str | None, taking(scalars.listen_address)]
DscpRange = Annotated[tuple[int, int], taking(scalars.dscp_range)]
Interval = Annotated[float, taking(scalars.duration(0.005, 10.0))]
Hold = Annotated[float, taking(scalars.duration(0.0, 60.0))]
ToggleWord = Annotated[Toggle, taking(scalars.toggle)]
LogLevel = Annotated[str, taking(scalars.one_of("debug", "info", "warning", "error"))]
LogFormat = Annotated[str, taking(scalars.one_of("auto", "text", "json"))]
Exit = Annotated[OnExit, taking(scalars.on_exit)]


class Section(BaseModel):
    """A map of the file: unknown keys are errors, null is as good as absent except for `keeps_null`.

    `example` is what to write, for who wrote something that is no map.
    """

    model_config = ConfigDict(extra="forbid", frozen=True, alias_generator=to_camel)
    keeps_null: ClassVar[frozenset[str]] = frozenset()
    example: ClassVar[str] = ""

    @model_validator(mode="before")
    @classmethod
    def _drop_nulls(cls, value: Any) -> Any:
        if not isinstance(value, dict):
            return value
        droppable = {field.alias for field in cls.model_fields.values()} - cls.keeps_null
        return {key: one for key, one in value.items() if one is not None or key not in droppable}


_SETTINGS = Settings()


class LevelSection(Section):
    """Guarantee and ceiling of one level, as quantities in bits/s or as percentages of the total; both may be mixed.

    A ceiling of 0 is no ceiling, as a limit of 0 is no limit; 0% would say "nothing at all", and is refused.
    """

    example: ClassVar[str] = "{txMin: 30%, txMax: 80%, rxMin: 30%, rxMax: 80%}"

    tx_min: PolicyAmount | None = Field(default=None, description="Guaranteed egress.")
    tx_max: PolicyCeiling | None = Field(default=None, description="Egress ceiling; 0 is no ceiling.")
    rx_min: PolicyAmount | None = Field(default=None, description="Guaranteed ingress.")
    rx_max: PolicyCeiling | None = Field(default=None, description="Ingress ceiling; 0 is no ceiling.")


class LevelsSection(Section):
    """The three levels; what is not said is 40:30:30 percent guaranteed, with ceilings of 100 percent."""

    l0: LevelSection = Field(
        default=LevelSection(), description="The highest level; its guarantee is what L1 and L2 leave."
    )
    l1: LevelSection = Field(
        default=LevelSection(), description="The middle level, where everything unknown goes."
    )
    l2: LevelSection = Field(default=LevelSection(), description="The lowest level.")


class NamespaceSection(Section):
    """What some namespaces may use."""

    match: Annotated[tuple[Glob, ...], entries(1000)] = Field(
        description="Namespaces (names, for workloads) by pattern: `prod-*`."
    )
    levels: tuple[LevelName, ...] = Field(
        default=tuple(Level), description="The levels that they may choose."
    )
    minimum: Flag = Field(default=False, description="Whether their rules may ask for `bandwidth_min`.")
    dscp: tuple[DscpRange, ...] = Field(
        default=((0, 39),), description="The DSCP that their rules may set: numbers, names and ranges."
    )


class PolicySection(Section):
    """Who is promised what. The NodeSLO beats it value by value."""

    enable: Flag | None = Field(
        default=None, description="Network QoS by level. Pod limits hold without it. Default: false."
    )
    levels: LevelsSection | None = Field(default=None, description="The levels' guarantees and ceilings.")
    network_qos_strategy: Any = Field(
        default=None,
        alias="networkQOSStrategy",
        description="In the place of `levels`: the shape of the early proposal, as a NodeSLO has it.",
    )
    resource_qos_strategy: Any = Field(
        default=None,
        alias="resourceQOSStrategy",
        description="In the place of `levels`: Koordinator's shape, as a NodeSLO has it.",
    )
    system_strategy: Any = Field(
        default=None, description="With resourceQOSStrategy: `totalNetworkBandwidth`, as a NodeSLO has it."
    )
    system_namespaces: tuple[DnsName, ...] = Field(
        default=_SETTINGS.system_namespaces,
        description="Where critical and static pods are L0 and more is allowed.",
    )
    system_pods: Flag = Field(
        default=_SETTINGS.system_pods,
        description="Whether critical and static pods of these namespaces are L0.",
    )
    namespaces: tuple[NamespaceSection, ...] | None = Field(
        default=None,
        description=(
            "What a namespace may use; the first match wins. Default: every level everywhere; minima and "
            "DSCP of 40 and more in systemNamespaces only."
        ),
    )


class MatchSection(Section):
    """How the packets of a workload are known: one of the three."""

    example: ClassVar[str] = "{unit: nginx.service}"

    addresses: Annotated[tuple[HostAddress, ...] | None, entries(64)] = Field(
        default=None, description="Its own addresses, v4 and v6."
    )
    cgroup: CgroupName | None = Field(default=None, description="Its cgroup: `/system.slice/nginx.service`.")
    unit: UnitName | None = Field(default=None, description="Its systemd unit: `nginx.service`.")


class LimitsSection(Section):
    """Limits of one workload."""

    example: ClassVar[str] = "{egress: 10M, ingress: 20M}"

    egress: Limit | None = Field(
        default=None, description="What it may send, in bits/s: `10M`; 0 is no limit."
    )
    ingress: Limit | None = Field(default=None, description="What it may receive, in bits/s; 0 is no limit.")


class RulesSection(Section):
    """Rules inside one workload; the items are those of the annotation koordinator.sh/qos-config."""

    egress: Any = Field(
        default=None, description="Items of `matchs` and `actions` for what it sends; the first match wins."
    )
    ingress: Any = Field(default=None, description="The same for what it receives.")


class WorkloadSection(Section):
    """Something on this node that is treated as a pod."""

    name: WorkloadName = Field(description="Its name, unique among all files; at most 63 characters.")
    match: MatchSection = Field(description="How its packets are known.")
    level: LevelName | None = Field(default=None, description="Its level. Default: l1.")
    limits: LimitsSection = Field(default=LimitsSection(), description="What it may use at most.")
    rules: RulesSection = Field(default=RulesSection(), description="Rules for a part of its traffic.")
