"""What the Kubernetes sources said last, kept over a restart (contract 1.8): the pods, and until when each was heard.

The NodeSLO and the Node's total are kept with the last good values. Writing costs little: pods a few seconds after one
changed, and in one document; that all is well once a minute.

Pods as the state folder keeps them: each as the smallest Pod object that says the same. Pure.

So they are read back by the parser that reads every other Pod, and nothing in the state folder is trusted more than
what a server says. Where a pod's cgroup is does not belong to it: after a reboot ids are others.
"""

from __future__ import annotations

import json
import operator
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from netqos.host.clock import Clock
from netqos.host.state import StateFolder
from netqos.kube.pods import CRITICAL_CLASSES, HASH, MIRROR, KubePod, parse_pod
from netqos.kube.reflector import ANY_VERSION
from netqos.telemetry.logs import get_logger

MOST_BYTES = 8 << 20
"""Of all pods together as they are written: ten times what 500 pods with large annotations have."""

MOST_OF_ONE = 256 << 10
"""Of one pod: as much as the API server takes of its annotations, where hardly a character is escaped."""


def bounded(pods: Sequence[KubePod]) -> list[KubePod]:
    """The pods with so little text that they can be written, and read back: the same objects where nothing is cut.

    One that is too large loses its longest texts, and stays known. Where all together are too large, the largest lose
    theirs first, none below an equal share of the bound: nobody's texts cost another pod its own.
    """
    found = [_cut(pod, MOST_OF_ONE) for pod in pods]
    sizes = [size_bytes(pod) for pod in found]
    share, over = MOST_BYTES // max(len(pods), 1), sum(sizes) - MOST_BYTES
    for number in sorted(range(len(pods)), key=lambda one: -sizes[one]):
        if over <= 0:
            break
        found[number] = _cut(found[number], share)
        over -= sizes[number] - size_bytes(found[number])
    return found


def size_bytes(pod: KubePod) -> int:
    """How much of the document a pod takes: of control characters and the like each is six bytes."""
    return len(json.dumps(written(pod), separators=(",", ":"))) + 1


def _cut(pod: KubePod, most: int) -> KubePod:
    """The pod within the bound, without those of its texts that are longest; without all of them at the least."""
    over = size_bytes(pod) - most
    if over <= 0:
        return pod
    texts = {**pod.facts.annotations, **pod.facts.labels}
    sizes = {key: len(json.dumps(text)) for key, text in texts.items()}
    left = set(texts)
    for key in sorted(texts, key=lambda one: (-sizes[one], one)):
        if over <= 0:
            break
        left.discard(key)
        over -= sizes[key]
    labels, annotations = (
        {key: text for key, text in some.items() if key in left}
        for some in (pod.facts.labels, pod.facts.annotations)
    )
    return replace(pod, facts=replace(pod.facts, labels=labels, annotations=annotations))


def written(pod: KubePod) -> dict[str, object]:
    """One pod's object."""
    facts = pod.facts
    is_mirror = pod.cgroup_uid != facts.uid
    mirror = {MIRROR: pod.cgroup_uid, HASH: pod.cgroup_uid} if is_mirror else {}
    metadata = {
        "uid": facts.uid,
        "namespace": facts.namespace,
        "name": facts.name,
        "creationTimestamp": pod.created,
        "labels": dict(facts.labels),
        "annotations": {**facts.annotations, **mirror},
        **({"deletionTimestamp": pod.created} if pod.is_ending else {}),
    }
    return {"metadata": metadata, "spec": _spec(pod), "status": _status(pod)}


def read(document: object) -> Iterator[KubePod]:
    """The pods of a list of what `written` gave; what is no pod is left out."""
    for one in document if isinstance(document, list) else ():
        parsed = parse_pod(one)
        if parsed is not None and parsed[1] is not None:
            yield parsed[1]


def _spec(pod: KubePod) -> Mapping[str, object]:
    is_critical, is_host = pod.facts.system_critical, pod.facts.host_network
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


PODS, HEARD, VERSIONS = "pods", "heard", "resource-versions"

SAVE_S = 5.0
"""The shortest time between two writes of the pods."""

HEARD_S = 60.0
"""How often it is written that a source is heard: after a kill its age is right to within that."""


@dataclass(frozen=True, slots=True)
class _When:
    wall_s: float
    boot_s: float
    boot_id: str


class KubeMemory:
    """The pods, the times and the resource versions. `save` is for one thread at a time, and waits for the disk."""

    def __init__(self, state: StateFolder, clock: Clock) -> None:
        """Nothing is read yet."""
        self._state = state
        self._clock = clock
        self._kept: Sequence[KubePod] = ()
        self._saved_s = self._told_s = float("-inf")
        self._told: frozenset[str] = frozenset()

    def pods(self) -> tuple[KubePod, ...]:
        """The pods as they were known last."""
        return tuple(read(self._state.load(PODS)))

    def heard(self) -> Mapping[str, float]:
        """When each source was known to be good, in monotonic time of now (it may be below zero)."""
        document = self._state.load(HEARD)
        entries = document.items() if isinstance(document, dict) else ()
        found = {str(name): _when(entry) for name, entry in entries}
        return {name: self._monotonic_s(when) for name, when in found.items() if when is not None}

    def versions(self, sources: Sequence[str]) -> Mapping[str, str]:
        """Return the newest resource version that each source saw before this start; empty where it is unknown.

        Versions are saved only by a clean shutdown. Without any state, no source has seen anything.
        """
        document = self._state.load(VERSIONS)
        saved = document if isinstance(document, dict) else {}
        is_first_start = document is None and not (self._state.has(PODS) or self._state.has(HEARD))
        default = ANY_VERSION if is_first_start else ""
        return {name: saved[name] if _is_version(saved.get(name)) else default for name in sources}

    def save_versions(self, versions: Mapping[str, str]) -> None:
        """Save the newest resource versions at shutdown, after the last `save`."""
        self._state.save(VERSIONS, dict(versions))

    def has_news(self, pods: Sequence[KubePod], heard: Mapping[str, float]) -> bool:
        """Whether anything of these is still to be written; the disk is not asked."""
        return not self._are_kept(pods) or self._is_untold(heard, self._clock.monotonic())

    def save(self, pods: Sequence[KubePod], heard: Mapping[str, float], *, at_end: bool = False) -> None:
        """What is due of `pods`, and of when each source was known to be good (monotonic)."""
        # A running daemon outdates the saved versions. Deleting them works on a full disk too.
        self._state.delete(VERSIONS)
        now_s = self._clock.monotonic()
        is_due = at_end or now_s - self._saved_s >= SAVE_S
        if is_due and not (self._are_kept(pods) and self._state.has(PODS)):
            self._saved_s, self._kept = now_s, pods
            kept = bounded(pods)
            cut = sum(one is not pod for one, pod in zip(kept, pods, strict=True))
            if cut:
                get_logger("netqos.state").warning("texts-of-pods-not-kept", pods=cut)
            self._state.save_each(PODS, map(written, kept))
        if at_end or self._is_untold(heard, now_s):
            self._told_s, self._told = now_s, frozenset(heard)
            self._tell(heard)

    def _are_kept(self, pods: Sequence[KubePod]) -> bool:
        return len(pods) == len(self._kept) and all(map(operator.is_, pods, self._kept))

    def _is_untold(self, heard: Mapping[str, float], now_s: float) -> bool:
        return now_s - self._told_s >= HEARD_S or not self._told.issuperset(heard)

    def _tell(self, heard: Mapping[str, float]) -> None:
        clock = self._clock
        now_s, wall_s, boot_s, boot_id = clock.monotonic(), clock.wall(), clock.boot(), clock.boot_id()
        times = {
            name: {
                "wall_s": max(0.0, round(wall_s - now_s + at_s, 3)),
                "boot_s": max(0.0, round(boot_s - now_s + at_s, 3)),
                "boot_id": boot_id,
            }
            for name, at_s in heard.items()
        }
        before = self._state.load(HEARD)
        self._state.save(HEARD, {**(before if isinstance(before, dict) else {}), **times})

    def _monotonic_s(self, when: _When) -> float:
        """By the clock that nobody sets, where it is the same boot's."""
        clock = self._clock
        is_same_boot = when.boot_id == clock.boot_id()
        age_s = clock.boot() - when.boot_s if is_same_boot else clock.wall() - when.wall_s
        return clock.monotonic() - max(0.0, age_s)


def _is_version(value: object) -> bool:
    return isinstance(value, str) and value.isascii() and value.isdigit()


def _when(entry: object) -> _When | None:
    if not isinstance(entry, dict):
        return None
    wall_s, boot_s, boot_id = (entry.get(key) for key in ("wall_s", "boot_s", "boot_id"))
    if isinstance(wall_s, int | float) and isinstance(boot_s, int | float) and isinstance(boot_id, str):
        return _When(wall_s, boot_s, boot_id)
    return None
