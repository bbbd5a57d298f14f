"""A pod that `ip rule` routes over a second NIC is limited there, or is shown as not enforced."""

from __future__ import annotations

import json

import pytest

from netqos.rig.daemon import running
from netqos.rig.networks import OUTSIDE, SECOND_WIRE
from netqos.rig.node import Rig
from testbed.namespaces.eks_node import (
    EGRESS_BPS,
    INGRESS_BPS,
    add_second_nic,
    assert_limited,
    assert_not_limited,
    backend_codes,
    config,
    enforced,
    explain_until,
    route_over_second_nic,
)

pytestmark = [pytest.mark.kernel("veth", "htb", "nft", "ifb")]

INGRESS = {("level", "ingress"), ("limit", "ingress")}
BOTH = INGRESS | {("level", "egress"), ("limit", "egress")}


@pytest.fixture
def rig():
    with Rig(pods=("a", "b")) as rig:
        yield rig


def upload(rig):
    return rig.pod("b"), rig.wire, rig.wire.address, rig.pod("b").address


def download(rig):
    return rig.wire, rig.pod("b"), rig.pod("b").address, SECOND_WIRE.host(OUTSIDE, 4)


def is_shaped_on_up1(explained):
    return any(counter["where"].endswith(" up1") for counter in explained["pod"]["counters"])


def codes(explained):
    return {finding["code"] for finding in explained["findings"]}


@pytest.mark.parametrize("uplinks", [None, ["up*"]], ids=["discovered", "pattern"])
@pytest.mark.serial
def test_a_nic_that_appears_later_limits_the_pod_in_both_directions(rig, uplinks):
    with running(rig, config(rig, uplinks)) as daemon:
        add_second_nic(rig)
        route_over_second_nic(rig, "b")
        explain_until(
            daemon, "b", lambda explanation: is_shaped_on_up1(explanation) and enforced(explanation) == BOTH
        )
        assert_limited(upload(rig), EGRESS_BPS)
        assert_limited(download(rig), INGRESS_BPS)


@pytest.mark.serial
def test_a_pod_routed_past_the_configured_uplinks_is_not_shown_as_enforced(rig):
    add_second_nic(rig)
    with running(rig, config(rig, ["up0"])) as daemon:
        explain_until(daemon, "b", lambda explanation: enforced(explanation) == BOTH)
        route_over_second_nic(rig, "b")
        assert "not-enforced-egress" in codes(
            explain_until(daemon, "b", lambda explanation: enforced(explanation) == INGRESS)
        )
        assert enforced(daemon.client.get("/v1/explain/workload:a")) == BOTH
        daemon.client.wait_until(
            "/v1/status", lambda response: "not-enforced-egress" in backend_codes(response)
        )
        assert_not_limited(upload(rig), EGRESS_BPS)
        assert_limited(download(rig), INGRESS_BPS)
        rig.node.run(["ip", "rule", "del", "pref", "1536"])
        explain_until(daemon, "b", lambda explanation: enforced(explanation) == BOTH)


def test_a_pod_routed_over_an_uplink_with_a_foreign_qdisc_is_not_shown_as_enforced(rig):
    add_second_nic(rig)
    route_over_second_nic(rig, "b")
    rig.node.run(["tc", "qdisc", "add", "dev", "up1", "root", "handle", "1:", "htb"])
    with running(rig, config(rig, None)) as daemon:
        explain_until(daemon, "a", lambda explanation: enforced(explanation) == BOTH)
        assert enforced(daemon.client.get("/v1/explain/workload:b")) == INGRESS


def test_an_uplink_without_a_total_enforces_the_limit_but_not_the_level(rig):
    add_second_nic(rig)
    route_over_second_nic(rig, "b")
    with running(rig, config(rig, [{"name": "up0", "bandwidth": {"tx": "200M"}}, "up1"])) as daemon:
        explain_until(daemon, "a", lambda explanation: enforced(explanation) == BOTH)
        explained = daemon.client.get("/v1/explain/workload:b")
        assert enforced(explained) == BOTH - {("level", "egress")}
        assert "not-enforced-level-egress" in codes(explained)


def split_the_second_nics_default_route(rig):
    """Replace it by 0.0.0.0/1 and 128.0.0.0/1, as a VPN client would."""
    listed = rig.node.run(["ip", "-4", "-j", "route", "show", "table", "all", "default", "dev", "up1"])
    (route,) = json.loads(listed.stdout)
    target = ["via", route["gateway"], "dev", "up1", "table", route["table"]]
    for half in ("0.0.0.0/1", "128.0.0.0/1"):
        rig.node.run(["ip", "route", "add", half, *target])
    rig.node.run(["ip", "route", "del", "default", *target])


@pytest.mark.serial
def test_a_pod_routed_by_two_half_routes_is_limited(rig):
    add_second_nic(rig)
    route_over_second_nic(rig, "b")
    split_the_second_nics_default_route(rig)
    with running(rig, config(rig, None)) as daemon:
        explain_until(daemon, "b", lambda pod: is_shaped_on_up1(pod) and enforced(pod) == BOTH)
        assert_limited(upload(rig), EGRESS_BPS)


def test_a_pod_routed_past_the_uplinks_by_two_half_routes_is_not_shown_as_enforced(rig):
    add_second_nic(rig)
    route_over_second_nic(rig, "b")
    split_the_second_nics_default_route(rig)
    with running(rig, config(rig, ["up0"])) as daemon:
        explain_until(daemon, "a", lambda pod: enforced(pod) == BOTH)
        explained = explain_until(daemon, "b", lambda pod: enforced(pod) == INGRESS)
        assert "not-enforced-egress" in codes(explained)
