"""Encode a scrape in the Prometheus text format or OpenMetrics."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from prometheus_client import CollectorRegistry, Metric, ProcessCollector
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.exposition import choose_encoder
from prometheus_client.registry import Collector

from netqos.telemetry.metrics import METRICS, Recorder

_PROCESS = ProcessCollector(registry=None)


class Sample(NamedTuple):
    """One series: a metric's name, its label values in the order of the table, and the value."""

    name: str
    labels: tuple[str, ...]
    value: float


def render(samples: Iterable[Sample], recorder: Recorder, accept: str) -> tuple[bytes, str]:
    """Encode one scrape in the format that the `Accept` header selects. Return the body and its content type."""
    registry = CollectorRegistry()
    registry.register(_SampleCollector(samples, recorder))
    registry.register(_PROCESS)
    encoder, content_type = choose_encoder(accept)
    return encoder(registry), content_type


class _SampleCollector(Collector):
    """Yields every metric of the table, in order, from the recorder or from the samples."""

    def __init__(self, samples: Iterable[Sample], recorder: Recorder) -> None:
        self._recorder = recorder
        self._samples: dict[str, list[Sample]] = defaultdict(list)
        for sample in samples:
            self._samples[sample.name].append(sample)

    def collect(self) -> Iterator[Metric]:
        recorded = {family.name: family for family in self._recorder.registry.collect()}
        for metric in METRICS:
            if metric.name in recorded:
                yield recorded[metric.name]
                continue
            family_type = GaugeMetricFamily if metric.kind == "gauge" else CounterMetricFamily
            family = family_type(metric.name, metric.help, labels=metric.labels)
            for sample in self._samples[metric.name]:
                family.add_metric(sample.labels, float(sample.value))
            yield family
