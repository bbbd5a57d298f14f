"""Persist the Kubernetes sources across restarts: the pods, when each source was last fresh, and resource versions.

Each pod is saved as a minimal Pod object and read back by the normal parser, so the state folder is trusted no more
than a server. Cgroups are not saved, because their IDs change on reboot. The NodeSLO and the Node's bandwidth and
labels are saved elsewhere, with the last good values.

A saved pod also lists the label keys that were read, because the selectors of `policy.batchPods` can name other keys
after the restart.
"""

from __future__ import annotations

import json
import operator
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, replace

from netqos.host.clock import Clock
from netqos.host.state import StateFolder
from netqos.kube.pods import CRITICAL_CLASSES, HASH, MIRROR, KubePod, parse_pod
from netqos.kube.reflector import ANY_VERSION
from netqos.telemetry.logs import get_logger

MAX_TOTAL_BYTES = 8 << 20
"""Size limit of all saved pods: ten times the size of 500 pods with large annotations."""

MAX_POD_BYTES = 256 << 10
"""Size limit of one saved pod: the API server's limit for annotations, if few characters need escaping."""

PODS = "pods"
FRESH_TIMES = "heard"
VERSIONS = "resource-versions"
_LABEL_KEYS = "labelKeys"

SAVE_S = 5.0
"""Minimum interval between writes of the pods."""

FRESH_TIMES_INTERVAL_S = 60.0
"""Interval between writes of the last-fresh times, and so their accuracy after a crash."""


def trim_to_limits(pods: Sequence[KubePod]) -> list[KubePod]:
    """Trim labels and annotations so that the pods fit the size limits. Untrimmed pods keep their identity.

    An oversized pod loses its longest values but is still saved. If the total is too large, the largest pods are
    trimmed first, never below an equal share, so one pod's annotations cannot displace another's.
    """
    trimmed_pods = [_trim(pod, MAX_POD_BYTES) for pod in pods]
    sizes = [size_bytes(pod) for pod in trimmed_pods]
    share = MAX_TOTAL_BYTES // max(len(pods), 1)
    excess = sum(sizes) - MAX_TOTAL_BYTES
    for number in sorted(range(len(pods)), key=lambda index: -sizes[index]):
        if excess <= 0:
            break
        trimmed_pods[number] = _trim(trimmed_pods[number], share)
        excess -= sizes[number] - size_bytes(trimmed_pods[number])
    return trimmed_pods


def size_bytes(pod: KubePod) -> int:
    """Return a pod's size in the saved JSON, where an escaped character takes six bytes."""
    return len(json.dumps(encode_pod(pod), separators=(",", ":"))) + 1


def _trim(pod: KubePod, max_bytes: int) -> KubePod:
    """Drop a pod's longest labels and annotations until it fits in `max_bytes` or has none left."""
    excess = size_bytes(pod) - max_bytes
    if excess <= 0:
        return pod
    texts = {**pod.facts.annotations, **pod.facts.labels}
    sizes = {key: len(json.dumps(text)) for key, text in texts.items()}
    left = set(texts)
    for key in sorted(texts, key=lambda text_key: (-sizes[text_key], text_key)):
        if excess <= 0:
            break
        left.discard(key)
        excess -= sizes[key]
    labels, annotations = (
        {key: text for key, text in entries.items() if key in left}
        for entries in (pod.facts.labels, pod.facts.annotations)
    )
    label_keys = pod.facts.label_keys - (pod.facts.labels.keys() - left)
    return replace(
        pod, facts=replace(pod.facts, labels=labels, label_keys=label_keys, annotations=annotations)
    )


def encode_pod(pod: KubePod) -> dict[str, object]:
    """Encode a pod as a minimal Pod object."""
    facts = pod.facts
    is_mirror = pod.cgroup_uid != facts.uid
    mirror = {MIRROR: pod.cgroup_uid, HASH: pod.cgroup_uid} if is_mirror else {}
    metadata: dict[str, object] = {
        "uid": facts.uid,
        "namespace": facts.namespace,
        "name": facts.name,
        "creationTimestamp": pod.created,
        "labels": dict(facts.labels),
        "annotations": {**facts.annotations, **mirror},
        **({"deletionTimestamp": pod.created} if pod.is_terminating else {}),
        **({"ownerReferences": [{**asdict(facts.owner), "controller": True}]} if facts.owner else {}),
    }
    label_keys = {_LABEL_KEYS: sorted(facts.label_keys)} if facts.label_keys else {}
    return {"metadata": metadata, "spec": _spec(pod), "status": _status(pod), **label_keys}


def decode_pods(document: object) -> Iterator[KubePod]:
    """Decode a saved list of pods, skipping invalid entries."""
    for pod_document in document if isinstance(document, list) else ():
        parsed = parse_pod(pod_document, _saved_label_keys(pod_document))
        if parsed is not None and parsed[1] is not None:
            yield parsed[1]


def _saved_label_keys(document: object) -> frozenset[str]:
    keys = document.get(_LABEL_KEYS) if isinstance(document, dict) else None
    return frozenset(key for key in keys if isinstance(key, str)) if isinstance(keys, list) else frozenset()


def _spec(pod: KubePod) -> Mapping[str, object]:
    is_critical = pod.facts.system_critical
    is_host = pod.facts.host_network
    return {
        **({"priorityClassName": CRITICAL_CLASSES[0]} if is_critical else {}),
        **({"hostNetwork": True} if is_host else {}),
    }


def _status(pod: KubePod) -> Mapping[str, object]:
    qos = pod.facts.kubernetes_qos
    return {
        "phase": "Running" if pod.is_running else "Pending",
        "podIPs": [{"ip": address} for address in pod.facts.addresses],
        **({"qosClass": qos.value} if qos is not None else {}),
    }


@dataclass(frozen=True, slots=True)
class _Timestamp:
    wall_s: float
    boot_s: float
    boot_id: str


class KubeCheckpoint:
    """The checkpoint of the Kubernetes sources. `save` blocks on the disk and is not thread-safe."""

    def __init__(self, state: StateFolder, clock: Clock) -> None:
        """Use the given state folder; nothing is read yet."""
        self._state = state
        self._clock = clock
        self._saved_pods: Sequence[KubePod] = ()
        self._saved_s = self._times_saved_s = float("-inf")
        self._sources_saved: frozenset[str] = frozenset()

    def pods(self) -> tuple[KubePod, ...]:
        """Load the saved pods."""
        return tuple(decode_pods(self._state.load(PODS)))

    def fresh_times(self) -> Mapping[str, float]:
        """Load when each source was last fresh, on the current monotonic clock. Times may be negative."""
        document = self._state.load(FRESH_TIMES)
        entries = document.items() if isinstance(document, dict) else ()
        timestamps = {str(name): _parse_timestamp(entry) for name, entry in entries}
        return {
            name: self._monotonic_s(timestamp)
            for name, timestamp in timestamps.items()
            if timestamp is not None
        }

    def versions(self, sources: Sequence[str]) -> Mapping[str, str]:
        """Return the newest resource version that each source saw before this start; empty where it is unknown.

        Versions are saved only by a clean shutdown. Without any state, no source has seen anything.
        """
        document = self._state.load(VERSIONS)
        saved = document if isinstance(document, dict) else {}
        is_first_start = document is None and not (self._state.has(PODS) or self._state.has(FRESH_TIMES))
        default = ANY_VERSION if is_first_start else ""
        return {name: saved[name] if _is_version(saved.get(name)) else default for name in sources}

    def save_versions(self, versions: Mapping[str, str]) -> None:
        """Save the newest resource versions at shutdown, after the last `save`."""
        self._state.save(VERSIONS, dict(versions))

    def has_changes(self, pods: Sequence[KubePod], fresh_times: Mapping[str, float]) -> bool:
        """Return whether `save` has anything to write, without touching the disk."""
        return not self._are_saved(pods) or self._are_times_due(fresh_times, self._clock.monotonic())

    def save(
        self, pods: Sequence[KubePod], fresh_times: Mapping[str, float], *, at_end: bool = False
    ) -> None:
        """Write the pods and each source's last-fresh time (monotonic) if they are due, or always with `at_end`."""
        # A running daemon outdates the saved versions. Deleting them works on a full disk too.
        self._state.delete(VERSIONS)
        now_s = self._clock.monotonic()
        is_due = at_end or now_s - self._saved_s >= SAVE_S
        if is_due and not (self._are_saved(pods) and self._state.has(PODS)):
            self._saved_s = now_s
            self._saved_pods = pods
            kept = trim_to_limits(pods)
            trimmed = sum(kept_pod is not pod for kept_pod, pod in zip(kept, pods, strict=True))
            if trimmed:
                get_logger("netqos.state").warning("texts-of-pods-not-kept", pods=trimmed)
            self._state.save_each(PODS, map(encode_pod, kept))
        if at_end or self._are_times_due(fresh_times, now_s):
            self._times_saved_s = now_s
            self._sources_saved = frozenset(fresh_times)
            self._save_times(fresh_times)

    def _are_saved(self, pods: Sequence[KubePod]) -> bool:
        return len(pods) == len(self._saved_pods) and all(map(operator.is_, pods, self._saved_pods))

    def _are_times_due(self, fresh_times: Mapping[str, float], now_s: float) -> bool:
        return now_s - self._times_saved_s >= FRESH_TIMES_INTERVAL_S or not self._sources_saved.issuperset(
            fresh_times
        )

    def _save_times(self, fresh_times: Mapping[str, float]) -> None:
        clock = self._clock
        now_s = clock.monotonic()
        wall_s = clock.wall()
        boot_s = clock.boot()
        boot_id = clock.boot_id()
        times = {
            name: {
                "wall_s": max(0.0, round(wall_s - now_s + at_s, 3)),
                "boot_s": max(0.0, round(boot_s - now_s + at_s, 3)),
                "boot_id": boot_id,
            }
            for name, at_s in fresh_times.items()
        }
        before = self._state.load(FRESH_TIMES)
        self._state.save(FRESH_TIMES, {**(before if isinstance(before, dict) else {}), **times})

    def _monotonic_s(self, timestamp: _Timestamp) -> float:
        """Convert a saved time, using the boot clock within one boot and the wall clock across boots."""
        clock = self._clock
        is_same_boot = timestamp.boot_id == clock.boot_id()
        age_s = clock.boot() - timestamp.boot_s if is_same_boot else clock.wall() - timestamp.wall_s
        return clock.monotonic() - max(0.0, age_s)


def _is_version(value: object) -> bool:
    return isinstance(value, str) and value.isascii() and value.isdigit()


def _parse_timestamp(entry: object) -> _Timestamp | None:
    if not isinstance(entry, dict):
        return None
    wall_s, boot_s, boot_id = (entry.get(key) for key in ("wall_s", "boot_s", "boot_id"))
    if isinstance(wall_s, int | float) and isinstance(boot_s, int | float) and isinstance(boot_id, str):
        return _Timestamp(wall_s, boot_s, boot_id)
    return None
