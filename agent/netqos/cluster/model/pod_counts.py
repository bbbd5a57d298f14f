"""Read from a workload's spec and status how many pods it can still run in this cluster."""

from __future__ import annotations

from netqos.cluster.model import resources
from netqos.cluster.model.documents import count, dig, mapping, sequence, text
from netqos.cluster.model.resources import Resource
from netqos.parsing.issues import Path
from netqos.settings.values import PartPaths

_MULTIKUEUE = "kueue.x-k8s.io/multikueue"
"""The `managedBy` of a job that Kueue copies to another cluster, where it runs."""

_FINAL_CONDITIONS = frozenset({"Complete", "Completed", "Succeeded", "Failed"})
_FINAL_PHASES = frozenset({"Completed", "Failed", "Terminated"})
"""Those of a Volcano Job. `Aborted` is not among them, because such a job can resume without a review."""


def replicas_of(document: object, resource: Resource, paths: PartPaths) -> int:
    """Return the number of pods of one template, which is 0 for a DaemonSet."""
    if resource == resources.DAEMON_SETS:
        return 0
    replicas = number_at(document, paths.replicas) * number_at(document, paths.pods_per_replica)
    return min(replicas, _unfinished(document, replicas)) if resource == resources.JOBS else replicas


def is_stopped(document: object, resource: Resource) -> bool:
    """Follow the conventions of Job, CronJob, JobSet, Volcano and Kubeflow, which other kinds tend to share."""
    if resource.kind not in {"Job", "CronJob", ""}:
        return False
    spec = mapping(document, "spec")
    policies = (spec, mapping(spec, "runPolicy"))
    return (
        any(policy.get("suspend") is True for policy in policies)
        or any(
            text(holder, "managedBy") == _MULTIKUEUE
            for holder in (*policies, dig(spec, "jobTemplate", "spec"))
        )
        or text(document, "status", "state", "phase") in _FINAL_PHASES
        or any(
            text(condition, "type") in _FINAL_CONDITIONS and text(condition, "status") == "True"
            for condition in sequence(document, "status", "conditions")
        )
    )


def number_at(document: object, path: Path) -> int:
    """Return a count, or 1 if it is absent. As in a Job, a `parallelism` is at most the `completions` beside it."""
    given = count(document, *path)
    number = 1 if given is None else given
    completions = count(document, *path[:-1], "completions") if path[-1:] == ("parallelism",) else None
    return number if completions is None else min(number, completions)


def _unfinished(job: object, parallelism: int) -> int:
    """Return the most pods that the Job controller will still want at once."""
    completions = count(job, "spec", "completions")
    succeeded = count(job, "status", "succeeded") or 0
    if completions is None:
        return 0 if succeeded else parallelism  # A work queue starts no pod after its first success.
    if text(job, "spec", "completionMode") == "Indexed":
        # Such a Job can shrink, and its status then lists indexes that it no longer has.
        lists = (text(job, "status", key) for key in ("completedIndexes", "failedIndexes"))
        return max(0, completions - sum(_indexes_below(completions, indexes) for indexes in lists))
    return max(0, completions - succeeded)


def _indexes_below(end: int, indexes: str) -> int:
    """Count in a list such as `1,3-5`."""
    total = 0
    for interval in indexes.split(","):
        first, _, last = interval.partition("-")
        if all(number.isdecimal() and len(number) < 20 for number in (first, last or first)):
            total += max(0, min(int(last or first) + 1, end) - int(first))
    return total
