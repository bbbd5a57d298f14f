"""When a pod's unclassified packets become a finding."""

from __future__ import annotations

from netqos.model.health import Severity
from netqos.model.levels import Direction
from netqos_tc.diagnostics.unclassified import (
    EGRESS,
    INBOUND,
    NO_CLASS,
    NOT_REDIRECTED,
    SHOWN_S,
    WRONG_DIRECTION,
    UnclassifiedCount,
    UnclassifiedPods,
    pods_by_address,
)
from netqos_tc.model.keys import ElementKey, ElementMap
from netqos_tc.model.specs import ElementSpec

WEB, WEB6, UNMANAGED = "10.1.0.7", "fd00::7", "192.0.2.9"
CLAIMED = {WEB: "prod/web", WEB6: "prod/web", "10.1.0.8": "prod/db"}
MINOR = 0x1001


def poll(pods: UnclassifiedPods, counts: list[UnclassifiedCount], now_s: float) -> None:
    pods.update([(CLAIMED[count.address], count) for count in counts if count.address in CLAIMED], now_s)


def reported(pods: UnclassifiedPods) -> list[tuple[str, str]]:
    return [(finding.subject, finding.message.partition(":")[0]) for finding in pods.findings()]


def test_a_pod_is_reported_after_two_polls_with_enough_packets() -> None:
    pods = UnclassifiedPods()
    poll(
        pods,
        [
            UnclassifiedCount(NO_CLASS, WEB, 6),
            UnclassifiedCount(NO_CLASS, WEB6, 5),
            UnclassifiedCount(NO_CLASS, UNMANAGED, 900),
        ],
        2.0,
    )
    assert reported(pods) == []
    poll(pods, [UnclassifiedCount(NO_CLASS, WEB, 20)], 4.0)
    expected = "packets from the pod's address left unclassified"
    assert reported(pods) == [("pod prod/web", f"at least 10 {expected}")]
    poll(pods, [UnclassifiedCount(NO_CLASS, WEB, 69)], 6.0)
    assert reported(pods) == [("pod prod/web", f"at least 100 {expected}")]
    assert pods.findings()[0].severity is Severity.WARNING


def test_few_packets_or_a_single_poll_are_not_reported() -> None:
    pods = UnclassifiedPods()
    for number in range(10):
        poll(pods, [UnclassifiedCount(NO_CLASS, WEB, 9 if number % 2 else 500)], 2.0 * number)
        assert reported(pods) == []


def test_each_reason_is_reported_and_cleared_separately() -> None:
    pods = UnclassifiedPods()
    for at_s in (2.0, 4.0):
        poll(pods, [UnclassifiedCount(NO_CLASS, WEB, 20), UnclassifiedCount(WRONG_DIRECTION, WEB, 30)], at_s)
    assert len(pods.findings()) == 2
    poll(pods, [UnclassifiedCount(WRONG_DIRECTION, WEB, 30)], 4.0 + SHOWN_S)
    (left,) = pods.findings()
    assert "another device" in left.message
    poll(pods, [], 4.0 + 2 * SHOWN_S)
    assert pods.findings() == ()


def test_ingress_and_egress_have_separate_findings() -> None:
    pods = UnclassifiedPods()
    for at_s in (2.0, 4.0):
        poll(pods, [UnclassifiedCount(NO_CLASS, WEB, 20), UnclassifiedCount(NOT_REDIRECTED, WEB, 30)], at_s)
    messages = {finding.code: finding.message.partition(":")[0] for finding in pods.findings()}
    assert messages == {
        "claimed-unclassed": "at least 10 packets from the pod's address left unclassified",
        "claimed-unclassed-ingress": "at least 10 packets to the pod's address arrived unclassified",
    }
    text = INBOUND.setup_text("t", {7: "", 9: ""})
    uplinks = "{ 0x40000007, 0x40000009 }"
    devices = f"iif | 0x40000000 == {uplinks} oif | 0x40000000 != {uplinks}"
    assert f"{devices} meta priority & 0xffff0000 != 0x4e520000 update @beside4" in text


def test_addresses_map_to_known_pods_per_direction() -> None:
    elements = {
        ElementKey(ElementMap.TX4, WEB): ElementSpec(minor=MINOR, owner="web"),
        ElementKey(ElementMap.TX6, WEB6): ElementSpec(minor=MINOR, owner="web"),
        ElementKey(ElementMap.RX4, "10.1.0.9"): ElementSpec(minor=MINOR, owner="web"),
        ElementKey(ElementMap.TX4, "10.1.0.3"): ElementSpec(minor=MINOR, owner="gone"),
        ElementKey(ElementMap.CG3, 77): ElementSpec(minor=MINOR, owner="web"),
    }
    assert pods_by_address(elements, {"web": "prod/web"}) == {WEB: "prod/web", WEB6: "prod/web"}
    assert pods_by_address(elements, {"web": "prod/web"}, Direction.RX) == {"10.1.0.9": "prod/web"}


def test_a_device_with_an_unsafe_name_is_not_watched() -> None:
    text = EGRESS.setup_text("t", {7: "up0", 9: 'e"; flush ruleset; "'})
    assert 'device "up0"' in text
    assert "d9" not in text
    assert "flush" not in text
