"""docs/cluster/reference.md names every field, flag and metric, and the CRDs have the model's fields."""

import re
import typing

import pytest
from pydantic import BaseModel

from netqos.cluster.manifests.crds import crds
from netqos.cluster.model.kinds import DomainSpec, PolicySpec, ProjectSpec, QuotaSpec
from netqos.cluster.runtime.flags import build_parser
from netqos.cluster.state.metrics import Metrics
from testbed.environment import ROOT

PAGE = (ROOT / "docs/cluster/reference.md").read_text(encoding="utf-8")
WORDS = {word for code in re.findall(r"`+([^`]+)`+", PAGE) for word in re.findall(r"[\w-]+", code)}
SPECS = {
    crd["spec"]["names"]["kind"]: crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"][
        "spec"
    ]
    for crd in crds()
}
MODELS = {
    "NodeNetworkPolicy": PolicySpec,
    "NetworkProject": ProjectSpec,
    "NetworkQuota": QuotaSpec,
    "NetworkDomain": DomainSpec,
}


def schema_fields(schema):
    return {name: schema_fields(inner) for name, inner in schema.get("properties", {}).items()}


def model_fields(annotation):
    """Return the nested field names of a model or an optional model."""
    for type_argument in typing.get_args(annotation) if typing.get_origin(annotation) is not tuple else ():
        if fields := model_fields(type_argument):
            return fields
    if isinstance(annotation, type) and issubclass(annotation, BaseModel):
        return {
            field.alias or name: model_fields(field.annotation)
            for name, field in annotation.model_fields.items()
        }
    return {}


def names(fields):
    return {*fields, *(name for inner in fields.values() for name in names(inner))}


@pytest.mark.parametrize("kind", MODELS)
def test_crd_model_and_page_have_the_same_fields(kind):
    fields = schema_fields(SPECS[kind])
    assert fields == model_fields(MODELS[kind])
    assert names(fields) <= WORDS


def test_every_flag_and_metric_is_on_the_page():
    flags = set(re.findall(r"\[(--[\w-]+)", build_parser().format_usage()))
    families = [
        family for family in Metrics().registry.collect() if family.name.startswith("netqos_controller_")
    ]
    metrics = {
        family.name.removeprefix("netqos_controller_") + "_total" * (family.type == "counter")
        for family in families
    }
    assert flags
    assert metrics
    assert flags | metrics <= WORDS
