"""Which devices belong to which pod."""

from functools import partial

import pytest

from netqos.linux.network.pod_devices import bind, bind_addresses
from netqos.linux.network.topology import Device, Route, Routes

PODS = {"a": ("10.0.0.1", "fd00::1"), "b": ("10.0.0.2",)}
PAIRS = {11: 1, 12: 2}
RIGHT = {"a": (11,), "b": (12,)}
ROUTES = {"fd00::1": 11, "10.0.0.2": 12}


@pytest.mark.parametrize(
    ("in_a", "without_help"),
    [
        (["fd00::1"], RIGHT),
        (["10.0.0.1", "10.0.0.2"], RIGHT),
        (["10.0.0.2"], {}),
        ([], {"b": (12,)}),
    ],
    ids=["its own", "also another's", "only another's", "none"],
)
def test_a_pod_s_addresses_never_get_it_another_s_device(in_a, without_help):
    behind = {11: in_a, 12: ["10.0.0.2"]}
    assert bind(PODS, PAIRS, routed=ROUTES, earlier={}, behind=behind) == RIGHT
    assert bind(PODS, PAIRS, routed={}, earlier=RIGHT, behind=behind) == RIGHT
    assert bind(PODS, PAIRS, routed={}, earlier={}, behind=behind) == without_help


def test_a_host_route_corrects_an_earlier_result():
    assert bind(PODS, PAIRS, routed=ROUTES, earlier={"a": (12,), "b": (11,)}, behind={}) == RIGHT


def test_a_pod_has_all_devices_of_its_namespace():
    assert bind(PODS, PAIRS | {13: 1}, routed=ROUTES, earlier={}, behind={})["a"] == (11, 13)


def test_workloads_in_one_namespace_have_only_the_devices_that_are_routed_to_them_alone():
    pairs = {11: 1, 12: 1}
    assert bind(PODS, pairs, routed=ROUTES, earlier={}, behind={}) == RIGHT
    assert bind(PODS, pairs, routed=dict.fromkeys(ROUTES, 11), earlier=RIGHT, behind={}) == {}
    assert bind(PODS, {11: 1}, routed={}, earlier={}, behind={11: list(ROUTES)}) == {}


def test_an_address_gets_the_port_on_its_own_bridge_and_keeps_it_when_copied():
    devices = {index: Device(name="veth", master=bridge) for index, bridge in ((11, 5), (12, 5), (13, 6))}
    routes = Routes.of([Route(4, 8, 10 << 24, 0, 5), Route(4, 8, 11 << 24, 0, 6)])
    find = partial(bind_addresses, PAIRS | {13: 1}, routes=routes, devices=devices)
    behind = {11: ["10.0.0.1", "11.0.0.1"], 13: ["10.0.0.1", "11.0.0.1"], 12: ["10.0.0.2"]}
    first = find(earlier={}, behind=behind)
    assert first == {"10.0.0.1": 11, "10.0.0.2": 12, "11.0.0.1": 13}
    assert find(earlier=first, behind=behind | {12: behind[11]}) == {"10.0.0.1": 11, "11.0.0.1": 13}
