"""Encode a scrape in the Prometheus text format or OpenMetrics."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from functools import lru_cache, partial
from typing import NamedTuple

import prometheus_client
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.exposition import choose_encoder
from prometheus_client.openmetrics import exposition as openmetrics
from prometheus_client.registry import Collector

from netqos.telemetry.metrics import METRICS, Metric, Recorder

_PROCESS = prometheus_client.ProcessCollector(registry=None)
_EOF = b"# EOF\n"

_CACHED = frozenset(
    {
        "netqos_pod_info",
        "netqos_pod_owner_info",
        "netqos_pod_limit_bits_per_second",
        "netqos_pod_limit_enforced",
    }
)
"""The large families that traffic does not change. They are encoded again only if a label or a value differs."""


class Sample(NamedTuple):
    """One series: a metric's name, its label values in the order of the table, and the value."""

    name: str
    labels: tuple[str, ...]
    value: float


def render(samples: Iterable[Sample], recorder: Recorder, accept: str) -> tuple[bytes, str]:
    """Encode one scrape in the format that the `Accept` header selects. Return the body and its content type."""
    measured: dict[str, list[Sample]] = defaultdict(list)
    for sample in samples:
        measured[sample.name].append(sample)
    recorded = {family.name: family for family in recorder.registry.collect()}
    parts = []
    for metric in METRICS:
        if metric.name in recorded:
            parts.append(_encode_family(recorded[metric.name], accept))
        else:
            encode = _encode_samples_cached if metric.name in _CACHED else _encode_samples
            parts.append(encode(metric, tuple(measured[metric.name]), accept))
    encoder, content_type = _negotiate(accept)
    return b"".join((*parts, encoder(_PROCESS))), content_type


def _negotiate(accept: str) -> tuple[Callable[[Collector], bytes], str]:
    """Choose the library's encoder and the content type.

    With the default escaping, the OpenMetrics encoder copies each sample's name character by character, which doubles
    its time. No name here needs escaping, so `allow-utf-8` gives the same bytes.
    """
    encoder, content_type = choose_encoder(accept)
    escaping = content_type.partition("escaping=")[2]
    if content_type.startswith("application/openmetrics-text") and escaping in {"", openmetrics.UNDERSCORES}:
        encoder = partial(openmetrics.generate_latest, escaping=openmetrics.ALLOWUTF8)
    return encoder, content_type


def _encode_samples(metric: Metric, samples: tuple[Sample, ...], accept: str) -> bytes:
    family_type = GaugeMetricFamily if metric.kind == "gauge" else CounterMetricFamily
    family = family_type(metric.name, metric.help, labels=metric.labels)
    for sample in samples:
        family.add_metric(sample.labels, float(sample.value))
    return _encode_family(family, accept)


_encode_samples_cached = lru_cache(maxsize=2 * len(_CACHED))(_encode_samples)  # for two kinds of scraper


def _encode_family(family: prometheus_client.Metric, accept: str) -> bytes:
    """Encode a family without the line that ends an OpenMetrics response."""
    encoder, _ = _negotiate(accept)
    return encoder(_OneFamily(family)).removesuffix(_EOF)


class _OneFamily(Collector):
    def __init__(self, family: prometheus_client.Metric) -> None:
        self._family = family

    def collect(self) -> Iterable[prometheus_client.Metric]:
        return (self._family,)
