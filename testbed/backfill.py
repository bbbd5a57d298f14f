"""A real Prometheus, by default on loopback, filled with the agents' past samples through its remote write API."""

from __future__ import annotations

import contextlib
import http.client
import json
import re
import signal
import struct
import time
import uuid
from functools import cache
from itertools import accumulate

from netqos.telemetry.metrics import METRICS
from testbed.apiserver.launch import end, start_program
from testbed.waiting import wait_until

DAY_S = 86_400
_LABELS = {
    metric.name + ("_total" if metric.kind == "counter" else ""): set(metric.labels) for metric in METRICS
}


def never(_age_s):
    return 0


@contextlib.contextmanager
def backfilled(program, folder, *, scrape_s, host="127.0.0.1"):
    """Start an empty Prometheus, and yield its `History`."""
    with contextlib.closing(History(program, folder, scrape_s, host)) as history:
        history.start(folder / "tsdb")
        yield history


class History:
    """Writes the series of pods. Samples go on for an hour from now, so that running pods do not turn stale."""

    def __init__(self, program, folder, scrape_s, host):
        self._program = program
        self._folder = folder
        self._scrape_s = scrape_s
        self._now_s = int(time.time())
        self._processes = []
        self._host = host
        self.port = 0
        self.url = ""

    def start(self, data):
        """Start Prometheus on a data folder, at a new port."""
        configuration = self._folder / "prometheus.yaml"
        log = self._folder / f"{data.name}.log"
        configuration.write_text("{}")
        flags = [
            f"--config.file={configuration}",
            f"--storage.tsdb.path={data}",
            f"--web.listen-address={self._host}:0",
            "--web.enable-remote-write-receiver",
            "--web.enable-admin-api",
            # Prometheus rejects a sample that is half a block older than its newest.
            "--storage.tsdb.min-block-duration=30d",
            "--storage.tsdb.max-block-duration=30d",
        ]
        self._processes = [start_program([str(self._program), *flags], log)]
        wait_until(lambda: "ready to receive" in log.read_text() and "Listening on" in log.read_text())
        self.port = int(re.search(r'"Listening on" address=[\d.]+:(\d+)', log.read_text())[1])
        self.url = f"http://{self._host}:{self.port}"

    def persist(self):
        """Restart with the samples in a block on disk, where a Prometheus keeps all but the last three hours.

        Until then, a query checks each sample against the write that added it, which doubles its time.
        """
        name = json.loads(self._post("/api/v1/admin/tsdb/snapshot", b""))["data"]["name"]
        self.close()
        self.start(self._folder / "tsdb" / "snapshots" / name)

    def close(self):
        end(self._processes, signal.SIGKILL)

    def pod(
        self,
        namespace,
        name,
        owner,
        *,
        egress,
        ingress=never,
        throttled=never,
        held=None,
        days=(7, None),
        limit=None,
        level="L2",
        burst=None,
        mode=None,
        is_exported=False,
        cluster=None,
    ):
        """Add a pod of `owner` (kind, name) that ran between two ages in `days`; None means that it still runs.

        `egress` and `ingress` give bits per second, and `throttled` the share in egress, by the age in seconds. A
        direction that is None has no counters. `limit` is the egress limit's (source, bits per second).
        `burst` is the one-second peak in egress, and `mode` that of the pod's agent; an older agent has neither.
        `held` has the share in egress for each cause, like `throttled`; an older agent has none.
        `is_exported` gives the labels of a scrape without honor_labels, and `cluster` an external label.
        """
        last_s = -3600 if days[1] is None else round(days[1] * DAY_S)
        span = self._now_s, range(round(days[0] * DAY_S), last_s, -self._scrape_s)
        pod = {
            "uid": str(uuid.uuid5(uuid.NAMESPACE_URL, f"{cluster or ''}{namespace}/{name}")),
            "namespace": namespace,
            "pod": name,
        }
        owned = {**pod, "owner_kind": owner[0], "owner_name": owner[1]}
        series = [
            ("netqos_pod_owner_info", owned, _gauge(span, 1)),
            ("netqos_pod_info", {**pod, "level": level, "level_source": "label"}, _gauge(span, 1)),
        ]
        if burst is not None:
            series.append(
                ("netqos_pod_peak_bits_per_second", {**pod, "direction": "tx"}, _gauge(span, burst))
            )
        if mode:
            series += [
                ("netqos_mode", {"mode": key}, _gauge(span, key == mode)) for key in ("enforce", "observe")
            ]
        for direction, rate, share in (("tx", egress, throttled), ("rx", ingress, never)):
            labels = {**pod, "direction": direction}
            if rate is not None:
                series.append(("netqos_pod_sent_bytes_total", labels, _counter(span, rate, 1 / 8)))
                series.append(("netqos_pod_throttled_seconds_total", labels, _counter(span, share, 1)))
        for cause, share in (held or {}).items():
            labels = {**pod, "direction": "tx", "cause": cause}
            series.append(("netqos_pod_held_seconds_total", labels, _counter(span, share, 1)))
        if limit:
            labels = {**pod, "direction": "tx", "source": limit[0]}
            series.append(("netqos_pod_limit_bits_per_second", labels, _gauge(span, limit[1])))
        target = {"job": "netqos", "instance": f"node-of-{name}"}
        if cluster:
            target["cluster"] = cluster
        if is_exported:
            target |= {"namespace": "netqos-system", "pod": "netqos-abcde"}
        self._write(b"".join(_series(*parts, target) for parts in series))

    def node_series(self, instance, name, value, **labels):
        """Add the last hour of one series of an agent. A counter rises by `value` each second."""
        span = self._now_s, range(3600, -3600, -self._scrape_s)
        samples = _counter(span, lambda _age_s: value, 1) if name.endswith("_total") else _gauge(span, value)
        self._write(_series(name, labels, samples, {"job": "netqos", "instance": instance}))

    def _write(self, request):
        """Send a WriteRequest as a Snappy block of one literal."""
        body = _varint(len(request)) + struct.pack("<BI", 63 << 2, len(request) - 1) + request
        self._post("/api/v1/write", body, {"Content-Encoding": "snappy"})

    def _post(self, path, body, headers=()):
        with contextlib.closing(http.client.HTTPConnection(self._host, self.port, timeout=300)) as connection:
            connection.request("POST", path, body, dict(headers))
            response = connection.getresponse()
            content = response.read()
        assert response.status in {200, 204}, content
        return content


def _series(name, labels, samples, target):
    assert set(labels) == _LABELS[name], "the agent exports other labels"
    scraped = {f"exported_{key}" if key in target else key: value for key, value in labels.items()}
    pairs = sorted({"__name__": name, **target, **scraped}.items())
    encoded = (_field(1, _field(1, key.encode()) + _field(2, value.encode())) for key, value in pairs)
    return _field(1, b"".join(encoded) + samples)


@cache
def _counter(span, per_second, scale):
    ages = span[1]
    return _samples(span, accumulate(per_second(age_s) * scale * -ages.step for age_s in ages))


@cache
def _gauge(span, value):
    return _samples(span, [value] * len(span[1]))


def _samples(span, values):
    now_s, ages = span
    return b"".join(
        _field(2, struct.pack("<BdB", 0x09, value, 0x10) + _varint(1000 * (now_s - age_s)))
        for age_s, value in zip(ages, values, strict=True)
    )


def _field(number, content):
    """Encode a length-delimited field of Protocol Buffers."""
    return bytes([number << 3 | 2]) + _varint(len(content)) + content


def _varint(number):
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*encoded, number])
