from __future__ import annotations

from collections import Counter

from hypothesis import given
from hypothesis import strategies as st

from netqos.cluster.ledgers.ledger import (
    MAX_RESERVATIONS,
    Ledger,
    Reservation,
    format_amounts,
    parse_amounts,
)
from netqos.cluster.model.resources import PODS

LIMITS = {"quota": {"egress": 1000}}


def wanted(egress, *, base=0, cluster="east", review=""):
    delta, before = Counter(egress=egress), +Counter(egress=base)
    return Reservation(cluster=cluster, delta=delta, base=before, until_s=100, review=review)


def test_a_refusal_names_the_amounts_and_changes_nothing():
    ledger = Ledger({"used": {"east": {"egress": "500"}, "west": {"egress": "400"}}})
    assert (
        ledger.reserve("a@0", wanted(101), LIMITS)
        == "quota has no room for egress: asked 101, used 900, allowed 1k"
    )
    assert ledger.reserved == {}
    assert ledger.reserve("a@0", wanted(100), LIMITS) is None


def test_a_resource_that_does_not_grow_is_not_judged():
    ledger = Ledger({"used": {"east": {"egress": "5k"}}})
    assert (
        ledger.reserve("a@0", Reservation(cluster="east", delta=Counter(ingress=1), until_s=1), LIMITS)
        is None
    )


def test_writes_to_one_version_share_the_largest_reservation_and_neither_releases_it():
    ledger = Ledger({})
    assert ledger.reserve("a@5", wanted(900, review="x"), LIMITS) is None
    assert ledger.reserve("a@5", wanted(600, review="y"), LIMITS) is None
    ledger.release("a@5", "x")
    ledger.release("a@5", "y")
    assert ledger.total() == {"egress": 900}


def test_a_retried_update_replaces_its_reservation_but_a_further_one_adds():
    ledger = Ledger({"used": {"east": {"egress": "100"}}})
    assert ledger.reserve("a@5", wanted(800, base=100), LIMITS) is None
    assert ledger.reserve("a@6", wanted(800, base=100), LIMITS) is None
    assert ledger.reserve("a@7", wanted(100, base=900), LIMITS) is None
    assert list(ledger.reserved) == ["a@6", "a@7"]
    assert ledger.total() == {"egress": 1000}


def test_a_recount_leaves_other_clusters_alone():
    ledger = Ledger({"used": {"west": {"egress": "10"}}})
    ledger.reserve("a@0", wanted(1), LIMITS)
    ledger.reserve("b@0", wanted(2, cluster="west"), LIMITS)
    ledger.recount("east", Counter(egress=100), lambda *_: True)
    assert (ledger.total(), ledger.elsewhere("east")) == ({"egress": 112}, {"egress": 12})


def test_too_many_reservations_are_refused_as_busy():
    entry = {"cluster": "east", "delta": {"ingress": "1"}}
    ledger = Ledger({"reserved": {f"{n}@0": entry for n in range(MAX_RESERVATIONS)}})
    assert "busy" in ledger.reserve("a@0", wanted(1), LIMITS)


def test_a_damaged_status_counts_as_empty():
    status = {"used": {"east": 7, "west": {"egress": "many"}}, "reserved": {"a": None}, "conditions": 3}
    assert Ledger(status).total() == {}


@given(st.integers(1, 10**18))
def test_amounts_are_stored_exactly(bps):
    assert parse_amounts(format_amounts(Counter(egress=bps))) == {"egress": bps}


@given(st.lists(st.tuples(st.sampled_from(["a@0", "a@3", "a@4", "b@0", "recount"]), st.integers(0, 700))))
def test_the_status_stores_the_ledger_and_reservations_stay_within_the_limit(steps):
    status = {}
    for key, egress in steps:
        ledger = Ledger(status)
        if key == "recount":
            ledger.recount("east", Counter(egress=egress), lambda *_: True)
        else:
            ledger.reserve(key, wanted(egress + 1, base=egress % 2), LIMITS)
        status = ledger.changed_status() or status
        stored = Ledger(status)
        assert (stored.used, stored.reserved, stored.changed_status()) == (ledger.used, ledger.reserved, None)
        assert stored.total() == ledger.total()
        assert stored.total()["egress"] <= 1000


def test_fields_that_the_ledger_does_not_know_are_stored_again():
    ledger = Ledger({"scaleUps": {"pods": {"nodes": 2}}})
    ledger.reserve("a@0", wanted(1), LIMITS)
    assert ledger.changed_status()["scaleUps"] == {"pods": {"nodes": 2}}


def test_a_pods_reservation_is_read_in_the_stored_form_of_0_9_0():
    stored = {"old": {"pod": True}, "new": {"resource": PODS.full_name}}
    reserved = Ledger({"reserved": stored}).reserved
    assert reserved["old"].resource == reserved["new"].resource == PODS.full_name
