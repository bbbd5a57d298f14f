"""An IPv6 pod's limits also cover the IPv4 interface that EKS adds without listing it in the pod's status."""

from __future__ import annotations

import pytest

from netqos.rig.daemon import running
from netqos.rig.devices import End, batch, create_veth, mac
from netqos.rig.node import Rig
from testbed.namespaces.eks_node import (
    EGRESS_BPS,
    INGRESS_BPS,
    PORT,
    assert_limited,
    assert_not_limited,
    backend_codes,
    config,
)

pytestmark = [pytest.mark.kernel("veth", "htb", "nft", "ifb")]

GATEWAY = "169.254.172.1"
HIDDEN = {"limited": "169.254.172.2", "free": "169.254.172.3"}


def add_hidden_interface(rig, name):
    pod, number, address = rig.pod(name), rig.number(name), HIDDEN[name]
    device = f"veth{number:08x}"
    create_veth(End(rig.node, device, mac(0x12, number)), End(pod, "v4if0", mac(0x22, number)))
    batch(
        rig.node,
        [
            f"link set {device} up",
            f"addr add {GATEWAY}/32 dev {device} scope link",
            f"route del {pod.address}",
            f"route add {address} dev {device} scope link",
        ],
    )
    batch(
        pod,
        [
            f"addr del {pod.address}/32 dev eth0",
            "link set v4if0 up",
            f"addr add {address}/22 dev v4if0",
            f"route replace default via {GATEWAY} dev v4if0",
        ],
    )


def add_nat(rig):
    """Translate sources as the CNI does. A forwarded port stands in for the replies of a download."""
    rules = f"""
        table ip egress {{
            chain out {{
                type nat hook postrouting priority srcnat
                ip saddr 169.254.172.0/22 snat to {rig.node.address}
            }}
            chain in {{
                type nat hook prerouting priority dstnat
                iifname up0 udp dport {PORT} dnat to {HIDDEN["limited"]}
            }}
        }}
    """
    rig.node.run(["nft", "-f", "-"], text=rules)


def has_secondary_address(status):
    return "secondary-addresses" in backend_codes(status)


@pytest.mark.serial
def test_the_limits_cover_the_hidden_interface_of_that_pod_alone():
    with Rig(pods=tuple(HIDDEN)) as rig:
        add_nat(rig)
        add_hidden_interface(rig, "free")
        document = config(rig, None)
        pod, wire, node = rig.pod("limited"), rig.wire, rig.node
        document["workloads"] = [{**document["workloads"][0], "match": {"addresses": [pod.address6]}}]
        with running(rig, document) as daemon:
            assert not has_secondary_address(daemon.client.get("/v1/status"))
            add_hidden_interface(rig, "limited")
            daemon.client.wait_until("/v1/status", has_secondary_address)
            assert_limited((wire, pod, node.address, wire.address), INGRESS_BPS)
            assert_limited((pod, wire, wire.address, node.address), EGRESS_BPS)
            assert_not_limited((rig.pod("free"), wire, wire.address, node.address), EGRESS_BPS)
