"""What each placement mode offers, adds to pods and reports; and the wait for a new node's report."""

from __future__ import annotations

import time
from contextlib import ExitStack
from dataclasses import replace

import pytest

from netqos.cli.kubectl.commands.ledgers import describe_domain
from netqos.cluster.admission.webhooks import Webhooks
from netqos.cluster.ledgers.ledger import Ledger
from netqos.cluster.model.keys import MBPS, STARTUP_TAINT
from netqos.cluster.model.placement import Mode, Placement
from netqos.cluster.model.records import Namespace, NodeLoad, Owner
from netqos.cluster.model.review import CREATE, Review
from netqos.cluster.model.selectors import Taint
from netqos.cluster.placement.domains import set_capacity_conditions
from netqos.cluster.placement.guard import DomainGuard
from netqos.cluster.placement.node_warnings import NodeWarnings
from netqos.cluster.placement.offers import Offers
from netqos.cluster.placement.room import MBIT, UNKNOWN_MBPS, Rooms
from netqos.cluster.runtime.flags import parse_flags
from netqos.cluster.state.context import create_context
from netqos.koordinator.load import DirectionLoad, Load
from netqos.model.levels import PerDirection
from netqos.settings.values import Settings
from testbed.cluster.objects import pod
from tests.unit.cluster.placement.objects import put_domain, put_node, put_pod

DAEMON_SET = Owner(api_version="apps/v1", kind="DaemonSet", name="d", uid="d")


def context_in(mode, *flags, publish_load=False):
    settings = Settings(kubernetes=replace(Settings().kubernetes, publish_load=publish_load))
    context = create_context(parse_flags(flags), settings)
    context.view.set_placement(Placement(mode=mode, reason="of a test"))
    context.view.namespaces.put("shop", Namespace(name="shop"))
    return context


def record_events(context, monkeypatch):
    events = []
    monkeypatch.setattr(context.events, "emit", lambda _, *event, **__: events.append(event))
    return events


def with_fields(view, node, **fields):
    view.nodes.put(node.name, replace(node, **fields))
    return view.nodes.get(node.name)


def with_offer(view, node, mbps):
    offer = PerDirection(tx=mbps, rx=mbps)
    return with_fields(view, node, capacity_mbps=offer, allocatable_mbps=offer)


def creation(document):
    fields = dict.fromkeys(("group", "subresource", "user", "uid"), "")
    return Review(
        request={}, operation=CREATE, plural="pods", namespace="shop", new=document, old={}, **fields
    )


@pytest.mark.parametrize(
    ("fields", "strict", "autoscaled"),
    [
        pytest.param({"requested": 400}, 1000, 1000, id="ordinary"),
        pytest.param({}, 600, 1000, id="no requests"),
        pytest.param({"requested": 100}, 700, 1000, id="raised"),
        pytest.param({"requested": 500}, 1100, 1000, id="lowered"),
        pytest.param({"owner": DAEMON_SET}, 600, 600, id="DaemonSet"),
        pytest.param({"is_static": True}, 600, 600, id="static"),
    ],
)
def test_the_offer_beside_a_pod_follows_the_mode(fields, strict, autoscaled):
    view = context_in(Mode.STRICT).view
    rooms, node = Rooms(view), put_node(view, "a", 1000)
    rooms.follow(ExitStack())
    put_pod(view, "web", "a", 400 * MBIT, **fields)
    for mode, offer in zip(Mode, (strict, autoscaled, UNKNOWN_MBPS), strict=True):
        view.set_placement(Placement(mode=mode, reason=""))
        assert rooms.offer(node).tx == offer


def test_in_autoscaled_a_domain_counts_every_claim_and_an_overfilled_node_names_its_pods(monkeypatch):
    context = context_in(Mode.AUTOSCALED)
    view, events = context.view, record_events(context, monkeypatch)
    node, rooms = put_node(view, "a", 1000), Rooms(view)
    rooms.follow(ExitStack())
    warnings = NodeWarnings(context, rooms)
    put_domain(view, "rack", 1500)
    put_pod(view, "honest", "a", 200 * MBIT, requested=200)
    put_pod(view, "old", "a", 800 * MBIT)
    warnings.report([node])
    assert (rooms.offer(node).tx, events) == (700, [])
    put_pod(view, "raised", "a", 2 * MBIT, requested=1)
    for _ in range(2):
        warnings.report([node])
    ((reason, message),) = events
    assert (reason, "/old, /raised;" in message, "honest" in message) == ("Overfilled", True, False)


def test_in_off_a_node_has_an_offer_only_if_it_had_one_or_a_pod_waits_for_one():
    context = context_in(Mode.OFF)
    view, offers = context.view, Offers(context, ExitStack())
    with_offer(view, put_node(view, "old", 1000), 0)
    put_node(view, "new", 1000)
    assert [(node.name, offers.desired(node).tx) for node in offers.due(0)] == [("old", UNKNOWN_MBPS)]
    put_pod(view, "waiting", "", MBIT, requested=1)
    assert [node.name for node in offers.due(0)] == ["old", "new"]


@pytest.mark.parametrize(
    ("mode", "flags", "added"),
    [
        (Mode.AUTOSCALED, [], {"resources", "labels", "affinity"}),
        (Mode.STRICT, ["--spread-from=off"], {"resources"}),
        (Mode.OFF, [], set()),
    ],
)
async def test_what_a_new_pod_gets(mode, flags, added):
    context = context_in(mode, *flags)
    with_offer(context.view, put_node(context.view, "a", 1000), 1000)
    verdict = await Webhooks(context).mutate(creation(pod("web", egress="400M")))
    assert {operation["path"].rpartition("/")[2] for operation in verdict.patch} == added


async def test_in_off_a_copied_pod_loses_its_requests():
    context, copied = context_in(Mode.OFF), pod("web", egress="400M")
    copied["spec"]["containers"][0]["resources"] = {"limits": {MBPS.tx: "400", "cpu": "1"}}
    (operation,) = (await Webhooks(context).mutate(creation(copied))).patch
    assert operation["value"] == {"limits": {"cpu": "1"}}


@pytest.mark.parametrize(("mode", "growths"), [(Mode.AUTOSCALED, 1), (Mode.OFF, 0)])
def test_only_off_lets_a_claim_bypass_its_domain(mode, growths):
    context = context_in(mode)
    put_node(context.view, "a", 1000)
    put_domain(context.view, "rack", 100)
    assert len(DomainGuard(context).growths(creation(pod("web", egress="400M", nodeName="a")))) == growths


@pytest.mark.parametrize(
    ("mode", "flags", "expected"),
    [
        (Mode.STRICT, [], ["True Enforced", "False NotAutoscaled"]),
        (Mode.STRICT, ["--mode=warn"], ["False WarnMode", "False NotAutoscaled"]),
        (Mode.OFF, [], ["False PlacementOff", "False NotAutoscaled"]),
        (Mode.AUTOSCALED, [], ["True Enforced", "True ExpanderOff"]),
        (Mode.AUTOSCALED, ["--expander-listen=:9444"], ["True Enforced", "False ExpanderOn"]),
    ],
)
def test_a_domain_says_whether_its_capacity_holds(mode, flags, expected, monkeypatch):
    context, ledger = context_in(mode, *flags), Ledger({})
    view, events = context.view, record_events(context, monkeypatch)
    put_domain(view, "rack", 100)
    domain, counts = view.domains.get("rack"), []
    for requested in (0, 100, 101):
        put_pod(view, "waiting", "", requested * MBIT, requested=requested)
        set_capacity_conditions(context, Rooms(view), domain, ledger)
        counts.append(len(events))
    assert [f"{condition['status']} {condition['reason']}" for condition in ledger.conditions] == expected
    assert counts == ([1, 1, 2] if "True ExpanderOff" in expected else [0, 0, 0])
    set_capacity_conditions(context, Rooms(view), replace(domain, spec=None), ledger)
    assert ledger.conditions == []


@pytest.mark.parametrize(
    ("mode", "flags", "state"),
    [
        (Mode.STRICT, [], "ok"),
        (Mode.STRICT, ["--mode=warn"], "WarnMode"),
        (Mode.OFF, [], "PlacementOff"),
        (Mode.AUTOSCALED, [], "NeedsExpander"),
    ],
)
def test_kubectl_shows_only_the_conditions_that_need_attention(mode, flags, state):
    context, ledger = context_in(mode, *flags), Ledger({})
    put_domain(context.view, "rack", 100)
    set_capacity_conditions(context, Rooms(context.view), context.view.domains.get("rack"), ledger)
    status = {"total": {"egress": "0"}, "conditions": ledger.conditions}
    assert describe_domain({"metadata": {"name": "rack"}, "spec": {}, "status": status})["state"] == state


@pytest.mark.parametrize(
    ("case", "offer"),
    [
        ({}, 0),
        ({"mode": Mode.AUTOSCALED}, 0),
        ({"age_s": 301}, UNKNOWN_MBPS),
        ({"publish_load": False}, UNKNOWN_MBPS),
        ({"mode": Mode.OFF}, UNKNOWN_MBPS),
        ({"flags": ["--mode=warn"]}, UNKNOWN_MBPS),
        ({"annotated": 500}, 500),
        ({"report": DirectionLoad(total_bps=1000 * MBIT)}, 1000),
        ({"report": DirectionLoad()}, UNKNOWN_MBPS),
    ],
    ids=str,
)
def test_a_new_node_takes_no_claims_and_keeps_its_taint_until_its_agent_reports(case, offer):
    mode, flags = case.get("mode", Mode.STRICT), case.get("flags", ())
    context = context_in(mode, *flags, publish_load=case.get("publish_load", True))
    view, offers = context.view, Offers(context, ExitStack())
    node = with_fields(
        view,
        with_offer(view, put_node(view, "a", case.get("annotated")), 0),
        created_s=time.time() - case.get("age_s", 200),
        taints=(Taint(key=STARTUP_TAINT, effect="NoSchedule"),),
    )
    if report := case.get("report"):
        load = Load(period_s=60, directions=PerDirection(tx=report, rx=report))
        view.loads.put("a", NodeLoad(name="a", renewed_s=0, load=load))
    assert (offers.desired(node).tx, offers.due(0)) == (offer, [node] if offer else [])


@pytest.mark.parametrize(("age_s", "loses_taint"), [(200, False), (301, True)])
def test_the_startup_taint_does_not_keep_the_cloud_controller_off_for_ever(age_s, loses_taint, monkeypatch):
    context = context_in(Mode.STRICT)
    view, offers = context.view, Offers(context, ExitStack())
    keys = (STARTUP_TAINT, "node.cloudprovider.kubernetes.io/uninitialized")
    node = with_fields(
        view,
        with_offer(view, put_node(view, "a", 500), 0),
        created_s=time.time() - age_s,
        taints=tuple(Taint(key=key, effect="NoSchedule") for key in keys),
    )
    assert (offers.desired(node).tx, offers.due(0)) == (0, [node] if loses_taint else [])
    record_events(context, monkeypatch)
    assert offers.report_nodes() != loses_taint, "no change announces the end of the five minutes"


@pytest.mark.parametrize(
    "key",
    [
        "node.cloudprovider.kubernetes.io/uninitialized",
        "karpenter.sh/unregistered",
        "node.cluster.x-k8s.io/uninitialized",
    ],
)
def test_a_node_offers_nothing_while_a_taint_says_that_labels_are_missing(key, monkeypatch):
    context = context_in(Mode.STRICT)
    view = context.view
    events = record_events(context, monkeypatch)
    offers = Offers(context, ExitStack())
    node = with_fields(view, put_node(view, "a", 500), taints=(Taint(key=key, effect="NoSchedule"),))
    assert offers.desired(node).tx == 0
    offers.report_nodes()
    assert [reason for reason, _ in events] == ["AwaitingReport"]
    assert offers.desired(with_fields(view, node, taints=())).tx == 500


@pytest.mark.parametrize(("age_s", "reason"), [(200, "AwaitingReport"), (301, "CapacityUnknown")])
def test_a_new_node_says_why_it_takes_no_claims(age_s, reason, monkeypatch):
    context = context_in(Mode.STRICT, publish_load=True)
    view, events = context.view, record_events(context, monkeypatch)
    with_fields(view, put_node(view, "a", None), created_s=time.time() - age_s)
    assert Offers(context, ExitStack()).report_nodes() == (reason == "AwaitingReport")
    assert [event_reason for event_reason, _ in events] == [reason]
