"""A node whose two pods fill the link."""

from dataclasses import replace

from netqos.engine.usage import history
from netqos.engine.usage.record import Cause, Interval, Link, Use, with_shares
from netqos.model.levels import PerDirection
from netqos.settings.loader import parse_documents
from tests.unit.engine.given import M, composed, pod
from tests.unit.status import sample

LABEL = "koordinator.sh/qosClass"


def node_with(web, *, namespaces="[]", job_label="BE", overrides=(), web_bps=490 * M):
    """Return a node on which `web` and a job wait for their levels in both directions."""
    text = f"node: {{bandwidth: {{tx: 1G, rx: 1G}}}}\npolicy: {{enable: true, namespaces: {namespaces}}}\n"
    pods = [
        replace(web, addresses=("10.88.0.5",)),
        pod("jobs/copy", labels={LABEL: job_label}, addresses=("10.88.0.6",)),
    ]
    composition = composed(pods, settings=parse_documents([("netqos.yaml", text)]), overrides=overrides)
    uses = {
        view.uid: Use(
            view.level, web_bps if view.uid == web.uid else 490 * M, cause=Cause.LEVEL, held=1.0, is_bulk=True
        )
        for view in composition.pods
    }
    uses = with_shares(uses, Link())
    interval = Interval(end_s=1, uses=PerDirection(tx=uses, rx=uses))
    usage = history.step(history.History(), interval, uses.keys())
    return sample.view(composition=composition, usage=usage, overrides=tuple(overrides))


def without_total(view):
    desired = view.composition.desired
    directions = replace(desired.directions, rx=replace(desired.directions.rx, total_bps=None, levels=None))
    composition = replace(view.composition, desired=replace(desired, directions=directions))
    return replace(view, composition=composition)
