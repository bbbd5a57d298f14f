"""Judge the annotations and labels of a Binding, which the API server copies to the pod without another review."""

from __future__ import annotations

from netqos.cluster.api.client import ApiError, Client
from netqos.cluster.model.claims import resolve
from netqos.cluster.model.documents import dig, mapping
from netqos.cluster.model.keys import POD_LABELS
from netqos.cluster.model.resources import PODS
from netqos.cluster.model.review import JUDGED_ANNOTATIONS, Review, Temporary
from netqos.settings.values import Settings

_READ_S = 2.0


async def refuse_changes(review: Review, client: Client, settings: Settings) -> list[str]:
    """Refuse each key that netqos reads, unless the pod already has that value. Volcano repeats them all.

    A label of `policy.batchPods` is refused only if it changes the pod's match, because the API server itself adds
    the node's topology labels to every Binding.
    """
    labels = mapping(review.new, "metadata", "labels")
    selected = {key: labels[key] for key in sorted(settings.batch_label_keys) if key in labels}
    copied = {
        (field, key): values[key]
        for field, keys in (("annotations", JUDGED_ANNOTATIONS), ("labels", POD_LABELS))
        for values in [mapping(review.new, "metadata", field)]
        for key in keys
        if key in values
    }
    if not copied and not selected:
        return []
    try:
        # The view's records have no annotations.
        pod = await client.find(PODS.path(review.name, review.namespace), timeout_s=_READ_S)
    except ApiError as problem:
        return [
            Temporary(
                f"the Binding's annotations and labels could not be compared with the pod's ({problem})"
            )
        ]
    metadata = mapping(pod, "metadata")
    bound = {"metadata": {**metadata, "labels": mapping(metadata, "labels") | selected}}
    before, after = (resolve(version, review.namespace, settings).batch_selector for version in (pod, bound))
    if bool(before) != bool(after):
        copied |= {("labels", key): value for key, value in selected.items()}
    return [
        f"a Binding may not change the {field[:-1]} {key} (set it on the pod)"
        for (field, key), value in copied.items()
        if dig(pod, "metadata", field, key) != value
    ]
