"""A pool's total replaces neither a mistyped annotation's last good total nor the agent's first report."""

from __future__ import annotations

import time
from contextlib import ExitStack
from unittest.mock import Mock

import pytest

from netqos.cluster.model.documents import format_time
from netqos.cluster.model.records import parse_node
from netqos.cluster.placement.offers import Offers
from netqos.cluster.state.context import create_context
from netqos.cluster.state.options import Options
from netqos.kube.node_keys import BANDWIDTH_KEY
from netqos.settings.loader import parse_documents

CONFIG = """
kubernetes: {publishLoad: true}
node: {pools: [{nodeSelector: {}, bandwidth: {tx: 1G, rx: 1G}}]}
"""


@pytest.fixture
def annotate():
    """Provide a function that annotates a node, and returns its offer in Mbit/s and the new Events by reason."""
    context = create_context(Options(), parse_documents([("netqos.yaml", CONFIG)]))
    offers = Offers(context, ExitStack())

    def put(value, *, uid="1", age_s=301):
        metadata = {"name": "a", "uid": uid, "creationTimestamp": format_time(time.time() - age_s)}
        node = parse_node({"metadata": {**metadata, "annotations": {BANDWIDTH_KEY: value}}})
        context.view.nodes.put("a", node)
        context.events = Mock()
        offers.report_nodes()
        return offers.desired(node).tx, dict(call.args[1:] for call in context.events.emit.mock_calls)

    return put


def test_an_invalid_annotation_keeps_its_last_good_total_until_it_is_removed(annotate):
    assert annotate("58M") == (58, {})
    for typo in ("50Mbit", "50Mbps"):
        offer, events = annotate(typo)
        assert offer == 58
        assert "58M" in events["InvalidTotal"]
    assert annotate(None) == (1000, {})
    assert annotate("50Mbit")[0] == 1000


def test_a_recreated_node_inherits_no_total(annotate):
    annotate("58M")
    annotate("50Mbit")
    assert annotate("50Mbit", uid="2")[0] == 1000


def test_without_a_last_good_total_the_pool_bounds_the_node_with_a_warning(annotate):
    offer, events = annotate("50Mbit")
    assert offer == 1000
    assert "may be overfilled" in events["InvalidTotal"]


def test_a_new_node_of_a_pool_awaits_its_report(annotate):
    offer, events = annotate(None, age_s=10)
    assert (offer, list(events)) == (0, ["AwaitingReport"])
