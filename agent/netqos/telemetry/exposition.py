"""Encode a scrape in the Prometheus text format or OpenMetrics.

prometheus_client validates, sorts and escapes the names again for every series, which takes over 100 ms for the
6,500 series of 500 pods. So it encodes only one series of each metric, and that line is the template for all.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import cache
from itertools import chain
from typing import Any, NamedTuple

from prometheus_client import Metric as Family
from prometheus_client import ProcessCollector
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.exposition import choose_encoder
from prometheus_client.registry import Collector
from prometheus_client.utils import floatToGoString

from netqos.telemetry.metrics import METRICS, Metric, Recorder

_PROCESS = ProcessCollector(registry=None)
_END = "# EOF\n"
_LABEL_ESCAPES = str.maketrans({"\\": r"\\", "\n": r"\n", '"': r"\""})
_TO_TEMPLATE = str.maketrans({"{": "{{", "}": "}}", "<": "{", ">": "}"})


class Sample(NamedTuple):
    """One series: a metric's name, its label values in the order of the table, and the value."""

    name: str
    labels: tuple[str, ...]
    value: float


def render(samples: Iterable[Sample], recorder: Recorder, accept: str) -> tuple[bytes, str]:
    """Encode one scrape in the format that the `Accept` header selects. Return the body and its content type."""
    encoder: Callable[[Any], bytes]
    encoder, content_type = choose_encoder(accept)
    recorded = {family.name: family for family in recorder.registry.collect()}
    escape: Callable[[str], str] = cache(lambda label: label.translate(_LABEL_ESCAPES))
    number: Callable[[float], str] = cache(floatToGoString)

    def encode(family: Family) -> str:
        return encoder(_Families(family)).decode().removesuffix(_END)

    lines: dict[str, list[str]] = {}
    templates: dict[str, Callable[..., str]] = {}
    for metric in METRICS:
        if metric.name in recorded:
            lines[metric.name] = [encode(recorded[metric.name])]
        else:
            *lines[metric.name], line = encode(_placeholder(metric)).splitlines(keepends=True)
            templates[metric.name] = line.rpartition(" ")[0].translate(_TO_TEMPLATE).format
    for name, labels, value in samples:
        lines[name].append(f"{templates[name](*map(escape, labels))} {number(value)}\n")
    return "".join(chain.from_iterable(lines.values())).encode() + encoder(_PROCESS), content_type


def _placeholder(metric: Metric) -> Family:
    """Build a family with one series, whose label values are `<0>`, `<1>` and so on."""
    family_type = GaugeMetricFamily if metric.kind == "gauge" else CounterMetricFamily
    family = family_type(metric.name, metric.help, labels=metric.labels)
    family.add_metric([f"<{place}>" for place in range(len(metric.labels))], 0)
    return family


class _Families(Collector):
    def __init__(self, *families: Family) -> None:
        self._families = families

    def collect(self) -> Iterable[Family]:
        return self._families
