"""The `controller` section of the configuration file, which only netqos-controller uses."""

from __future__ import annotations

import re
from typing import Annotated, ClassVar, Self

from pydantic import Field, model_validator

from netqos.model.inputs import Percent
from netqos.parsing import scalars
from netqos.settings.sections import Section, entries, parsed_by
from netqos.settings.values import EACH_ITEM, CustomKind, PartPaths

_RESOURCE = re.compile(r"[a-z][a-z0-9-]*\.v[0-9]+((alpha|beta)[0-9]+)?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?){2,}")
_PATH = re.compile(r"\.?spec(\.[A-Za-z0-9_-]+)*")
_PART_PATH = re.compile(r"\.?spec(\.[A-Za-z0-9_-]+(\[\*\])?)*")
_SURGE = re.compile(r"[0-9]{1,4}%")

ResourceName = Annotated[
    str, parsed_by(scalars.matching(_RESOURCE, "PLURAL.VERSION.GROUP, such as mpijobs.v2beta1.kubeflow.org"))
]
FieldPath = Annotated[
    str, parsed_by(scalars.matching(_PATH, "keys under spec, joined by dots, such as spec.worker.replicas"))
]
PartPath = Annotated[
    str,
    parsed_by(
        scalars.matching(
            _PART_PATH,
            "keys under spec, joined by dots, with [*] after a list, such as spec.tasks[*].replicas",
        )
    ),
]
Surge = Annotated[str, parsed_by(scalars.matching(_SURGE, "a percentage of the replicas, such as 25%"))]


class PartSection(Section):
    """One pod template of a custom kind."""

    example: ClassVar[str] = "{replicas: spec.replicas, template: spec.template}"

    replicas: PartPath | None = Field(
        default=None, description="The path of the number of pods. Without a number there is one pod."
    )
    pods_per_replica: PartPath | None = Field(
        default=None, description="The path of a number that multiplies `replicas`."
    )
    template: PartPath = Field(description="The path of the pod template: `spec.tasks[*].template`.")

    @model_validator(mode="after")
    def _check_lists(self) -> Self:
        for path in (self.replicas, self.pods_per_replica):
            through, mark, _ = (path or "").removeprefix(".").rpartition(EACH_ITEM)
            if not self.template.removeprefix(".").startswith(through + mark):
                raise ValueError(
                    f"{path} leads through a list that {self.template} is not in; "
                    f"give both paths the same start, up to the number's last {EACH_ITEM}"
                )
        return self


class CustomKindSection(Section):
    """A custom resource that creates pods."""

    resource: ResourceName = Field(description="`PLURAL.VERSION.GROUP`: `mpijobs.v2beta1.kubeflow.org`.")
    parts: Annotated[tuple[PartSection, ...], entries(32)] = Field(description="Its pod templates.")
    surge: FieldPath | None = Field(
        default=None,
        description="The path of the count or percentage that a rollout adds: `spec.strategy.canary.maxSurge`.",
    )
    default_surge: Surge | None = Field(
        default=None, description="The surge of an object that states none, as a percentage: `25%`."
    )


class ControllerSection(Section):
    """The cluster controller."""

    custom_kinds: tuple[CustomKindSection, ...] = Field(
        default=(), description="Custom resources whose pod templates are validated and charged to quotas."
    )


def custom_kinds(section: ControllerSection) -> tuple[CustomKind, ...]:
    """Convert the declared kinds. Of several entries for one resource, the last wins."""
    kinds: dict[tuple[str, str], CustomKind] = {}
    for entry in section.custom_kinds:
        plural, version, group = entry.resource.split(".", 2)
        parts = tuple(
            PartPaths(
                replicas=_keys(part.replicas),
                template=_keys(part.template),
                pods_per_replica=_keys(part.pods_per_replica),
            )
            for part in entry.parts
        )
        kinds[group, plural] = CustomKind(
            group=group,
            version=version,
            plural=plural,
            parts=parts,
            surge=_keys(entry.surge),
            default_surge=Percent(int(entry.default_surge[:-1])) if entry.default_surge else 0,
        )
    return tuple(kinds.values())


def _keys(path: str | None) -> tuple[str, ...]:
    return tuple(path.removeprefix(".").replace(EACH_ITEM, f".{EACH_ITEM}").split(".")) if path else ()
