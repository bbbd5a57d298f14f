"""A limit is left to a CNI only while its burst is short, or requested and allowed."""

from dataclasses import replace

import pytest

from netqos.engine.compose import compose
from netqos.engine.pods.cache import PodCache
from netqos.model.composed import EMPTY_LAST_GOOD
from netqos.model.inputs import CniLimiters
from netqos.model.levels import PerDirection
from netqos.settings.loader import parse_documents
from tests.unit.engine.given import NODE, SETTINGS, M, composed, only, pod

LIMIT = {"kubernetes.io/egress-bandwidth": "10M"}


def node_with(burst_s):
    limiters = CniLimiters(
        of_all=PerDirection(tx="tbf", rx=""), rates_bps={"tbf": 10 * M}, bursts_s={"tbf": burst_s}
    )
    return replace(NODE, held=limiters)


@pytest.mark.parametrize(("may_burst", "limit_bps"), [("true", None), ("false", 10 * M)])
def test_a_requested_burst_needs_the_namespaces_permission(may_burst, limit_bps):
    settings = parse_documents([("test", f"policy: {{namespaces: [{{match: [prod], burst: {may_burst}}}]}}")])
    web = pod(annotations=LIMIT | {"qos.projectcalico.org/egressBurst": "4G"})
    assert only(composed([web], settings=settings, node=node_with(274)))[0].limits_bps.tx == limit_bps


def test_the_limit_returns_when_only_the_limiters_burst_grows():
    inputs = {
        "settings": SETTINGS,
        "slo": None,
        "pods": [pod(annotations=LIMIT)],
        "overrides": {},
        "memo": PodCache(),
    }
    results = (
        compose(**inputs, node=node_with(burst_s), last_good=EMPTY_LAST_GOOD, complete=True)
        for burst_s in (1, 274)
    )
    assert [only(result)[0].limits_bps.tx for result in results] == [None, 10 * M]
